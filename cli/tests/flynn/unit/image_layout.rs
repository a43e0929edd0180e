//! Tests of `image::layout`.

use std::fs::File;
use std::io::Write as _;

use cli::internals::image_archive::Archive;
use cli::internals::image_layout::{LayerFile, write_archive};
use flate2::Compression as Level;
use flate2::write::GzEncoder;
use kit_oci::{Digest, ImageConfig};

#[test]
fn written_archive_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("layer");
    let mut packed = GzEncoder::new(File::create(&file).unwrap(), Level::fast());
    packed.write_all(b"layer").unwrap();
    packed.finish().unwrap();
    let layer = LayerFile::of_gzip(file).unwrap();
    assert_eq!(layer.diff_id, Digest::sha256(b"layer"));
    let mut config = ImageConfig { platform: kit_oci::Platform::host(), ..ImageConfig::default() };
    config.config.cmd = vec!["/serve".to_owned()];
    config.rootfs.diff_ids = vec![layer.diff_id.clone(); 2];
    let path = dir.path().join("image.tar");
    let layers = [layer.clone(), layer];
    write_archive(&mut File::create(&path).unwrap(), "shop", &config, &layers).unwrap();
    let image = Archive::open(&path).unwrap().into_image(&config.platform).unwrap();
    assert_eq!(image.config, config);
    assert_eq!(image.manifest.layers[0].digest, layers[0].descriptor.digest);
}
