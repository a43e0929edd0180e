//! Tests of `image::archive`.

use std::fs::File;
use std::path::Path;

use cli::internals::image_archive::{Archive, LAYOUT_INDEX, SAVED_IMAGES, normalize, parts};
use cli::internals::image_layout::blob_name;
use kit_oci::{Descriptor, Digest, Manifest, OCI_CONFIG, Platform};

#[test]
fn names_stay_within_the_archive() {
    let name = |text: &str| normalize(Path::new(text));
    assert_eq!(name("./a/../b/layer.tar").as_deref(), Some("b/layer.tar"));
    assert_eq!(name("../b"), None);
    assert_eq!(name("/etc/passwd"), None);
}

#[test]
fn entries_and_links_are_read_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("image.tar");
    let mut tar = tar::Builder::new(File::create(&path).unwrap());
    let mut header = tar::Header::new_gnu();
    header.set_size(5);
    header.set_mode(0o644);
    tar.append_data(&mut header, "a/layer.tar", &b"bytes"[..]).unwrap();
    let mut link = tar::Header::new_gnu();
    link.set_entry_type(tar::EntryType::Symlink);
    link.set_size(0);
    tar.append_link(&mut link, "b/layer.tar", "../a/layer.tar").unwrap();
    tar.into_inner().unwrap();
    let parts = parts(&path).unwrap();
    assert_eq!(parts["a/layer.tar"], parts["b/layer.tar"]);
    assert_eq!(parts["b/layer.tar"].read(100).unwrap(), b"bytes");
    assert_eq!(parts["a/layer.tar"].digest().unwrap(), Digest::sha256(b"bytes"));
    let error = Archive::open(&path).unwrap().into_image(&Platform::host()).unwrap_err();
    assert!(error.to_string().contains("contains no image"), "{error}");
}

#[test]
fn a_saved_image_is_selected_from_all_its_platforms() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
    let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
    let store = |media_type: &str, bytes: &[u8]| {
        let descriptor = Descriptor::from_bytes(media_type, bytes);
        write(&blob_name(&descriptor.digest), bytes);
        descriptor
    };
    let platforms = ["arm64", "amd64"]
        .map(|name| Platform { architecture: name.to_owned(), ..Platform::host() });
    let [(arm_config, arm), (_, amd)] = platforms.clone().map(|platform| {
        let config = store(OCI_CONFIG, &serde_json::to_vec(&platform).unwrap());
        let manifest = serde_json::to_vec(&Manifest::new(config.clone(), vec![])).unwrap();
        let stored = store(kit_oci::OCI_MANIFEST, &manifest);
        (config, Descriptor { platform: Some(platform), ..stored })
    });
    let index = kit_oci::Index::new(vec![arm, amd.clone()]);
    write(LAYOUT_INDEX, &serde_json::to_vec(&index).unwrap());
    let saved = serde_json::json!([{"Config": blob_name(&arm_config.digest), "Layers": []}]);
    write(SAVED_IMAGES, saved.to_string().as_bytes());
    let open = |platform: &Platform| Archive::open(dir.path()).unwrap().into_image(platform);
    for platform in &platforms {
        assert_eq!(&open(platform).unwrap().config.platform, platform);
    }

    std::fs::remove_file(dir.path().join(blob_name(&amd.digest))).unwrap();
    let error = open(&platforms[1]).unwrap_err().to_string();
    assert!(error.contains("has no image for linux/amd64"), "{error}");
    assert!(error.contains("docker pull --platform linux/amd64"), "{error}");
}

#[test]
fn a_saved_image_has_at_most_127_layers() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let open = |count: usize| {
        let (tars, layers) = (vec![Digest::sha256(b"layer"); count], vec!["layer.tar"; count]);
        let mut config = serde_json::to_value(Platform::host()).unwrap();
        config["rootfs"] = serde_json::json!({"type": "layers", "diff_ids": tars});
        write("config.json", &config.to_string());
        write("layer.tar", "layer");
        let saved = serde_json::json!([{"Config": "config.json", "Layers": layers}]);
        write(SAVED_IMAGES, &saved.to_string());
        Archive::open(dir.path()).unwrap().into_image(&Platform::host())
    };
    assert_eq!(open(127).unwrap().manifest.layers.len(), 127);
    let error = open(128).unwrap_err().to_string();
    assert!(error.contains("128 layers; at most 127"), "{error}");
}

#[test]
fn invalid_archives_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x");
    std::fs::write(&path, vec![b'x'; 2000]).unwrap();
    let error = Archive::open(&path).unwrap_err().to_string();
    assert!(error.contains("is not a valid image archive"), "{error}");
    assert!(Archive::open(&dir.path().join("none")).is_err());
}
