//! Power cuts of test hosts.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

use crate::faults::Link;
use crate::hosts::{Host, configure_address, eventually, link_of, outside};
use crate::{command, sweep};

/// From linux/ext4.h. The request is declared as a read, but the kernel reads the argument.
const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
/// Writes neither the journal nor dirty pages.
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
/// How long the kernel may take to release a disk and the loop devices of the images on it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// The priorities of the routing rules with which a kernel starts.
const DEFAULT_RULES: [u32; 3] = [0, 32766, 32767];

/// A line of `ip -json rule`.
#[derive(serde::Deserialize)]
struct Rule {
    priority: u32,
    #[serde(default)]
    table: String,
}

impl Host {
    /// Cuts the power: the host loses everything that was not synced, its mounts and its network configuration, and no
    /// peer is told that a connection has closed. The host is unreachable until [`power_on`](Self::power_on), but its
    /// disk can be inspected. Fails, and changes nothing, unless the host has [its own disk](Self::bound_disk).
    ///
    /// The order matters. The link goes down first, because the kernel closes the connections of killed processes. The
    /// disk stops before the processes do, because the unmounts that follow their exit would sync it.
    pub fn power_cut(&self) -> anyhow::Result<()> {
        let disk = self.open_disk()?;
        outside(&["link", "set", &link_of(&self.id), "down"])?;
        // SAFETY: the request reads one u32 and keeps no pointer to it.
        unsafe { ioctl(&disk, Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH)) }
            .context("cannot shut down the host's file system")?;
        drop(disk);
        self.kill_processes()?;
        self.reset_network()?;
        self.unmount_disk()?;
        self.mount_disk()
    }

    /// Brings the host's link up after a power cut. It starts no process.
    pub fn power_on(&self) -> anyhow::Result<()> {
        outside(&["link", "set", &link_of(&self.id), "up"]).map(drop)
    }

    /// Opens the data directory, if it is on the file system that the harness created in this host's image.
    pub(crate) fn open_disk(&self) -> anyhow::Result<File> {
        let is_own = |directory: &File| {
            let device = directory.metadata().ok()?.dev();
            let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
            let file = format!("/sys/dev/block/{major}:{minor}/loop/backing_file");
            let file = PathBuf::from(std::fs::read_to_string(file).ok()?.trim());
            Some(file == self.disk_image().canonicalize().ok()?)
        };
        let directory = File::open(self.path_from_outside(&self.data_dir())).ok();
        directory.filter(|directory| is_own(directory) == Some(true)).with_context(|| {
            format!("host {} has no disk of its own: call bound_disk before it starts", self.id)
        })
    }

    pub(crate) fn disk_image(&self) -> PathBuf {
        self.dir.join("disk.img")
    }

    pub(crate) fn mount_disk(&self) -> anyhow::Result<()> {
        let (image, data) = (self.disk_image(), self.data_dir());
        self.run(&["mount", "-o", "loop", &image.to_string_lossy(), &data.to_string_lossy()])
    }

    /// Unmounts the disk and everything on it. While its loop device exists, a new mount would get the old file system
    /// with its page cache.
    pub(crate) fn unmount_disk(&self) -> anyhow::Result<()> {
        self.run(&["umount", "--lazy", &self.data_dir().to_string_lossy()])?;
        let image = self.disk_image().canonicalize()?;
        let is_released = || sweep::loops_below(&image).ok().filter(Vec::is_empty);
        let released = eventually(RELEASE_TIMEOUT, is_released);
        released.map(drop).with_context(|| format!("{} is still in use", image.display()))
    }

    /// Removes what a kernel forgets. The network namespace stays, because threads of the test are in it.
    fn reset_network(&self) -> anyhow::Result<()> {
        let inside = |argv: &[&str]| {
            let namespace = format!("--net=/run/netns/{}", self.id);
            command::output(&[&["nsenter", &namespace], argv].concat())
        };
        // The sockets of killed processes would send their FIN when the link is up again.
        inside(&["ss", "--tcp", "--numeric", "--kill"])?;
        // Deleting the bridge and the tunnel also disconnects the namespaces of jobs.
        for kind in ["bridge", "vxlan", "wireguard"] {
            let listed = inside(&["ip", "-json", "link", "show", "type", kind])?;
            let links: Vec<Link> = serde_json::from_str(&listed)?;
            for link in links.iter().filter(|link| !link.ifname.is_empty()) {
                inside(&["ip", "link", "del", &link.ifname])?;
            }
        }
        let rules: Vec<Rule> = serde_json::from_str(&inside(&["ip", "-json", "rule"])?)?;
        for rule in rules.iter().filter(|rule| !DEFAULT_RULES.contains(&rule.priority)) {
            inside(&["ip", "rule", "del", "priority", &rule.priority.to_string()])?;
            if rule.table.parse::<u32>().is_ok() {
                // This fails if the table never had a route.
                drop(inside(&["ip", "route", "flush", "table", &rule.table]));
            }
        }
        inside(&["nft", "flush", "ruleset"])?;
        inside(&["ip", "route", "flush", "type", "unreachable"])?;
        // The other routes go with the addresses.
        inside(&["ip", "-4", "address", "flush", "dev", "eth0"])?;
        configure_address(&self.id, self.ip)
    }
}
