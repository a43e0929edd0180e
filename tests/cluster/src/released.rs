//! The platform of a data directory that an earlier release left, started with the present programs.

use std::path::Path;
use std::sync::Arc;

use harness::hosts::Hosts;

use crate::node::{Node, in_network, propagate_failure};
use crate::platform::Platform;

/// The id of the host in the archives.
const HOST: &str = "released";

/// Runs `test` as soon as the daemon responds. `tests/data/97236ce/README.md` describes the archive.
pub fn on_released_platform<F, T>(archive: &Path, test: F)
where
    F: FnOnce(Platform) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    let host =
        Hosts::in_sandbox().and_then(|hosts| hosts.add_at_fixed_address(HOST)).expect("a host");
    let run = || {
        in_network(HOST, async {
            let mut node = Node::on(Arc::new(host))?;
            node.import_platform()?;
            let images = node.data_dir().join("images.json");
            let current_images = std::fs::read(&images)?;
            let mut tar = node.host.command("tar");
            node.success(
                tar.args(["--numeric-owner", "-xpf"]).arg(archive).arg("-C").arg(&node.host.dir),
            )?;
            node.start_daemon().await?;
            // Completes the import, for which the jobs wait. With a package, the daemon imports the images itself.
            std::fs::write(&images, current_images)?;
            let bootstrap_output = std::fs::read_to_string(node.data_dir().join("bootstrap.out"))?;
            let home = node.host.dir.join("home");
            test(Platform { node, bootstrap_output, home }).await
        })
    };
    propagate_failure(std::thread::scope(|scope| scope.spawn(run).join()));
}
