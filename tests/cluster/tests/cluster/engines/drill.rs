//! A drill loads the dumps of all engines, and leaves no database behind.

use std::process::Command;

use anyhow::ensure;
use cluster_tests::Platform;
use kit_storage::test_server::{S3Server, program};

use super::Engine;
use crate::backup::schedule::back_up_and_drill;

pub(super) async fn run(platform: &Platform, engines: &[&Engine]) -> anyhow::Result<()> {
    let Some(program) = program("the drill of database_engines_keep_their_data") else {
        return Ok(());
    };
    let s3 = S3Server::start(Command::new(program), platform.node.host.ip.into(), "blobs").await;
    let count_apps =
        || platform.sql("controller", "SELECT count(*) FROM apps WHERE deleted_at IS NULL");
    let apps = count_apps()?;
    let output = back_up_and_drill(platform, &s3)?;
    for engine in engines {
        let line = format!("ok: the database of app {} ({})", engine.app, engine.name);
        ensure!(output.contains(&line) && !output.contains("removed later"), "{output}");
    }
    // Each Redis database and each scratch server is an app.
    ensure!(count_apps()? == apps, "the scratch database is left");
    Ok(())
}
