//! The root file system of the arm64 guest. Its packages are only unpacked, so creating it needs no emulation.
//!
//! It therefore has no initrd and no systemd. It boots from NVMe, whose driver is built into Debian's cloud kernel.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context as _;

use crate::command;

pub(super) const PACKAGES: &str = "linux-image-cloud-arm64,tiny-initramfs,base-files,dash,coreutils,\
                                   iproute2,kmod,mount,util-linux,squashfs-tools,erofs-utils";
pub(super) const INIT: &str = "#!/bin/sh
export PATH=/usr/sbin:/usr/bin TMPDIR=/var/tmp FLYNN_GUEST=1 RUST_BACKTRACE=0
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t devtmpfs devtmpfs /dev
mkdir /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
ln -s /proc/self/fd /dev/fd
echo +cpu +io +memory +pids >/sys/fs/cgroup/cgroup.subtree_control
ip link set lo up
modprobe -a loop overlay virtio_pci virtio_blk
mount -o ro /dev/vda /payload
sh /payload/run </dev/null 2>&1 | cat
echo o >/proc/sysrq-trigger
sleep 60
";
/// Debian 12 expects these links, but no package contains them.
const MERGE_USR: &str =
    r#"--setup-hook=cd "$1" && for d in bin sbin lib; do mkdir -p usr/$d && ln -s usr/$d $d; done"#;

pub(super) fn make_root(root: &Path) -> anyhow::Result<()> {
    command::run(&[
        "mmdebstrap",
        "--variant=extract",
        "--architectures=arm64",
        "--mode=root",
        "--quiet",
        "--format=directory",
        &format!("--include={PACKAGES}"),
        MERGE_USR,
        "bookworm",
        &root.to_string_lossy(),
        &crate::mirrors::Mirrors::of_this_machine().main,
    ])?;
    let modules = std::fs::read_dir(root.join("usr/lib/modules"))?.next();
    let version = modules.context("the guest has no kernel modules")??.file_name();
    command::run(&["depmod", "-b", &root.to_string_lossy(), &version.to_string_lossy()])?;
    std::fs::create_dir_all(root.join("payload"))?;
    std::fs::write(root.join("init"), INIT)?;
    Ok(std::fs::set_permissions(root.join("init"), std::fs::Permissions::from_mode(0o755))?)
}
