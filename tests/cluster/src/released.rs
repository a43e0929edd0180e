//! The platform of a data directory that an earlier release left, started with the present programs.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use harness::hosts::Hosts;
use host_image::{Form, Image, Images, LayerStore};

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
            let mut tar = node.host.command("tar");
            node.success(
                tar.args(["--numeric-owner", "-xpf"]).arg(archive).arg("-C").arg(&node.host.dir),
            )?;
            substitute_layers(&node)?;
            node.start_daemon().await?;
            let bootstrap_output = std::fs::read_to_string(node.data_dir().join("bootstrap.out"))?;
            let home = node.host.dir.join("home");
            test(Platform { node, bootstrap_output, home }).await
        })
    };
    propagate_failure(std::thread::scope(|scope| scope.spawn(run).join()));
}

/// The archive has no system images: each of their layers gets the file of the present image.
fn substitute_layers(node: &Node) -> anyhow::Result<()> {
    let images = Images::open(node.data_dir().join("images.json"));
    let released = images.all()?;
    node.import_platform()?;
    let store = LayerStore::open(node.data_dir().join("layers"), Form::Squashfs)?;
    for image in released {
        let present =
            images.get(&image.name)?.with_context(|| format!("no image {}", image.name))?;
        for (old, new) in image.layers()?.iter().zip(present.layers()?) {
            if !store.has(&old.key()?) {
                std::fs::hard_link(store.file(&new.key()?), store.file(&old.key()?))?;
            }
        }
        // Layers without a name are removed when the machine's disk is nearly full.
        images.put(Image { name: format!("{}-previous", image.name), ..image })?;
    }
    Ok(())
}
