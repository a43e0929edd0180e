//! Enables the package's systemd timer for nightly cluster backups.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::Context as _;

use crate::service;

const TIMER: &str = "flynn-backup.timer";
const SETTINGS: &str = "/etc/default/flynn-backup";
/// The default directory of nightly backups.
pub const BACKUP_DIR: &str = "/var/backups/flynn";

fn is_available() -> bool {
    service::has_systemd() && Path::new("/usr/lib/systemd/system").join(TIMER).exists()
}

/// This feature's line in the installation plan; empty if the timer is unavailable.
pub(super) fn plan() -> String {
    let line = format!("  - create a nightly backup in {BACKUP_DIR} (configured in {SETTINGS})\n");
    if is_available() { line } else { String::new() }
}

/// Existing settings are preserved.
pub(super) async fn enable() -> anyhow::Result<()> {
    if !is_available() {
        return Ok(());
    }
    if !Path::new(SETTINGS).exists() {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(BACKUP_DIR);
        created.with_context(|| format!("cannot create {BACKUP_DIR}"))?;
        let text = format!(
            "# Environment and options of the nightly `flynn cluster backup`.\n\
             OPTIONS=--to {BACKUP_DIR} --keep 2\n"
        );
        kit_atomic_file::replace(Path::new(SETTINGS), text.as_bytes(), 0o600)
            .with_context(|| format!("cannot write {SETTINGS}"))?;
    }
    service::systemctl(&["enable", "--quiet", "--now", TIMER]).await
}
