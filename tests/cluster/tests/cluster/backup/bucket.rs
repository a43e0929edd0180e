//! The original cluster keeps its blobs in a bucket, which is gone when the backup is restored.

use std::process::Command;

use anyhow::ensure;
use cluster_tests::Platform;
use controller_api::BlobStorage;
use kit_storage::test_server::{S3Server, program};

const LOCATION: &str = "s3://blobs/flynn";

/// Moves the blobs to a new S3 server in the host's network. None if there is no such program.
pub(super) async fn move_blobs(platform: &Platform) -> anyhow::Result<Option<S3Server>> {
    let Some(program) = program("the bucket of backup_restores_on_empty_hosts") else {
        return Ok(None);
    };
    let s3 = S3Server::start(Command::new(program), platform.node.host.ip.into(), "blobs").await;
    let mut command = platform.flynn_command(&["cluster", "blobs", "move", LOCATION])?;
    platform.node.success(command.envs(s3.variables()))?;
    let moved = status(platform)?;
    ensure!(moved.location == LOCATION && moved.remaining_files == 0, "{moved:?}");
    ensure!(moved.usage[1].files > 0, "{moved:?}");
    Ok(Some(s3))
}

/// The restored cluster has everything in its database, and does not know the bucket.
pub(super) fn check_restored(platform: &Platform) -> anyhow::Result<()> {
    let restored = status(platform)?;
    ensure!(restored.location == "postgres" && restored.usage.len() == 1, "{restored:?}");
    Ok(())
}

fn status(platform: &Platform) -> anyhow::Result<BlobStorage> {
    Ok(serde_json::from_str(&platform.flynn(&["cluster", "blobs", "--json"])?)?)
}
