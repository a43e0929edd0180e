//! Keeps the images of volumes fully allocated.
//!
//! A loop device punches a hole into its image when the file system discards or zeroes blocks, as for `fstrim`. A write to
//! a hole fails while the host's disk is full: ext4 then loses metadata, and becomes read-only.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::disk::Disk;
use super::{VolumeError, Volumes, with_disk};
use crate::host::Host;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs for as long as the daemon does.
pub(crate) async fn keep(host: Arc<Host>) {
    let mut reported = BTreeSet::new();
    loop {
        let failures = host.volumes.fill_holes().await;
        for (volume, error) in failures.iter().filter(|(id, _)| !reported.contains(id)) {
            let error = kit_diagnostics::with_causes(error);
            tracing::warn!(
                volume,
                error,
                "cannot reserve the volume's space: a full disk can damage it"
            );
        }
        reported = failures.into_iter().map(|(id, _)| id).collect();
        kit_tasks::tick(INTERVAL).await;
    }
}

impl Volumes {
    /// Returns the volumes that still have holes.
    async fn fill_holes(&self) -> Vec<(String, VolumeError)> {
        let mut failures = Vec::new();
        for volume in self.list().await.into_iter().filter(|volume| volume.size > 0) {
            if let Err(error) = with_disk(&self.dir.join(&volume.id), Disk::fill_holes).await
                && self.get(&volume.id).await.is_some()
            {
                failures.push((volume.id, error));
            }
        }
        failures
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    use host_api::{Timestamp, VolumeInfo};

    use super::*;
    use crate::store::Store;

    /// Runs a shell script in `dir`.
    fn shell(dir: &Path, script: &str) {
        let done = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(done.status.success(), "{script}: {done:?}");
    }

    #[tokio::test]
    async fn a_trimmed_volume_is_reserved_again_and_accepts_writes_on_a_full_disk() {
        const FILL: &str = "fallocate -l 2G host/filler || true; ! cat /dev/zero >host/rest";
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        shell(dir, "mkdir host; mkfs.ext4 -q -m 0 host.img 1500M; mount -o loop host.img host");
        let volumes = Volumes::open(dir.join("host/volumes"), Store::open(dir).unwrap()).unwrap();
        let info = VolumeInfo { id: "v".to_owned(), size: 32 << 20, ..VolumeInfo::default() };
        volumes.create(info, Timestamp::default()).await.unwrap();
        let files = volumes.path_for("v", (0, 0)).await.unwrap().unwrap();
        shell(&files, "echo kept >old; sync -f .; fstrim .");

        shell(dir, FILL);
        let failures = volumes.fill_holes().await;
        shell(dir, "rm host/filler host/rest; sync -f host");
        assert!(volumes.fill_holes().await.is_empty());
        shell(dir, FILL);
        shell(
            &files,
            "seq 500 | xargs touch; dd if=/dev/urandom of=new bs=1M count=8 conv=fsync; sync -f .",
        );
        assert_eq!(fs::read_to_string(files.join("old")).unwrap(), "kept\n");
        assert!(matches!(failures[..], [(_, VolumeError::NoRoom { .. })]), "{failures:?}");
        // Otherwise the kernel zeroes the inode tables at some time after the mount.
        shell(
            &files,
            "grep -x noinit_itable /proc/fs/ext4/$(basename $(findmnt -no SOURCE .))/options",
        );
        shell(dir, "umount -l host");
    }
}
