//! The servers of teams fail over, are recovered to a point in time, and come back with a cluster backup.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    History, Node, Platform, controller_client, on_bare_host, on_peered_hosts, until,
};
use controller_api::{Client, DatabaseCluster, TeamServer};

use super::{ROWS, SUM};
use crate::database_backups::wait_for_restore_drill;

/// The app on its team's replicated server, and the app of another team with a dedicated server of PostgreSQL 15.
const SHOP: &str = "shop";
const LEGACY: &str = "legacy";
const SETTINGS: &str = "ALTER ROLE CURRENT_USER SET search_path = mine, public; \
     DO $$BEGIN EXECUTE format('ALTER DATABASE %I SET work_mem = 7168', current_database()); END$$";
const PROPERTIES: &str = "SELECT current_user, current_setting('server_version_num')::int / 10000, datcollate, \
     current_setting('search_path'), current_setting('work_mem'), current_setting('max_locks_per_transaction'), \
     current_setting('max_connections') FROM pg_database WHERE datname = current_database()";

#[test]
fn servers_fail_over_and_are_recovered_and_restored_with_their_versions() {
    let dir = tempfile::tempdir().unwrap();
    let (file, storage) = (&dir.path().join("backup.tar"), &dir.path().join("continuous"));
    let (file, mut saved) = (&*file.to_string_lossy(), Vec::new());
    on_peered_hosts("teamdb", 3, async |_network, mut nodes| {
        let ips = Vec::from_iter(nodes.iter().map(|node| node.host.ip.to_string())).join(",");
        let platform =
            bootstrap(nodes.remove(0), &["--min-hosts", "3", "--peer-ips", &ips]).await?;
        create_apps(&platform)?;
        std::fs::create_dir(storage)?;
        platform.flynn(&["pg", "backups", "enable", &storage.to_string_lossy()])?;
        wait_for_restore_drill(&platform).await?;
        check_storage(&platform, storage).await?;

        let before = platform.sql(SHOP, "SELECT now()")?;
        fail_over(&platform, &nodes).await.context("a failover")?;
        change_lock_limit(&platform).context("the server's settings")?;
        platform.sql(SHOP, "DELETE FROM rows WHERE n > 10")?;
        let after = platform.sql(SHOP, "SELECT now()")?;
        platform.sql(SHOP, "DROP TABLE rows")?;
        recover(&platform, SHOP, &after, "10|").context("a time after the failover")?;
        recover(&platform, SHOP, &before, "50000|").context("a time before the failover")?;

        let time = platform.sql(LEGACY, "SELECT now()")?;
        platform.sql(LEGACY, "DROP TABLE rows")?;
        recover(&platform, LEGACY, &time, "50000|").context("PostgreSQL 15")?;

        for app in [SHOP, LEGACY] {
            platform.sql(app, SETTINGS)?;
        }
        read_from_replica(&platform).context("the read-only login")?;
        saved = describe(&platform).await?;
        for version in ["|15|", "|17|"] {
            ensure!(saved.iter().any(|line| line.contains(version)), "{saved:#?}");
        }
        platform.flynn(&["cluster", "backup", "-f", file]).map(drop)
    });
    on_bare_host("teamdbr", async |node| {
        let platform = bootstrap(node, &["--from-backup", file]).await?;
        let restored = describe(&platform).await.context(platform.bootstrap_output.clone())?;
        ensure!(restored == saved, "{restored:#?} is not {saved:#?}");
        platform.sql(SHOP, "DELETE FROM rows").context("one replica accepts writes").map(drop)
    });
}

/// The other hosts fetch the images from this one.
async fn bootstrap(node: Node, options: &[&str]) -> anyhow::Result<Platform> {
    node.import_platform()?;
    node.import("postgres15").await?;
    Platform::bootstrap_with(node, options).await
}

fn client(platform: &Platform) -> anyhow::Result<Client> {
    controller_client(&platform.key()?)
}

fn create_apps(platform: &Platform) -> anyhow::Result<()> {
    let dedicated = ["--dedicated", "--version", "15", "--memory", "512MB", "--replicas", "1"];
    for (team, app, options) in [("red", SHOP, &[][..]), ("blue", LEGACY, &dedicated[..])] {
        platform.flynn(&["team", "create", team])?;
        platform.flynn(&["create", "--remote=", "--team", team, app])?;
        platform.flynn(&[&["-a", app, "resource", "add", "postgres"], options].concat())?;
        platform.sql(app, ROWS)?;
    }
    Ok(())
}

/// Each server has a directory and a version in the storage, and knows nothing of it.
async fn check_storage(platform: &Platform, storage: &Path) -> anyhow::Result<()> {
    let api = client(platform)?;
    let servers = api.team_servers().await?;
    ensure!(servers.len() == 2, "{servers:#?}");
    for TeamServer { name, version, .. } in servers {
        let stored = std::fs::read_to_string(storage.join(format!("{name}.server")))?;
        ensure!(stored.trim() == version, "{name}: {stored}");
        ensure!(storage.join(&name).join("restore-drill.json").is_file(), "{name}");
        let release = api.app_release(&name).await?;
        ensure!(!release.env.contains_key("BACKUP_TO"), "{name}");
        ensure!(release.processes.values().all(|process| process.mounts.is_empty()), "{name}");
    }
    Ok(())
}

/// Replaces the primary under a writer, and waits until the backup has followed the new primary.
async fn fail_over(platform: &Platform, others: &[Node]) -> anyhow::Result<()> {
    let (api, server) =
        (client(platform)?, platform.flynn(&["-a", SHOP, "env", "get", "FLYNN_POSTGRES"])?);
    let (server, mut cluster) = (server.trim(), DatabaseCluster::default());
    let path = format!("/databases/{server}");
    let synced = until("the server has a sync", async || {
        cluster = api.http().get_json(&path).await.unwrap_or_default();
        cluster.synced && cluster.spans_three_hosts()
    });
    synced.await.with_context(|| format!("{cluster:#?}"))?;
    let mut history = History::start(platform, SHOP)?;
    others.iter().try_for_each(|node| history.add_client(node))?;
    history.until_written().await?;

    let old = cluster.servers.first().context("no primary")?.id.clone();
    api.fail_over_database(server, None).await?;
    let replaced = until("another replica is the primary", async || {
        cluster = api.http().get_json(&path).await.unwrap_or_default();
        cluster.servers.first().is_some_and(|primary| primary.id != old && primary.read_write)
    });
    replaced.await.with_context(|| format!("{cluster:#?}"))?;
    history.until_written().await?;
    history.stop_clients();
    history.check(platform, Instant::now())?;

    let has_new_base = async || {
        let backups = api.database_backups("postgres").await.unwrap_or_default().of_server(server);
        backups.bases.len() > 1 && backups.problems.is_empty()
    };
    let followed = until("a base backup follows the failover", has_new_base).await;
    followed.with_context(|| format!("{:?}", platform.flynn(&["-a", "postgres-backup", "log"])))
}

/// A replica cannot run with a lower limit than its primary, and a recovery has to replay both changes.
fn change_lock_limit(platform: &Platform) -> anyhow::Result<()> {
    for locks in ["2048", "128"] {
        let setting = format!("max_locks_per_transaction={locks}");
        platform.flynn(&["-a", SHOP, "pg", "settings", "set", &setting])?;
        let current = platform.sql(SHOP, "SHOW max_locks_per_transaction")?;
        ensure!(current == locks, "{current} is not {locks}");
    }
    Ok(())
}

/// `count` is how the checksum of the rows begins.
fn recover(platform: &Platform, app: &str, time: &str, count: &str) -> anyhow::Result<()> {
    let restored = platform.flynn(&["-a", app, "pg", "backups", "restore", "-y", time]);
    restored.with_context(|| format!("{:?}", platform.flynn(&["-a", "postgres-backup", "log"])))?;
    let sum = platform.sql(app, SUM)?;
    ensure!(sum.starts_with(count), "{sum}");
    Ok(())
}

fn read_from_replica(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["-a", SHOP, "pg", "read-only", "add"])?;
    let url = platform.flynn(&["-a", SHOP, "pg", "url", "--replica", "--read-only"])?;
    let select = ["-a", SHOP, "pg", "psql", "--", url.trim(), "-Atc", "SELECT pg_is_in_recovery()"];
    ensure!(platform.flynn(&select)?.trim() == "t", "the URL does not lead to a replica");
    let log = platform.flynn(&["-a", SHOP, "pg", "log", "-n", "1000"])?;
    ensure!(log.contains("ready to accept"), "{log}");
    Ok(())
}

/// What a restore must keep of the servers and of the apps' databases.
async fn describe(platform: &Platform) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for server in client(platform)?.team_servers().await? {
        let TeamServer { name, team, kind, version, memory, disk, resources, .. } = server;
        lines.push(format!("{name} {team} {kind:?} {version} {memory} {disk} {resources:?}"));
    }
    let reader = platform.flynn(&["-a", SHOP, "pg", "url", "--read-only"])?;
    lines.push(platform.flynn(&["-a", SHOP, "pg", "psql", "--", reader.trim(), "-Atc", SUM])?);
    for app in [SHOP, LEGACY] {
        lines.push(platform.flynn(&["-a", app, "env", "get", "PGHOST"])?);
        lines.extend([platform.sql(app, PROPERTIES)?, platform.sql(app, SUM)?]);
    }
    Ok(lines)
}
