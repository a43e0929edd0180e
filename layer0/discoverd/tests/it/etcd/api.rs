//! Runs the tests of the API again in a child process, whose servers use etcd with TLS and authentication.

use std::path::Path;
use std::time::Duration;

use discoverd::EtcdConfig;
use kit_etcd::{Client, Credentials, Settings};

use super::server::{Etcd, PREFIX};
use crate::support::until;

/// The child's store. Each test gets a prefix below it.
const VARIABLE: &str = "DISCOVERD_TEST_STORE";
const TESTS: [&str; 10] = [
    "dns::",
    "endpoints::",
    "expiry::",
    "golden::",
    "teams::",
    "watch::",
    "partitions::a_lost_leader",
    "partitions::a_new_leader",
    "partitions::a_paused_leader",
    "metadata_is_linearizable",
];
/// These are about Raft's voters.
const SKIPPED: [&str; 2] = ["endpoints_about_the_servers", "a_host_gets_its_own_servers_address"];
const TIMEOUT: Duration = Duration::from_secs(300);

/// In the child process, the store of the test that owns this temporary directory.
pub(crate) fn store_from_env(dir: &Path) -> Option<EtcdConfig> {
    let url = format!("{}/{}", std::env::var(VARIABLE).ok()?, dir.file_name()?.display());
    let credentials = Credentials::from_env(VARIABLE, |name| std::env::var(name).ok());
    Some(EtcdConfig::new(Settings::new(&url, &credentials).unwrap(), "test"))
}

#[tokio::test]
async fn the_api_tests_pass_on_etcd_with_tls_and_expiring_tokens() {
    let Some(mut etcd) = Etcd::new(&[]) else { return };
    let named = etcd.start_secured().await;
    wrong_credentials_are_explained(&etcd, named).await;

    let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
    child.args(TESTS).args(SKIPPED.iter().flat_map(|name| ["--skip", name]));
    child.arg("--test-threads=8").kill_on_drop(true);
    child.env(VARIABLE, etcd.url(PREFIX)).envs(etcd.credentials.clone().into_env(VARIABLE));
    let rounds = std::env::var("ROUNDS").unwrap_or_else(|_| "2".to_owned());
    let timeout = TIMEOUT + Duration::from_secs(10) * rounds.parse().unwrap();
    let done = tokio::time::timeout(timeout, child.env("ROUNDS", rounds).output()).await;
    let done = done.unwrap().unwrap();
    let output = String::from_utf8_lossy(&done.stdout).replace("test result", "on etcd");
    println!("{output}{}", String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success());
    for name in TESTS {
        assert!(output.contains(name), "no test is named {name}");
    }
    let keys = etcd.ctl(&["get", "--prefix", "", "--keys-only"]);
    assert!(keys.lines().filter(|key| key.ends_with("/head")).count() > 20, "{keys}");
}

async fn wrong_credentials_are_explained(etcd: &Etcd, named: Credentials) {
    let (url, right) = (etcd.url(PREFIX), || etcd.credentials.clone());
    let other_ca = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let without_user = url.replace("flynn@", "");
    for (url, credentials, want) in [
        (
            &url,
            Credentials { password: Some("wrong".to_owned()), ..right() },
            "invalid user ID or password",
        ),
        (
            &without_user,
            Credentials { password: None, ..right() },
            "a user and a password are required",
        ),
        (&etcd.url("flynn2"), right(), "permission denied"),
        (&url, named, "must have no Common Name"),
        (&url, Credentials { ca: Some(other_ca), ..right() }, "invalid peer certificate"),
        (&url, Credentials { cert: None, key: None, ..right() }, "etcd is unavailable"),
        (&without_user, Credentials::default(), "etcd is unavailable"),
    ] {
        let client = Client::new(Settings::new(url, &credentials).unwrap()).unwrap();
        // On a busy machine, a request can time out instead.
        until(&format!("the error {want:?} of {url}"), async || {
            client.is_empty().await.unwrap_err().to_string().contains(want)
        })
        .await;
    }
}
