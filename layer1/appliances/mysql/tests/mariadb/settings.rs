//! The limits that follow the memory of a team's server, and the settings that its team can change.

use appliance_api::provider::Provisioned;
use appliance_api::settings::{MARIADB, Values};
use appliance_driver::{Engine as _, Tuning};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

use crate::support::{Platform, admin, column, connect, until, volume};

/// Starts a server that has every setting at one end of its range.
async fn start(volume: &std::path::Path, megabytes: u64, end: usize) -> Platform {
    let ends = MARIADB.0.iter().map(|it| (it.name.to_owned(), it.bounds()[end].clone()));
    let values = Values::from_iter(ends);
    let settings = MARIADB.parse(Some(&serde_json::json!(values).to_string())).unwrap();
    let tuning = Tuning { memory: Some(megabytes << 20), settings };
    let mut platform = Platform::start_tuned(volume, tuning).await;
    platform.engine.report().await.unwrap();
    assert_eq!(platform.engine.settings(), values);
    platform
}

async fn limits(platform: &Platform, databases: &[Provisioned]) -> Vec<u64> {
    let mut limits = Vec::new();
    for database in databases {
        limits.extend(platform.provider.usage(database).await.unwrap().connections.unwrap().limit);
    }
    limits
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_apply_and_limits_follow_the_memory_and_the_disk() {
    let volume = volume();
    mount("tmpfs", volume.path(), "tmpfs", MountFlags::empty(), Some(c"size=2000m")).unwrap();
    let platform = start(volume.path(), 1024, 0).await;
    let mut databases = [platform.create().await, platform.create().await, platform.create().await];
    assert_eq!(limits(&platform, &databases).await, [150; 3]);
    let mut server = admin(&platform.server).await.unwrap();
    // The second database is from version 0.5.0, and an operator has changed the third.
    let drop_marker = "DROP TABLE flynn.fixed_limits_removed";
    until("the marker exists", async || server.execute(drop_marker).await.is_ok()).await;
    for (database, limit) in databases[1..].iter().zip([100, 70]) {
        let user = &database.env["MYSQL_USER"];
        server
            .execute(format!("ALTER USER `{user}` WITH MAX_USER_CONNECTIONS {limit}"))
            .await
            .unwrap();
    }
    platform.stop().await;

    let mut platform = start(volume.path(), 256, 1).await;
    until("the limits follow", async || limits(&platform, &databases).await == [37, 37, 70]).await;
    databases[1].env.insert("MYSQL_PORT".to_owned(), platform.server.port.to_string());
    let mut sessions = Vec::new();
    for _ in 0..38 {
        sessions.extend(connect(&databases[1]).await.ok());
    }
    assert_eq!(sessions.len(), 37);
    let problem = platform.provider.usage(&databases[1]).await.unwrap().problem.unwrap();
    assert!(
        problem.ends_with("raise it with flynn resource resize mariadb --memory SIZE"),
        "{problem}"
    );

    mount_remount(volume.path(), MountFlags::empty(), "size=3000m").unwrap();
    platform.engine.report().await.unwrap();
    let mut server = admin(&platform.server).await.unwrap();
    let limit = column(&mut server, "SELECT @@max_tmp_total_space_usage >> 20").await;
    assert_eq!(limit.unwrap(), ["750"]);
    platform.stop().await;
    unmount(volume.path(), UnmountFlags::DETACH).unwrap();
}
