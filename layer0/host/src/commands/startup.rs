//! What the daemon requires before it starts: a suitable kernel, and an ID that belongs to this machine.

use std::fmt;
use std::path::Path;

use anyhow::{Context as _, bail};
use host_api::Isolation;
use host_image::Form;
use kit_ids::HostId;
use kit_terminal::hinted;

use crate::{IdentityError, Machine};

const KERNEL_HINT: &str = "Flynn requires Linux 5.19 or newer with user namespaces, and a data directory on ext4, XFS \
    or Btrfs; on Ubuntu 22.04, run `apt-get install linux-generic-hwe-22.04` and reboot";
/// With less free space, a probe may have failed because it could not create its files.
const PROBE_SPACE: u64 = 16 << 20;

/// An error that only the operator can fix, so that restarting the daemon is pointless.
#[derive(Debug)]
pub struct Permanent(pub anyhow::Error);

impl fmt::Display for Permanent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.0)
    }
}

pub(crate) fn permanent(error: anyhow::Error) -> anyhow::Error {
    anyhow::Error::msg(Permanent(error))
}

/// Fails unless jobs can run from this directory. Must be called while the process has one thread.
pub(crate) fn probe(data_dir: &Path) -> anyhow::Result<(Form, Isolation)> {
    let (form, isolation) = crate::probe(data_dir).context("cannot probe the kernel")?;
    if isolation.userns != "off" {
        return Ok((form, isolation));
    }
    let disk = rustix::fs::statvfs(data_dir)?;
    let is_full =
        disk.f_bavail * disk.f_frsize < PROBE_SPACE || (disk.f_files > 0 && disk.f_ffree < 64);
    if is_full && disk.f_blocks > 0 {
        bail!("cannot probe the kernel: the disk of {} is full", data_dir.display());
    }
    let message = format!("user namespaces are unavailable: {}", isolation.reason);
    let error = hinted(message, KERNEL_HINT);
    // Where the probes have passed before, the cause may be temporary, such as a lack of memory.
    let has_run = data_dir.join("host.redb").exists();
    Err(if has_run { error } else { permanent(error) })
}

/// Runs the probes on the file system that the data directory is or will be on, and leaves nothing there.
pub(crate) fn probe_only(data_dir: &Path) -> anyhow::Result<()> {
    let existing = data_dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    let trial = tempfile::tempdir_in(existing).context("cannot write to the data directory")?;
    probe(trial.path()).map(drop)
}

/// The ID from `--id`, else the stored one, else that of the host name.
pub(crate) fn host_id(given: Option<&str>, data_dir: &Path) -> anyhow::Result<HostId> {
    if let Some(id) = given {
        if id.contains('-') {
            return Err(permanent(anyhow::anyhow!("host id must not contain dashes")));
        }
        return id.parse::<HostId>().map_err(|error| permanent(error.into()));
    }
    if let Some(id) = crate::stored_id(data_dir).map_err(explain)? {
        return Ok(id);
    }
    let name = rustix::system::uname();
    Ok(HostId::from_hostname(&name.nodename().to_string_lossy())?)
}

/// Fails if the data directory is a copy of another machine's.
pub(crate) fn check_machine(machine: &Machine, data_dir: &Path) -> anyhow::Result<()> {
    machine.check(data_dir).map_err(explain)
}

fn explain(error: IdentityError) -> anyhow::Error {
    let hint = match &error {
        // The harmless remedy comes first, because this may be the only copy of the data.
        IdentityError::Copied { path, .. } => format!(
            "two hosts cannot share an ID: if the other machine is gone, remove {} and run `flynn-host start`; \
             if it keeps running, run `flynn-host teardown --data-dir {}` here and delete that directory",
            path.display(),
            path.parent().unwrap_or(path).display()
        ),
        IdentityError::Invalid { .. } => {
            "write this host's ID to it, as `flynn cluster hosts` shows it".to_owned()
        }
        IdentityError::Read { .. } | IdentityError::Store(_) => return error.into(),
    };
    permanent(hinted(error, hint))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn permanent_message(error: anyhow::Error) -> String {
        kit_terminal::format_error(&error.downcast::<Permanent>().unwrap().0)
    }

    #[test]
    fn the_stored_id_overrides_the_host_name_but_not_the_flag() {
        let dir = tempfile::tempdir().unwrap();
        let machine = Machine::detect(Ipv4Addr::LOCALHOST);
        machine.store(dir.path(), &"formername".parse().unwrap()).unwrap();
        check_machine(&machine, dir.path()).unwrap();
        assert_eq!(host_id(None, dir.path()).unwrap().as_str(), "formername");
        assert_eq!(host_id(Some("given"), dir.path()).unwrap().as_str(), "given");

        std::fs::write(dir.path().join("host-id"), "").unwrap();
        let message = permanent_message(host_id(None, dir.path()).unwrap_err());
        assert!(message.contains("does not contain a valid host ID\nhint: "), "{message}");
    }

    #[test]
    fn a_copied_data_directory_is_a_permanent_failure() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("machine"), "192.0.2.9 other/\n").unwrap();
        let refused = check_machine(&Machine::detect(Ipv4Addr::LOCALHOST), dir.path());
        let message = permanent_message(refused.unwrap_err());
        assert!(message.contains("192.0.2.9\nhint: two hosts cannot share an ID"), "{message}");
    }
}
