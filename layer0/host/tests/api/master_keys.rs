//! The master keys of a host are only added, and survive its daemon.

use std::os::unix::fs::PermissionsExt as _;

use host_api::MasterKeys;

use crate::mock_host::Machine;

fn keys(texts: &[&str]) -> MasterKeys {
    MasterKeys { keys: texts.iter().map(|text| (*text).to_owned()).collect() }
}

#[tokio::test]
async fn master_keys_are_only_added_and_a_damaged_file_is_kept() {
    let machine = Machine::new();
    let host = machine.start().await;
    assert_eq!(host.client.master_keys().await.unwrap(), keys(&[]));
    for added in [&["one", "two"][..], &["two", "three"], &[]] {
        host.client.add_master_keys(&keys(added)).await.unwrap();
    }
    let many = MasterKeys { keys: (0..MasterKeys::MAX_KEYS).map(|it| it.to_string()).collect() };
    let refused = host.client.add_master_keys(&many).await.unwrap_err().to_string();
    assert!(refused.contains("at most 500 master keys"), "{refused}");
    host.stop().await;

    let host = machine.start().await;
    assert_eq!(host.client.master_keys().await.unwrap(), keys(&["one", "two", "three"]));
    let file = machine.data().join(MasterKeys::FILE);
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    std::fs::write(&file, "{").unwrap();
    let refused = host.client.add_master_keys(&keys(&["four"])).await.unwrap_err().to_string();
    assert!(refused.contains("is damaged"), "{refused}");
    assert_eq!(std::fs::read(&file).unwrap(), b"{");
    host.stop().await;
}
