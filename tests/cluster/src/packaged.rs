//! Hosts that run an installed Debian package, and not the programs of this build.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use harness::hosts::{Host, Hosts};

use crate::cluster::{Cluster, printed};
use crate::node::{Node, PROGRAMS, binaries, in_network, propagate_failure};

/// It fits two versions of the images, the packages, and the volumes of old and new database servers.
const DISK: &str = "40G";

/// Installs a package on one host, which gets its own `/usr` and dpkg database, and no longer sees this machine's systemd.
pub fn install_package(host: &Host, package: &Path) -> anyhow::Result<()> {
    for (number, lower) in ["/usr", "/var/lib/dpkg", "/var/log"].iter().enumerate() {
        let [upper, work] = ["upper", "work"].map(|name| host.dir.join(format!("{name}{number}")));
        fs::create_dir(&upper).and_then(|()| fs::create_dir(&work))?;
        let (upper, work) = (upper.display(), work.display());
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
        host.run(&["mount", "-t", "overlay", "-o", &options, "overlay", lower])?;
    }
    if Path::new("/run/systemd").exists() {
        host.run(&["mount", "-t", "tmpfs", "tmpfs", "/run/systemd"])?;
    }
    printed(host.command("dpkg").arg("--install").arg(package)).map(drop)
}

/// Runs `test` on three hosts with `flynn.deb` and the images in `build`. For the rest of this process, [`binaries`] has
/// the programs that a host has installed at the time.
pub fn on_packaged_cluster(
    prefix: &str,
    build: &Path,
    test: impl AsyncFnOnce(Cluster) -> anyhow::Result<()> + Send,
) {
    let network = Hosts::in_sandbox().expect("a sandbox");
    let hosts = [1, 2, 3].map(|number| network.add(&format!("{prefix}{number}")).expect("a host"));
    let run = || {
        in_network(&hosts[0].id.clone(), async move {
            use_installed_programs(&hosts[0].dir)?;
            let (peers, mut nodes) = (hosts.each_ref().map(|host| host.ip), Vec::new());
            for host in hosts {
                host.bound_disk(DISK)?;
                install_package(&host, &build.join("flynn.deb"))?;
                host.init(&binaries()?, &peers)?;
                nodes.push(start(host)?);
            }
            nodes.iter().try_for_each(|node| import_images(node, build))?;
            test(Cluster::bootstrap_imported(prefix, network, nodes, &[]).await?).await
        })
    };
    propagate_failure(std::thread::scope(|scope| scope.spawn(run).join()));
}

fn use_installed_programs(dir: &Path) -> anyhow::Result<()> {
    fs::copy(binaries()?.join("test-apps"), dir.join("test-apps"))?;
    for name in ["flynn", "flynn-host"] {
        std::os::unix::fs::symlink(Path::new("/usr/bin").join(name), dir.join(name))?;
    }
    PROGRAMS.set(dir.to_owned()).ok().context("a process can have only one packaged cluster")
}

fn start(host: Host) -> anyhow::Result<Node> {
    start_packaged_daemon(&host)?;
    let log = host.path_from_outside(&host.data_dir().join("flynn-host.log"));
    std::os::unix::fs::symlink(log, host.log_path())?;
    Node::remote(Arc::new(host))
}

/// Starts the daemon as on a server without systemd, so that an update can restart it.
pub fn start_packaged_daemon(host: &Host) -> anyhow::Result<()> {
    let cgroup = format!("{}-{}", std::env::var(harness::sandbox::PREFIX_ENV)?, host.id);
    let mut start = host.flynn_host(Path::new("/usr/bin"), &["start", "--data-dir"]);
    start.arg(host.data_dir()).env("FLYNN_HOST_CONFIG", host.config_path());
    start.args(["--", "--id", &host.id, "--external-ip", &host.ip.to_string()]);
    printed(start.args(["--cgroup-prefix", &cgroup, "--data-dir"]).arg(host.data_dir())).map(drop)
}

fn import_images(node: &Node, build: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(build.join("images"))? {
        let image: harness::images::Built = serde_json::from_slice(&fs::read(entry?.path())?)?;
        let mut import = node.flynn_host(&["image", "--data-dir"])?;
        node.success(import.arg(node.data_dir()).args(["import", &image.name]).args(image.layers))?;
    }
    Ok(())
}
