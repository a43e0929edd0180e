//! The data of version 0.6.0, which `tests/data/5ead6789/README.md` describes.

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{
    Platform, on_bare_host, on_platform, on_released_platform, on_restored_cluster, retry,
};
use controller_api::{Drain, Schedule, StoredBackup};
use serde::de::DeserializeOwned;

use super::{
    check_project, check_project_data, check_shop, data, push_site, until_controller, until_file,
    until_output, until_page,
};
use crate::update::update;

/// The variables of the app `shop`.
pub(super) const VARIABLES: [&str; 2] = ["GREETING=it's kept", "PORT=8080"];
/// The address of the drain's receiver, which is the sandbox's own. Nothing listens there.
const DRAIN_ADDRESS: &str = "172.31.0.1";

#[test]
fn a_platform_is_updated_and_adds_to_its_repository() {
    on_released_platform(&data("5ead6789/platform.tar.xz"), async |platform| {
        until_controller(&platform).await?;
        update(&platform, &["--restart-database"])?;
        until_key_has_left_discoverd().await?;
        check_cluster(&platform).await?;
        push_site(&platform).await?;

        platform.flynn(&["cluster", "backup", "schedule", "run"])?;
        check_repository(&platform, 3)
    });
}

#[test]
fn an_archive_restores() {
    let backup = data("5ead6789/backup.tar");
    on_restored_cluster("routebackup", 1, &backup.to_string_lossy(), async |cluster| {
        check_cluster(&cluster.platform).await
    });
}

#[test]
fn a_repository_restores_the_cluster_an_earlier_snapshot_and_a_deleted_app() {
    on_bare_host("oldrepository", async |node| {
        // The restored schedule finds the repository in the new host's backup directory.
        let backups = node.data_dir().join("backups");
        let archive = std::fs::File::open(data("5ead6789/repository.tar"))?;
        tar::Archive::new(archive).unpack(&backups)?;
        node.import_platform()?;
        let options = ["--from-backup", &backups.to_string_lossy()];
        let platform = Platform::bootstrap_with(node, &options).await?;

        check_cluster(&platform).await?;
        check_repository(&platform, 2)?;
        restore_first_snapshot(&platform).await?;
        restore_deleted_app(&platform).await
    });
}

#[test]
fn the_exports_of_an_app_and_a_project_are_imported() {
    on_platform("routeexport", async |platform| {
        platform.flynn(&["cluster", "egress", "allow", &format!("{DRAIN_ADDRESS}/32")])?;
        for name in ["5ead6789/export.tar", "5ead6789/project.tar"] {
            platform.flynn(&["import", "--routes", "--file", &data(name).to_string_lossy()])?;
        }

        check_shop_with_settings(&platform).await?;
        check_project_directories(&platform).await?;
        check_project_data(&platform, "second revision\n").await
    });
}

/// What the platform, the archive and the repository's newest backup have in common.
async fn check_cluster(platform: &Platform) -> anyhow::Result<()> {
    check_shop_with_settings(platform).await?;
    let reader = read_line("5ead6789/read-only-url.txt")?;
    let printed = platform.flynn(&["-a", "shop", "pg", "url", "--read-only"])?;
    ensure!(printed.trim() == reader, "the read-only URL has changed: {printed}");
    let query = "SELECT count(*) FROM orders";
    let psql = ["-a", "shop", "pg", "psql", "--", "-d", &reader, "-Atc", query];
    until_output(platform, &psql, "1000").await?;

    until_page(platform, "site", "This page is a file.").await?;
    until_response(platform, &["https://shop.example/site/"], 200, "This page is a file.").await?;

    check_project_directories(platform).await?;
    check_project(platform).await
}

async fn check_shop_with_settings(platform: &Platform) -> anyhow::Result<()> {
    // The team's database server may still be starting.
    let count = ["-a", "shop", "pg", "psql", "--", "-Atc", "SELECT count(*) FROM orders"];
    until_output(platform, &count, "1000").await?;
    check_shop(platform, "shop", &VARIABLES).await?;

    let login = read_line("5ead6789/route-login.txt")?;
    let note = "https://shop.example/data/notes/first";
    for (args, status, text) in [
        (&["https://shop.example/data/numbers"][..], 200, "\n1000\n"),
        (&["http://shop.example/data/numbers"], 200, "\n1000\n"),
        (&[note], 401, "Basic"),
        (&["--user", &login, note], 200, "kept\n"),
        (&["https://shop.example/proc/self/environ"], 403, "Forbidden"),
        (&["http://www.shop.example/offers"], 308, "http://shop.example/offers"),
    ] {
        until_response(platform, args, status, text).await?;
    }

    let checks = platform.flynn(&["-a", "shop", "check"])?;
    ensure!(checks.contains("/data/numbers"), "{checks}");
    let schedules: Vec<Schedule> = list(platform, &["-a", "shop", "cron"])?;
    let [Schedule { settings, .. }] = &schedules[..] else { bail!("{schedules:?}") };
    ensure!(settings.schedule == "0 3 29 2 *", "{settings:?}");
    ensure!(settings.timezone.as_deref() == Some("Europe/Berlin"), "{settings:?}");
    ensure!(settings.command == "/bin/serve-files", "{settings:?}");
    ensure!(settings.time_limit == Some(5) && !settings.paused, "{settings:?}");
    let drains: Vec<Drain> = list(platform, &["-a", "shop", "drain"])?;
    let urls = Vec::from_iter(drains.into_iter().map(|drain| drain.url));
    ensure!(urls == [format!("syslog://{DRAIN_ADDRESS}:5514")], "{urls:?}");
    Ok(())
}

async fn check_project_directories(platform: &Platform) -> anyhow::Result<()> {
    until_file(platform, "stack-web", "/static/page", "in a directory\n").await?;
    until_file(platform, "stack-web", "/conf/settings", "copied to a volume\n").await
}

/// The repository is undamaged, and has this many cluster backups, which are all complete.
fn check_repository(platform: &Platform, count: usize) -> anyhow::Result<()> {
    platform.flynn(&["cluster", "backup", "schedule", "check"])?;
    let backups: Vec<serde_json::Value> = list(platform, &["cluster", "backup", "--list"])?;
    let are_complete = backups.iter().all(|backup| backup["is_complete"] == true);
    ensure!(backups.len() == count && are_complete, "{backups:?}");
    Ok(())
}

async fn restore_first_snapshot(platform: &Platform) -> anyhow::Result<()> {
    let backups: Vec<StoredBackup> = list(platform, &["-a", "shop", "backup"])?;
    let first = backups.last().context("shop has no backup")?.time.to_string();
    platform.flynn(&["-a", "shop", "backup", "restore", "--from", &first, "--name", "earlier"])?;

    let rows = platform.sql("earlier", "SELECT count(*), sum(n) FROM orders")?;
    ensure!(rows == "500|125250", "{rows}");
    until_file(platform, "earlier", "/data/notes/first", "draft\n").await
}

/// The test deletes the app itself, because a cluster forgets the name of a deleted app after 400 days.
async fn restore_deleted_app(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["-a", "wiki", "delete", "--yes"])?;
    platform.flynn(&["-a", "wiki", "backup", "restore", "--yes"])?;

    until_page(platform, "wiki", "The wiki is kept.").await
}

/// The controllers of 0.6.0 had the component key in the metadata of their instances.
async fn until_key_has_left_discoverd() -> anyhow::Result<()> {
    let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse("127.0.0.1:1111"))?;
    cluster_tests::until("no instance of the controller has the key", async || {
        discoverd.instances("controller").await.is_ok_and(|instances| {
            !instances.is_empty()
                && instances.iter().all(|instance| !instance.meta.contains_key("AUTH_KEY"))
        })
    })
    .await
}

fn read_line(name: &str) -> anyhow::Result<String> {
    Ok(std::fs::read_to_string(data(name))?.trim_end().to_owned())
}

fn list<T: DeserializeOwned>(platform: &Platform, args: &[&str]) -> anyhow::Result<Vec<T>> {
    let output = platform.flynn(&[args, &["--json"]].concat())?;
    serde_json::from_str(&output).with_context(|| format!("flynn {args:?}: {output}"))
}

/// Waits for a response of the host's router with this status, and with `text` in its head or body. curl trusts only the
/// CA of the uploaded certificate.
async fn until_response(
    platform: &Platform,
    args: &[&str],
    status: u16,
    text: &str,
) -> anyhow::Result<()> {
    let request = async || {
        let mut curl = platform.node.host.command("curl");
        curl.args(["-isS", "--http1.1", "--max-time", "5", "--connect-to", "::127.0.0.1:"]);
        let output = curl.arg("--cacert").arg(data("5ead6789/ca.pem")).args(args).output()?;
        let response = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        let has_status = response.starts_with(&format!("HTTP/1.1 {status} "));
        ensure!(has_status && response.contains(text), "{response}{errors}");
        Ok(())
    };
    retry(&format!("{args:?} returns {status} with {text:?}"), request).await
}
