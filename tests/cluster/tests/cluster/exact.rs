//! What is deployed, stored and restored is exact: an app with awkward files and databases is compared by checksum after
//! a power cut, after an export and import, and after a restore of its repository with `restic` and on an empty host.

pub(crate) mod awkward;
mod django;

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_host_with_disk_size, on_installed_platform, until};
use harness::hosts::Hosts;
use kit_backup::ResourceEntry;
use kit_backup::age::Identity;
use kit_storage::test_server::{S3Server, program};

use crate::backup::restic::Restic;
use crate::examples::configure_git;

const APP: &str = "django";
const BACKUPS: &str = "s3://backups/flynn";
/// Many small files, and one that is sparse and linked.
const FILL_VOLUME: &str = "cd /data && seq 5000 | split -l 1 -a 4 && head -c 1M /dev/urandom >random && \
     truncate -s 100M random && ln random link && ln -s missing dangling && sync -f .";
/// The names, types, modes and contents of a volume's files.
const SUM_VOLUME: &str = "cd /data && { find . -mindepth 1 -name lost+found -prune -o -printf '%p %y %m %n %l\\n' && \
     find . -name lost+found -prune -o -type f -exec sha256sum {} +; } | LC_ALL=C sort >/tmp/volume && \
     wc -l </tmp/volume && sha256sum </tmp/volume";

#[test]
fn files_and_rows_are_exact_after_a_power_cut_and_a_restore() {
    let Some(program) = program("files_and_rows_are_exact_after_a_power_cut_and_a_restore") else {
        return;
    };
    let store = Hosts::in_sandbox().and_then(|hosts| hosts.add("exacts3")).unwrap();
    let (identity, key_file) = (Identity::generate(), store.dir.join("key.txt"));
    std::fs::write(&key_file, identity.expose()).unwrap();
    let mut saved = None;
    // The volumes of three servers are reserved.
    on_host_with_disk_size("exact", "20G", async |node| {
        let mut platform = Platform::bootstrap(node).await?;
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
        configure_git(&platform)?;
        django::push(&platform, APP)?;
        awkward::load(&platform, APP)?;
        flynn(&["volume", "add", "--size", "100MB", "web:/data"])?;
        flynn(&["volume", "resize", "--size", "600MB", "web:/data"])?;
        flynn(&["restart", "web"])?;
        flynn(&["exec", "web", "--", "sh", "-c", FILL_VOLUME])?;
        let before = read(&platform, APP).await?;
        ensure!(before.contains("\n10005\n"), "the volume lacks files: {before}");
        let export = platform.home().join("export.tar").to_string_lossy().into_owned();
        flynn(&["export", "--file", &export])?;

        platform.node.power_cut().await?;
        platform.until_jobs_are_recorded(APP).await?;
        let after = read(&platform, APP).await?;
        awkward::ensure_equal(&awkward::durable(&after), &awkward::durable(&before))
            .context("after a power cut")?;

        let s3 = S3Server::start(store.command(&program), store.ip.into(), "backups").await;
        back_up(&platform, &s3, &identity)?;

        // The stale objects of the collections cannot be created again.
        platform.flynn(&["-a", APP, "consent", "add", "incomplete-restore", "imported"])?;
        platform.flynn(&["import", "--name", "imported", "--file", &export])?;
        compare(&platform, "imported", &before).await.context("after an import")?;
        if let Some(restic) = Restic::new(&store, &s3, Some(&key_file)).await? {
            restore_with_restic(&platform, &restic, &store.dir, &after).context("with restic")?;
        }
        saved = Some((s3, after));
        Ok(())
    });
    let (s3, contents) = saved.unwrap();
    let restore = |install: &mut Command| {
        install.args(["--from-backup", BACKUPS, "--identity"]).arg(&key_file).envs(s3.variables());
    };
    on_installed_platform("exactr", restore, async |platform| {
        let output = &platform.bootstrap_output;
        ensure!(output.contains("stale_"), "no warning names a stale object: {output}");
        compare(&platform, APP, &contents).await.context("after a restore")
    });
}

fn back_up(platform: &Platform, s3: &S3Server, identity: &Identity) -> anyhow::Result<()> {
    let mut set = platform.flynn_command(&["cluster", "backup", "schedule", "--to", BACKUPS])?;
    set.args(["--cron", "0 0 29 2 *", "--encrypt-to", &identity.recipient().to_string()]);
    platform.node.success(set.envs(s3.variables()))?;
    platform.flynn(&["cluster", "backup", "schedule", "run"]).map(drop)
}

/// Extracts the volume's files, and loads the PostgreSQL dump into another app. `restic` runs in `directory`.
fn restore_with_restic(
    platform: &Platform,
    restic: &Restic<'_>,
    directory: &Path,
    expected: &str,
) -> anyhow::Result<()> {
    restic.check()?;
    let files = restic.run("restic ls --tag app=django latest")?;
    let volume = files.lines().find(|it| it.starts_with("/volume-")).context(files.clone())?;
    let sum = SUM_VOLUME.replace("cd /data", "cd data").replace("/tmp/volume", "../listing");
    let extract = format!(
        "restic dump --tag app=django latest {volume} | tar -xp --numeric-owner --xattrs -C data"
    );
    let sums = restic.run(&format!("mkdir data\n{extract}\n{sum}"))?;
    ensure!(sums.starts_with("10005\n") && expected.contains(&sums), "{sums}");

    let resources = restic.run("restic dump --tag app=django latest /resources.json")?;
    let resources: Vec<ResourceEntry> = serde_json::from_str(&resources)?;
    let id = &resources.iter().find(|it| it.provider == "postgres").context("no database")?.id;
    restic.run(&format!("restic dump --tag app=django latest /resource-{id} >dump"))?;
    platform.flynn(&["create", "--remote", "", "loaded"])?;
    platform.flynn(&["-a", "loaded", "resource", "add", "postgres"])?;
    platform.flynn(&["-a", "loaded", "consent", "add", "incomplete-restore"])?;
    let dump = directory.join("dump");
    platform.flynn(&["-a", "loaded", "pg", "restore", "-f", &dump.to_string_lossy()])?;
    let rows = |app| awkward::run(platform, app, &["pg", "psql"], "postgres-fingerprint.sql");
    awkward::ensure_equal(&rows("loaded")?, &rows(APP)?)
}

/// Waits for the app and its databases, and returns the checksums of its code, its volume and its rows.
async fn read(platform: &Platform, app: &str) -> anyhow::Result<String> {
    let page = || platform.fetch(&format!("http://{app}.{DOMAIN}/static/base.css"));
    let responds = until("the app responds", async || page().is_ok()).await;
    responds.with_context(|| format!("{:?}\n{}", page(), diagnostics(platform, app)))?;
    let rows = awkward::fingerprint(platform, app).await?;
    let volume = platform.flynn(&["-a", app, "exec", "web", "--", "sh", "-c", SUM_VOLUME])?;
    Ok([django::checksums(platform, app)?, volume, rows].concat())
}

/// The app's jobs, and the logs of everything that its start depends on.
fn diagnostics(platform: &Platform, app: &str) -> String {
    let logs = [app, "controller", "postgres"].map(|app| vec!["-a", app, "log", "-n", "60"]);
    let commands = logs.into_iter().chain([vec!["-a", app, "ps", "--all"]]);
    let outputs = commands.map(|args| platform.flynn(&args).unwrap_or_else(|it| it.to_string()));
    outputs.chain([platform.node.log()]).collect::<Vec<_>>().join("\n")
}

async fn compare(platform: &Platform, app: &str, expected: &str) -> anyhow::Result<()> {
    awkward::ensure_equal(&read(platform, app).await?, expected)
}
