//! A backup of a platform in use, restored on empty hosts: clients, pages and databases go on as before.
//! `script/soak restore` restores it on several hosts.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{History, Platform, on_bare_host, on_restored_cluster, on_shared_platform};

use crate::archives::{save_image, shows_its_page};

const APP: &str = "kept";
const ROWS: &str =
    "CREATE TABLE rows AS SELECT n, md5(n::text) AS word FROM generate_series(1, 50000) AS n";
const SUM: &str = "SELECT count(*), md5(string_agg(word, '' ORDER BY n)) FROM rows";

/// An app whose image is in the blob store, with a database and a variable.
async fn fill(platform: &Platform) -> anyhow::Result<()> {
    let image = platform.home().join("kept.tar");
    save_image(&image)?;
    platform.flynn(&["create", "--remote", "", APP])?;
    let image = format!("docker-archive:{}", image.display());
    platform.flynn(&["-a", APP, "deploy", "--image", &image])?;
    platform.flynn(&["-a", APP, "resource", "add", "postgres"])?;
    platform.flynn(&["-a", APP, "env", "set", "GREETING=it's kept"])?;
    platform.sql(APP, ROWS)?;
    shows_its_page(platform, APP).await
}

/// Flips one byte of the file's middle; the platform must not begin.
fn refuses_damage(node: &cluster_tests::Node, file: &Path) -> anyhow::Result<()> {
    let mut bytes = std::fs::read(file)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let damaged = file.with_extension("damaged");
    std::fs::write(&damaged, bytes)?;
    let mut command = node.flynn_host(&["bootstrap", "--data-dir"])?;
    let done = command.arg(node.data_dir()).arg("--from-backup").arg(&damaged).output()?;
    let said = String::from_utf8_lossy(&done.stderr).into_owned();
    ensure!(!done.status.success() && said.contains("the backup is damaged at "), "{said}");
    Ok(())
}

/// A backup into a folder stops before its disk is full, and leaves no file.
fn refuses_full_disk(platform: &Platform) -> anyhow::Result<()> {
    let (host, folder) = (&platform.node.host, platform.home().join("small-disk"));
    std::fs::create_dir(&folder)?;
    let folder = folder.to_string_lossy();
    host.run(&["mount", "-t", "tmpfs", "-o", "size=100m", "tmpfs", &folder])?;
    host.run(&["fallocate", "-l", "91m", &format!("{folder}/other")])?;
    let refused = platform.flynn(&["cluster", "backup", "--to", &folder]);
    let files = host.command("ls").args(["-A", &folder]).output()?.stdout;
    host.run(&["umount", &folder])?;
    ensure!(
        format!("{refused:?}").contains("is nearly full") && files == b"other\n",
        "{refused:?}"
    );
    Ok(())
}

#[test]
fn a_backup_becomes_the_same_platform_on_empty_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let (file, settings) = (folder.path().join("backup.tar"), folder.path().join("flynnrc"));
    let mut saved = None;
    on_shared_platform(async |platform| {
        fill(&platform).await?;
        refuses_full_disk(&platform)?;
        let history = History::start(&platform, APP)?;
        history.until_written().await?;
        let (sum, begun) = (platform.sql(APP, SUM)?, Instant::now());
        platform.flynn(&["cluster", "backup", "--file", &file.to_string_lossy()])?;
        history.stop_clients();
        saved = Some((sum, history, begun));
        std::fs::copy(platform.home().join("flynnrc"), &settings)?;
        Ok(())
    });
    let (sum, history, begun) = saved.unwrap();
    on_bare_host("damaged", async |node| refuses_damage(&node, &file));
    let hosts = std::env::var("RESTORE_HOSTS").map_or(1, |count| count.parse().unwrap());
    on_restored_cluster("restored", hosts, &file.to_string_lossy(), async |cluster| {
        let platform = &cluster.platform;
        // Key and pin are the old ones, so that nobody has to add the cluster again.
        std::fs::copy(&settings, platform.home().join("flynnrc"))?;
        shows_its_page(platform, APP).await?;
        history.check(platform, begun)?;
        let found = platform.sql(APP, SUM)?;
        ensure!(found == sum && found.starts_with("50000|"), "{found} is not {sum}");
        let env = platform.flynn(&["-a", APP, "env", "get", "GREETING"])?;
        ensure!(env.trim() == "it's kept", "{env}");
        platform.flynn(&["-a", APP, "scale", "web=2"]).context("a restored app is scaled")?;
        Ok(())
    });
}
