//! A team's PostgreSQL server grows under a writer, and warns when its quota stops that.
#![expect(clippy::print_stdout, reason = "the log reports the interruptions")]

mod writer;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    DOMAIN, Platform, controller_client, on_cluster_with_disk_size, on_host_with_disk_size, until,
};
use controller_api::{Client, TeamServer};
use serde_json::json;

use self::writer::{MB, Writer};

const APP: &str = "grower";
const RECEIVER: &str = "alarms";
const GB: u64 = 1 << 30;
const FIRST_SIZE: u64 = 2 * GB;
/// It fits the platform, a volume of 4 GB and its copy of 8 GB.
const HOST_DISK: &str = "20G";
/// How long after a restart a connection that began during it may fail.
const GRACE_SECONDS: i64 = 15;

fn controller(platform: &Platform) -> anyhow::Result<Client> {
    controller_client(&platform.key()?)
}

async fn server(platform: &Platform) -> anyhow::Result<TeamServer> {
    controller(platform)?.team_servers().await?.pop().context("no server")
}

async fn create_database(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["team", "create", APP])?;
    platform.flynn(&["create", "--remote", "", "--team", APP, APP])?;
    platform.flynn(&["-a", APP, "resource", "add", "postgres"])?;
    let server = server(platform).await?;
    ensure!(server.disk == FIRST_SIZE && server.grows && server.space.is_some(), "{server:?}");
    Ok(())
}

/// `rate` returns the bytes per second, for those that are written so far.
async fn fill_to_three_times(platform: &Platform, rate: fn(u64) -> u64) -> anyhow::Result<()> {
    create_database(platform).await?;
    let writer = Writer::start(platform, rate)?;
    while writer.written() < 3 * FIRST_SIZE {
        let next = writer.written() + 64 * MB;
        let continues = async || writer.written() >= next || writer.refusal().is_some();
        let continued = until("the writer continues", continues).await;
        let server = server(platform).await;
        let state = format!("after {} MB: {server:?}", writer.written() / MB);
        continued.with_context(|| format!("{state}: {:?}", writer.failures().last()))?;
        ensure!(writer.refusal().is_none(), "{state}: {:?}", writer.refusal());
    }
    let failures = writer.verify(platform).await?;
    let server = server(platform).await?;
    let used = server.space.context("no space")?.used;
    ensure!(server.disk > 3 * FIRST_SIZE && used >= 3 * FIRST_SIZE, "{server:?}");

    let restarts = controller(platform)?.deployments(&server.name).await?;
    println!("{} restarts, {} failed connections: {failures:#?}", restarts.len(), failures.len());
    if platform.node.client.storage_space().await?.grows_online {
        ensure!(restarts.is_empty() && failures.is_empty(), "the hosts grow volumes online");
    }
    for failure in failures {
        let is_during_restart = restarts.iter().any(|restart| {
            restart.created_at.is_some_and(|start| start.0.timestamp() <= failure.at)
                && restart
                    .finished_at
                    .is_none_or(|end| failure.at <= end.0.timestamp() + GRACE_SECONDS)
        });
        ensure!(is_during_restart && failure.is_of_connection(), "{failure:?}");
    }
    Ok(())
}

#[test]
fn a_server_grows_to_three_times_its_size_on_one_host() {
    on_host_with_disk_size("growth", HOST_DISK, async |node| {
        fill_to_three_times(&Platform::bootstrap(node).await?, |_| 25 * MB).await
    });
}

#[test]
fn a_server_grows_to_three_times_its_size_on_three_hosts() {
    // Without online growth, two replicas must copy their volumes before the primary is replaced. A volume of 4 GB
    // holds less than this, so the last step is then complete.
    let rate = |written| if written < 3328 * MB { 7 * MB } else { 30 * MB };
    on_cluster_with_disk_size("growth", 3, HOST_DISK, async |cluster| {
        fill_to_three_times(&cluster.platform, rate).await?;
        ensure!(server(&cluster.platform).await?.replicas == 3);
        for node in cluster.nodes() {
            let space: host_api::StorageSpace = node.get_json(1113, "/storage/space")?;
            let is_grown = space.volumes.values().any(|volume| volume.size > 3 * FIRST_SIZE);
            ensure!(is_grown && space.disk.free > host_api::VOLUME_KEPT_FREE, "{space:?}");
        }
        Ok(())
    });
}

#[test]
fn a_quota_alerts_before_writes_fail_and_raising_it_restores_them() {
    on_host_with_disk_size("quota", HOST_DISK, async |node| {
        let platform = &Platform::bootstrap(node).await?;
        create_database(platform).await?;
        platform.flynn(&["quota", "set", "--team", APP, "disk=3GB"])?;
        add_alert_channel(platform).await?;
        let has_received = |text: &str| {
            platform
                .flynn(&["-a", RECEIVER, "log", "--since", "1h"])
                .is_ok_and(|log| log.contains(text))
        };
        let writer = Writer::start(platform, |_| 20 * MB)?;
        until("the server grows", async || {
            server(platform).await.is_ok_and(|it| it.disk == 3 * GB)
        })
        .await?;
        until("it is half full", async || writer.written() > 1200 * MB).await?;
        let command = format!("flynn quota set --team {APP} disk=SIZE");
        until("the alert arrives", async || has_received(&command)).await?;
        ensure!(writer.refusal().is_none(), "before the alert: {:?}", writer.refusal());
        let at_alert = writer.written();

        until("a write is refused", async || writer.refusal().is_some()).await?;
        let at_refusal = writer.written();
        println!(
            "the alert arrived at {} MB, and the refusal at {} MB",
            at_alert / MB,
            at_refusal / MB
        );
        ensure!(at_refusal > at_alert && server(platform).await?.disk == 3 * GB);
        until("the problem is reported", async || has_received("database-problem")).await?;

        platform.flynn(&["quota", "set", "--team", APP, "disk=6GB"])?;
        until("writes succeed again", async || writer.written() > at_refusal + 200 * MB).await?;
        writer.verify(platform).await.map(drop)
    });
}

/// Sends the app's alerts to another app, which prints them.
async fn add_alert_channel(platform: &Platform) -> anyhow::Result<()> {
    let service = json!({"name": "alarms-web", "create": true, "check": {"type": "tcp"}});
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    let web = json!({"args": ["/bin/test-apps", "print-bodies"], "ports": [port]});
    platform.app(RECEIVER, &json!({ "web": web })).await?;
    platform.flynn(&["-a", RECEIVER, "scale", "web=1"])?;
    let url = format!("http://{RECEIVER}.{DOMAIN}/");
    until("the receiver responds", async || platform.fetch(&url).is_ok()).await?;
    platform.flynn(&["-a", APP, "alert", "add", &url]).map(drop)
}
