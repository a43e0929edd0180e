//! The host's ID, and the machine that it belongs to. Both are stored in the data directory, because jobs and volumes
//! refer to the ID, while cloud-init may change the host name at any boot.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use kit_ids::HostId;

use crate::store::StoreError;

const ID_FILE: &str = "host-id";
const MACHINE_FILE: &str = "machine";
/// The first differs between installations of the operating system, the second also between clones of a disk.
const FINGERPRINT_SOURCES: [&str; 2] = ["/etc/machine-id", "/sys/class/dmi/id/product_uuid"];

/// Why the stored ID cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} does not contain a valid host ID", path.display())]
    Invalid { path: PathBuf },
    /// Removing the file at `path` confirms that the data directory was moved.
    #[error("the data directory was copied from another machine, which had the address {address}")]
    Copied { path: PathBuf, address: String },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The machine on which a daemon runs.
#[derive(Clone, Debug)]
pub struct Machine {
    address: Ipv4Addr,
    fingerprint: String,
}

impl Machine {
    /// This machine, which other hosts reach at `address`.
    pub fn detect(address: Ipv4Addr) -> Self {
        let parts = FINGERPRINT_SOURCES.map(|path| fs::read_to_string(path).unwrap_or_default());
        Self { address, fingerprint: parts.each_ref().map(|part| part.trim()).join("/") }
    }

    /// Fails if the data directory was last used on another machine with another address, where it may still be in
    /// use. One difference alone is a new DHCP lease, or a replacement of the hardware.
    pub fn check(&self, data_dir: &Path) -> Result<(), IdentityError> {
        let path = data_dir.join(MACHINE_FILE);
        match read_line(&path)?.as_deref().and_then(|line| line.split_once(' ')) {
            Some((address, fingerprint))
                if address != self.address.to_string() && fingerprint != self.fingerprint =>
            {
                Err(IdentityError::Copied { path, address: address.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Records that the host `id` runs on this machine.
    pub fn store(&self, data_dir: &Path, id: &HostId) -> io::Result<()> {
        let machine = format!("{} {}\n", self.address, self.fingerprint);
        for (name, text) in [(ID_FILE, format!("{id}\n")), (MACHINE_FILE, machine)] {
            let path = data_dir.join(name);
            if !fs::read_to_string(&path).is_ok_and(|known| known == text) {
                kit_atomic_file::replace(&path, text.as_bytes(), 0o600)?;
            }
        }
        Ok(())
    }
}

/// The ID of the last daemon with this data directory.
pub fn stored_id(data_dir: &Path) -> Result<Option<HostId>, IdentityError> {
    let path = data_dir.join(ID_FILE);
    if let Some(line) = read_line(&path)? {
        return line.parse().map(Some).map_err(|_| IdentityError::Invalid { path });
    }
    Ok(crate::upgrade::id_from_jobs(data_dir)?)
}

fn read_line(path: &Path) -> Result<Option<String>, IdentityError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(IdentityError::Read { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(number: u8, fingerprint: &str) -> Machine {
        Machine { address: Ipv4Addr::new(192, 0, 2, number), fingerprint: fingerprint.to_owned() }
    }

    #[test]
    fn a_copy_on_another_machine_with_another_address_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        machine(1, "a/1").check(dir.path()).unwrap();
        machine(1, "a/1").store(dir.path(), &"web1".parse().unwrap()).unwrap();
        machine(2, "a/1").check(dir.path()).unwrap();
        machine(1, "b/2").check(dir.path()).unwrap();
        let refused = machine(2, "a/2").check(dir.path()).unwrap_err();
        let IdentityError::Copied { path, address } = refused else { panic!("{refused}") };
        assert_eq!(address, "192.0.2.1");

        fs::remove_file(path).unwrap();
        machine(2, "a/2").check(dir.path()).unwrap();
        assert_eq!(stored_id(dir.path()).unwrap().unwrap().as_str(), "web1");
    }
}
