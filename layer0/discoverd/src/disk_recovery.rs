//! Recovery after the log's disk has failed, usually because it is full. The log has ended then,
//! but the server still answers reads and DNS queries from memory. As soon as the disk accepts
//! writes again, the server ends, so that its host restarts it with the same store.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kit_tasks::Tasks;

use crate::raft::Node;

/// How many bytes must be writable before the server ends: much more than a start writes.
const ROOM: usize = 1 << 20;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Ends `server` when its log has failed and its disk accepts writes again.
pub(crate) fn start(serving: &Tasks, server: &Tasks, node: Node, directory: PathBuf) {
    let server = server.clone();
    serving.spawn_until_stop("mending", async move {
        let reason = node.failed().await;
        tracing::error!(%reason, "the log has failed: reads continue, writes are refused until the disk accepts them");
        while let Err(error) = probe_on_thread(&directory).await {
            tracing::debug!(%error, "the disk does not accept writes yet");
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        tracing::info!("the disk accepts writes again: exiting so that this server is restarted");
        server.stop();
    });
}

/// Runs on a thread of its own, because a broken disk may block.
async fn probe_on_thread(directory: &Path) -> io::Result<()> {
    let directory = directory.to_owned();
    let probed = tokio::task::spawn_blocking(move || probe(&directory)).await;
    probed.unwrap_or_else(|lost| Err(io::Error::other(lost)))
}

/// Writes, syncs and removes a file.
fn probe(directory: &Path) -> io::Result<()> {
    let path = directory.join("probe");
    let written = fs::File::create(&path).and_then(|mut file| {
        file.write_all(&vec![1; ROOM])?;
        file.sync_all()
    });
    fs::remove_file(&path)?;
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_takes_writes_is_told_and_nothing_stays_on_it() {
        let dir = tempfile::tempdir().unwrap();
        probe(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        probe(&dir.path().join("none")).unwrap_err();
    }
}
