//! The copy of the registry on this server's disk. With it, a server that restarts while etcd is unavailable still
//! serves reads and DNS, and notices when etcd has lost data. No write waits for it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use discoverd_registry::Snapshot;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Etcd;
use super::keys::{self, FORMAT, Position};
use crate::StartError;
use crate::raft::snapshot_text;

/// A line with a [`Header`], followed by a snapshot.
pub(crate) const FILE: &str = "etcd-copy";
/// The shortest time between two writes.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Header {
    format: u64,
    cluster: String,
    position: Position,
}

fn parse(text: &[u8]) -> Option<(Header, Snapshot)> {
    let (header, snapshot) = text.split_at(text.iter().position(|byte| *byte == b'\n')?);
    let header = serde_json::from_slice::<Header>(header).ok().filter(|it| it.format == FORMAT)?;
    Some((header, snapshot_text::decode(snapshot).ok()?))
}

impl Etcd {
    pub(super) fn load_copy(&self, data_dir: &Path) -> Result<(), StartError> {
        let path = data_dir.join(FILE);
        let failed = |source| StartError::Copy { path: path.clone(), source };
        std::fs::create_dir_all(data_dir).map_err(failed)?;
        // A process that was killed during a write has left its temporary file.
        for entry in std::fs::read_dir(data_dir).map_err(failed)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(&format!(".{FILE}.")) {
                drop(std::fs::remove_file(entry.path()));
            }
        }
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(failed)?,
        };
        match parse(&text) {
            Some((Header { cluster, .. }, _)) if cluster != self.config.cluster => {
                return Err(StartError::OtherCluster { path, cluster });
            }
            Some((header, snapshot)) => {
                self.replace(snapshot, header.position);
                self.set_ready();
            }
            None => tracing::warn!(?path, "the copy is unreadable: loading the registry from etcd"),
        }
        Ok(())
    }

    pub(super) async fn maintain_copy(self: Arc<Self>) {
        let mut changes = self.is_ready.subscribe();
        let (mut saved, mut has_failed) = (None, false);
        // `self` has the sender, so this cannot fail.
        while changes.wait_for(|is_ready| *is_ready && self.position() != saved).await.is_ok() {
            let (position, started) = (self.position(), Instant::now());
            match self.save_copy().await {
                Ok(()) => (saved, has_failed) = (position, false),
                Err(_) if has_failed => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot save the copy of the registry, trying again");
                    has_failed = true;
                }
            }
            // A large registry takes at most a tenth of the time.
            sleep(INTERVAL.max(started.elapsed() * 10)).await;
        }
    }

    pub(super) async fn save_copy(self: &Arc<Self>) -> io::Result<()> {
        if !*self.is_ready.borrow() {
            return Ok(());
        }
        let etcd = Arc::clone(self);
        let save = move || {
            let path = etcd.copy_path.lock();
            let current = etcd.position.lock().map(|position| (position, etcd.state.snapshot()));
            let Some((position, snapshot)) = current else { return Ok(()) };
            let cluster = etcd.config.cluster.clone();
            let mut text = keys::encode(&Header { format: FORMAT, cluster, position });
            text.push(b'\n');
            text.extend(snapshot_text::encode(snapshot)?);
            kit_atomic_file::replace(&path, &text, 0o600)
        };
        tokio::task::spawn_blocking(save).await?
    }
}
