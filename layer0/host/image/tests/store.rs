//! The store with real squashfs files: import, fetch from a peer, mount, unpack, collect. Needs root.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use host_image::{Damage, Fetcher, Form, Image, Images, Layer, LayerMounts, LayerStore, import};
use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};

fn tree(dir: &Path) {
    fs::create_dir_all(dir.join("etc")).unwrap();
    fs::write(dir.join("etc/name"), "hello\n").unwrap();
    std::os::unix::fs::symlink("etc/name", dir.join("link")).unwrap();
}

fn loops_of(dir: &Path) -> usize {
    let prefix = dir.to_str().unwrap().to_owned();
    let devices = fs::read_dir("/sys/block").unwrap().flatten();
    let files =
        devices.filter_map(|dev| fs::read_to_string(dev.path().join("loop/backing_file")).ok());
    files.filter(|file| file.starts_with(&prefix)).count()
}

/// Waits until there are `wanted` loop devices, and returns their number after a timeout. Another
/// process such as udev may keep a device open for a moment.
fn loops_settled(dir: &Path, wanted: usize) -> usize {
    let started = Instant::now();
    while loops_of(dir) != wanted && started.elapsed() < Duration::from_secs(60) {
        std::thread::sleep(Duration::from_millis(20));
    }
    loops_of(dir)
}

async fn imported(dir: &Path, form: Form) -> (LayerStore, Layer) {
    let source = dir.join("source");
    tree(&source);
    let store = LayerStore::open(dir.join("store"), form).unwrap();
    let layer = import::path(&store, &source).await.unwrap();
    (store, layer)
}

#[tokio::test]
async fn the_same_files_are_the_same_layer() {
    let dir = tempfile::tempdir().unwrap();
    let (store, first) = imported(dir.path(), Form::Squashfs).await;
    let other = dir.path().join("other");
    tree(&other);
    let second = import::directory(&store, &other).await.unwrap();
    assert_eq!(first, second);
    assert_eq!(store.list().unwrap().len(), 1);
    let copy = dir.path().join("copy.squashfs");
    fs::copy(store.file(&first.key().unwrap()), &copy).unwrap();
    assert_eq!(import::path(&store, &copy).await.unwrap(), first);
    assert!(import::path(&store, Path::new("/etc/hostname")).await.is_err());
    assert_eq!(fs::read_dir(store.dir().join("parts")).unwrap().count(), 0, "no parts are left");
}

#[tokio::test]
async fn a_layer_is_mounted_once_and_unmounted_with_its_loop_device() {
    let dir = tempfile::tempdir().unwrap();
    let (store, layer) = imported(dir.path(), Form::Squashfs).await;
    let key = layer.key().unwrap();
    let mounts = LayerMounts::new(store.clone()).keeping(0);
    let first = mounts.acquire(&key).unwrap();
    let second = mounts.acquire(&key).unwrap();
    assert_eq!(first.path(), second.path());
    assert_eq!(fs::read_to_string(second.path().join("link")).unwrap(), "hello\n");
    assert_eq!(loops_of(dir.path()), 1);
    drop(first);
    assert!(second.path().join("link").exists(), "it still has a user");
    // A daemon that was killed leaves the mount, and the next one uses it.
    let next = LayerMounts::new(store.clone()).keeping(0);
    std::mem::forget(second);
    let found = next.acquire(&key).unwrap();
    assert_eq!(loops_of(dir.path()), 1);
    drop(found);
    assert_eq!((loops_settled(dir.path(), 0), next.sweep().unwrap()), (0, 0));
}

#[tokio::test]
async fn recently_used_layers_stay_mounted_until_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let (store, first) = imported(dir.path(), Form::Squashfs).await;
    let other = dir.path().join("other");
    fs::create_dir_all(other.join("var")).unwrap();
    let second = import::directory(&store, &other).await.unwrap().key().unwrap();
    let first = first.key().unwrap();
    let mounts = LayerMounts::new(store.clone()).keeping(1);
    drop(mounts.acquire(&first).unwrap());
    assert_eq!((loops_of(dir.path()), mounts.in_use().len()), (1, 0), "mounted without a user");
    let again = mounts.acquire(&first).unwrap();
    mounts.unmount_idle(&first);
    assert!(again.path().join("link").exists(), "a layer in use stays mounted");
    drop(again);
    drop(mounts.acquire(&second).unwrap());
    assert!(!store.mount_point(&first).exists(), "there is room for one");
    assert_eq!((loops_settled(dir.path(), 1), mounts.sweep().unwrap()), (1, 0));
    mounts.unmount_idle(&second);
    assert_eq!(loops_settled(dir.path(), 0), 0);
}

#[tokio::test]
async fn unused_layers_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (store, layer) = imported(dir.path(), Form::Squashfs).await;
    std::mem::forget(LayerMounts::new(store.clone()).acquire(&layer.key().unwrap()).unwrap());
    assert_eq!(LayerMounts::new(store).sweep().unwrap(), 1);
    assert_eq!(loops_settled(dir.path(), 0), 0);
}

#[tokio::test]
async fn a_layer_can_be_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (store, layer) = imported(dir.path(), Form::Directory).await;
    let key = layer.key().unwrap();
    let mounts = LayerMounts::new(store.clone());
    let mounted = mounts.acquire(&key).unwrap();
    assert_eq!(fs::read_to_string(mounted.path().join("etc/name")).unwrap(), "hello\n");
    drop(mounted);
    store.remove(&key).unwrap();
    assert!(!store.mount_point(&key).exists() && !store.has(&key));
}

/// A power failure left such a directory behind when layers were not synced.
#[tokio::test]
async fn an_unsynced_directory_with_empty_files_is_unpacked_again() {
    let dir = tempfile::tempdir().unwrap();
    let (store, layer) = imported(dir.path(), Form::Directory).await;
    let (key, mounts) = (layer.key().unwrap(), LayerMounts::new(store.clone()));
    tree(&store.mount_point(&key));
    let name = store.mount_point(&key).join("etc/name");
    fs::write(&name, "").unwrap();
    let running = mounts.adopt(&key).unwrap();
    drop(mounts.acquire(&key).unwrap());
    assert_eq!(fs::read_to_string(&name).unwrap(), "", "a layer in use is not replaced");
    let damage = store.check(&key).unwrap();
    assert!(
        matches!(&damage, Some(Damage::Unpacked(text)) if text.contains("/etc/name")),
        "{damage:?}"
    );
    drop(running);
    drop(mounts.acquire(&key).unwrap());
    assert_eq!(fs::read_to_string(&name).unwrap(), "hello\n");
    assert_eq!(store.check(&key).unwrap(), None);

    let interrupted = store.dir().join("unpack-interrupted");
    tree(&interrupted);
    mounts.sweep().unwrap();
    assert!(!interrupted.exists() && name.exists());
}

/// The copy of a mounted file system's image has what was on its disk at that moment.
#[tokio::test]
async fn an_unpacked_layer_survives_a_power_failure() {
    let dir = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| {
        let mut command = std::process::Command::new(words[0]);
        assert!(
            command.args(&words[1..]).current_dir(&dir).status().unwrap().success(),
            "{words:?}"
        );
    };
    run(&["mkdir", "before", "after"]);
    run(&["mkfs.ext4", "-q", "disk", "16M"]);
    run(&["mount", "-o", "loop", "disk", "before"]);
    let (store, layer) = imported(&dir.path().join("before"), Form::Directory).await;
    let key = layer.key().unwrap();
    drop(LayerMounts::new(store.clone()).acquire(&key).unwrap());
    // This commits the journal with the rename, but writes no file contents.
    fs::File::open(store.mount_point(&key)).unwrap().sync_all().unwrap();
    run(&["cp", "disk", "copy"]);
    run(&["mount", "-o", "loop", "copy", "after"]);
    let name = dir.path().join(format!("after/store/dirs/{key}/etc/name"));
    let text = fs::read_to_string(name);
    run(&["umount", "before", "after"]);
    assert_eq!(text.unwrap(), "hello\n");
}

#[tokio::test]
async fn a_check_tells_a_corrupt_layer_from_a_changed_file() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("source")).unwrap();
    fs::write(dir.path().join("source/big"), "compressible ".repeat(50_000)).unwrap();
    let (store, layer) = imported(dir.path(), Form::Squashfs).await;
    let key = layer.key().unwrap();
    assert_eq!(store.check(&key).unwrap(), None);
    let mut bytes = fs::read(store.file(&key)).unwrap();
    bytes[110..140].fill(0xff);
    fs::write(store.file(&key), bytes).unwrap();
    assert_eq!(store.check(&key).unwrap(), Some(Damage::Digest));
    let corrupt = import::file(&store, &store.file(&key)).unwrap().key().unwrap();
    let damage = store.check(&corrupt).unwrap();
    assert!(
        matches!(&damage, Some(Damage::Unreadable(text)) if text.contains("big")),
        "{damage:?}"
    );
}

#[tokio::test]
async fn a_tar_file_becomes_a_layer() {
    let dir = tempfile::tempdir().unwrap();
    tree(&dir.path().join("source"));
    let file = dir.path().join("files.tar");
    let mut command = std::process::Command::new("tar");
    command.arg("-cf").arg(&file).arg("-C").arg(dir.path().join("source")).arg(".");
    assert!(command.status().unwrap().success());
    let store = LayerStore::open(dir.path().join("store"), Form::Squashfs).unwrap();
    let layer = import::path(&store, &file).await.unwrap();
    let mounted = LayerMounts::new(store).acquire(&layer.key().unwrap()).unwrap();
    assert_eq!(fs::read_to_string(mounted.path().join("link")).unwrap(), "hello\n");
}

/// Container images have such directories, and files with attributes that cannot be unpacked.
#[tokio::test]
async fn an_unpacked_layer_keeps_its_opaque_directories() {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("source");
    tree(&source);
    for name in ["trusted.overlay.opaque", "user.overlay.opaque"] {
        lsetxattr(source.join("etc"), name, b"y", XattrFlags::empty()).unwrap();
    }
    let store = LayerStore::open(dir.path().join("store"), Form::Directory).unwrap();
    let layer = import::path(&store, &source).await.unwrap();
    let mounted = LayerMounts::new(store).acquire(&layer.key().unwrap()).unwrap();
    let mut value = [0; 1];
    let found = lgetxattr(mounted.path().join("etc"), "trusted.overlay.opaque", &mut value);
    assert_eq!((found, value), (Ok(1), *b"y"));
}

#[tokio::test]
async fn a_missing_layer_is_downloaded_and_verified() {
    let dir = tempfile::tempdir().unwrap();
    let (store, layer) = imported(dir.path(), Form::Squashfs).await;
    let key = layer.key().unwrap();
    let url = format!("file://{}", store.file(&key).display());
    let other = LayerStore::open(dir.path().join("other"), Form::Squashfs).unwrap();
    let fetcher = Fetcher::new(other.clone(), None);

    let nowhere = fetcher.ensure(&layer, &[]).await.unwrap_err();
    assert!(nowhere.to_string().contains("cannot download layer"), "{nowhere}");
    let wrong = Layer {
        hashes: BTreeMap::from([("sha512_256".to_owned(), "0".repeat(64))]),
        url: url.clone(),
        ..layer.clone()
    };
    let refused = fetcher.ensure(&wrong, &[]).await.unwrap_err();
    assert!(refused.to_string().contains("expected sha512_256"), "{refused}");
    assert!(!other.has(&wrong.key().unwrap()));
    let right = Layer { url, ..layer };
    let (first, second) = tokio::join!(fetcher.ensure(&right, &[]), fetcher.ensure(&right, &[]));
    assert_eq!(first.unwrap(), second.unwrap());
    assert!(other.has(&key));
}

#[tokio::test]
async fn images_have_names_and_urls_of_their_layers() {
    let dir = tempfile::tempdir().unwrap();
    let (_, layer) = imported(dir.path(), Form::Squashfs).await;
    let images = Images::open(dir.path().join("images.json"));
    assert_eq!(images.get("core").unwrap(), None);
    let image = Image::of_layers("core", std::slice::from_ref(&layer), "http://192.0.2.1:1113/");
    images.put(image.clone()).unwrap();
    let found = images.get("core").unwrap().unwrap();
    assert_eq!(found, image);
    let url = format!("http://192.0.2.1:1113/host/layers/{}", layer.id);
    assert_eq!(found.layers().unwrap(), [Layer { url, ..layer }]);
    let id = found.manifest_id().unwrap();
    assert_eq!(images.by_manifest(&id).unwrap(), Some(image));
    let moved = found.served_by("http://192.0.2.2:1113");
    assert_eq!(moved.artifact["uri"], format!("http://192.0.2.2:1113/host/images/{id}"));
}
