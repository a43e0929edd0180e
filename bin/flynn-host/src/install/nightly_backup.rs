//! Turns on the package's timer that makes a backup of the platform every night.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::Context as _;

use crate::service;

const TIMER: &str = "flynn-backup.timer";
const SETTINGS: &str = "/etc/default/flynn-backup";
pub(crate) const FOLDER: &str = "/var/backups/flynn";

fn is_available() -> bool {
    service::has_systemd() && Path::new("/usr/lib/systemd/system").join(TIMER).exists()
}

/// The line for the list of what an install does; empty without the timer.
pub(super) fn plan() -> String {
    let line = format!("  - make a backup every night, into {FOLDER} or as {SETTINGS} says\n");
    if is_available() { line } else { String::new() }
}

/// `cluster` is the name in root's `~/.flynnrc`. Existing settings stay.
pub(super) async fn enable(cluster: &str) -> anyhow::Result<()> {
    if !is_available() {
        return Ok(());
    }
    if !Path::new(SETTINGS).exists() {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(FOLDER);
        created.with_context(|| format!("cannot create {FOLDER}"))?;
        let text = format!(
            "# Environment and options of the nightly `flynn cluster backup`.\n\
             FLYNN_CLUSTER={cluster}\n\
             OPTIONS=--to {FOLDER} --keep 2\n"
        );
        kit_atomic_file::replace(Path::new(SETTINGS), text.as_bytes(), 0o600)
            .with_context(|| format!("cannot write {SETTINGS}"))?;
    }
    service::systemctl(&["enable", "--quiet", "--now", TIMER]).await
}
