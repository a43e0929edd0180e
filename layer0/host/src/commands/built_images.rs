//! Imports built system images from a directory with one `.json` file per image, which lists the
//! image name and its squashfs layers, lowest first. Images whose files did not change are skipped, because
//! hashing their layers takes longer than the rest of a repeated `script/up`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use host_image::{Image, Images, Layer, LayerStore, import};
use kit_terminal::stdout;
use serde::{Deserialize, Serialize};

/// Layers imported concurrently, so that one is read while another is hashed.
const CONCURRENT_IMPORTS: usize = 2;

/// Who writes the layer files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// dpkg, which never changes a file in place. The store links to the files instead of copying them.
    Packages,
    /// A program that may rewrite the files, so the store copies them.
    Other,
}

/// The description of one image.
#[derive(Debug, Deserialize)]
struct Built {
    name: String,
    /// Relative to the description's directory, or absolute.
    layers: Vec<PathBuf>,
}

/// The files an image was imported from, and the resulting manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Imported {
    files: Vec<SourceFile>,
    /// The layer that each file became.
    #[serde(default)]
    layer_ids: Vec<String>,
    manifest: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SourceFile {
    path: PathBuf,
    size: u64,
    modified: (i64, i64),
    inode: u64,
}

/// Imports new and changed images. Layers in a directory `flynn-NAME` belong to that package, which may be missing.
pub async fn import_all(
    dir: &Path,
    record: &Path,
    store: &LayerStore,
    images: &Images,
    url: &str,
    origin: Origin,
) -> anyhow::Result<()> {
    let mut known = read_record(record);
    let mut copied = BTreeMap::new();
    for mut built in list(dir)? {
        let Some(mut all) = replace_missing_layers(&mut built, images)? else { continue };
        let files = built.layers.iter().map(|path| SourceFile::stat(path, origin));
        let files = files.collect::<anyhow::Result<Vec<_>>>()?;
        if is_imported(known.get(&built.name), &files, store, images, &built.name)? {
            continue;
        }
        let imported = layers(store, built.layers, origin, &mut copied).await?;
        let layer_ids = Vec::from_iter(imported.iter().map(|layer| layer.id.clone()));
        if origin == Origin::Packages {
            refuse_damaged(&known, &files, &layer_ids)?;
        }
        all.retain(|below| imported.iter().all(|layer| layer.id != below.id));
        all.extend(imported);
        let image = Image::of_layers(&built.name, &all, url);
        let manifest = image.manifest_id().unwrap_or_default();
        stdout(&format!("imported {} {manifest}\n", built.name));
        keep_replaced(images, &image)?;
        images.put(image)?;
        known.insert(built.name, Imported { files, layer_ids, manifest });
        write_record(record, &known)?;
    }
    Ok(())
}

/// A linked layer that was damaged in the store is damaged in its package too. It would get a new digest, and so reach
/// the other hosts as a valid layer.
fn refuse_damaged(
    known: &BTreeMap<String, Imported>,
    files: &[SourceFile],
    layer_ids: &[String],
) -> anyhow::Result<()> {
    let earlier = known.values().flat_map(|image| image.files.iter().zip(&image.layer_ids));
    for (file, id) in earlier {
        anyhow::ensure!(
            files.iter().zip(layer_ids).all(|new| new.0 != file || new.1 == id),
            "the layer {} is damaged: reinstall the package that `dpkg --verify` reports",
            file.path.display()
        );
    }
    Ok(())
}

/// The package of a layer that is not in the package `flynn`.
fn package_of(layer: &Path) -> Option<&str> {
    layer.parent()?.file_name()?.to_str().filter(|name| name.starts_with("flynn-"))
}

/// If a package is missing or outdated, leaves only Flynn's programs in `built`, and returns the layers to put below them:
/// the previous image without its top layer, which has only programs. `None` if the image cannot be imported.
fn replace_missing_layers(
    built: &mut Built,
    images: &Images,
) -> anyhow::Result<Option<Vec<Layer>>> {
    let missing = built.layers.iter().filter(|path| !path.exists());
    let Some(package) = missing.filter_map(|path| package_of(path)).min().map(str::to_owned) else {
        return Ok(Some(Vec::new()));
    };
    let needs_lower_layers = built.layers.first().and_then(|path| package_of(path)).is_some();
    built.layers.retain(|path| package_of(path).is_none());
    if !needs_lower_layers {
        return Ok(Some(Vec::new()));
    }
    let Some(previous) = images.get(&built.name)? else { return Ok(None) };
    stdout(&format!(
        "warning: the image {} keeps its previous layers, because this version of {package} is not installed: run \
         `flynn-host update`, offline with --file\n",
        built.name
    ));
    let mut layers = previous.layers()?;
    layers.pop();
    Ok((!built.layers.is_empty()).then_some(layers))
}

/// Keeps the replaced image under another name, which protects its layers from garbage collection; only hosts store
/// them. App releases need their run image indefinitely, and the other images are in use until the update completes.
fn keep_replaced(images: &Images, new: &Image) -> anyhow::Result<()> {
    let old = images.get(&new.name)?.filter(|old| old.manifest_id() != new.manifest_id());
    let Some(old) = old else { return Ok(()) };
    let name = match old.name.as_str() {
        "stack-run" => format!("stack-run-{:.12}", old.manifest_id().unwrap_or_default()),
        name => format!("{name}-previous"),
    };
    Ok(images.put(Image { name, ..old })?)
}

/// Whether the same files were imported, and the resulting layers still exist.
fn is_imported(
    known: Option<&Imported>,
    files: &[SourceFile],
    store: &LayerStore,
    images: &Images,
    name: &str,
) -> anyhow::Result<bool> {
    let (Some(known), Some(image)) = (known, images.get(name)?) else { return Ok(false) };
    let exists = |layer: &Layer| layer.key().is_ok_and(|key| store.has(&key));
    Ok(known.files == files
        && image.manifest_id().as_ref() == Some(&known.manifest)
        && image.layers()?.iter().all(exists))
}

/// Images share layers: files that are in `copied` are not read again.
async fn layers(
    store: &LayerStore,
    paths: Vec<PathBuf>,
    origin: Origin,
    copied: &mut BTreeMap<PathBuf, Layer>,
) -> anyhow::Result<Vec<Layer>> {
    let import_file = match origin {
        Origin::Packages => import::immutable_file,
        Origin::Other => import::file,
    };
    let imports = paths.clone().into_iter().map(|path| {
        let (store, known) = (store.clone(), copied.get(&path).cloned());
        async move {
            let import = move || known.map_or_else(|| import_file(&store, &path), Ok);
            Ok::<_, anyhow::Error>(tokio::task::spawn_blocking(import).await??)
        }
    });
    let layers: Vec<_> = stream::iter(imports).buffered(CONCURRENT_IMPORTS).try_collect().await?;
    copied.extend(paths.into_iter().zip(layers.iter().cloned()));
    Ok(layers)
}

fn list(dir: &Path) -> anyhow::Result<Vec<Built>> {
    let mut all = Vec::new();
    let entries = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let text = fs::read(&path).with_context(|| path.display().to_string())?;
            let built: Result<Built, _> = serde_json::from_slice(&text);
            let mut built =
                built.with_context(|| format!("invalid image description {}", path.display()))?;
            built.layers.iter_mut().for_each(|layer| *layer = dir.join(&*layer));
            all.push(built);
        }
    }
    all.sort_by(|a: &Built, b: &Built| a.name.cmp(&b.name));
    Ok(all)
}

impl SourceFile {
    fn stat(path: &Path, origin: Origin) -> anyhow::Result<Self> {
        let metadata =
            fs::metadata(path).with_context(|| format!("cannot read layer {}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
            size: metadata.size(),
            modified: match origin {
                // The store records each use of a linked layer in this time.
                Origin::Packages => (0, 0),
                Origin::Other => (metadata.mtime(), metadata.mtime_nsec()),
            },
            inode: metadata.ino(),
        })
    }
}

/// A missing or damaged record only causes another import.
fn read_record(path: &Path) -> BTreeMap<String, Imported> {
    let text = fs::read(path).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

fn write_record(path: &Path, known: &BTreeMap<String, Imported>) -> anyhow::Result<()> {
    let text = serde_json::to_vec_pretty(known)?;
    kit_atomic_file::replace(path, &text, 0o644).context("cannot write the import record")
}

#[cfg(test)]
mod tests {
    use super::*;
    use host_image::Form;

    #[tokio::test]
    async fn an_image_is_imported_again_when_its_files_changed_or_are_gone() {
        let dir = tempfile::tempdir().unwrap();
        let (layer, built) = (dir.path().join("a.squashfs"), dir.path().join("built"));
        fs::write(&layer, "one").unwrap();
        fs::create_dir(&built).unwrap();
        let text =
            serde_json::json!({"name": "stack-run", "layers": ["../a.squashfs"]}).to_string();
        fs::write(built.join("a.json"), text).unwrap();
        let store = LayerStore::open(dir.path().join("layers"), Form::Squashfs).unwrap();
        let images = Images::open(dir.path().join("images.json"));
        let record = dir.path().join("imported.json");
        let import = || import_all(&built, &record, &store, &images, "http://host", Origin::Other);
        let file = || {
            let image = images.get("stack-run").unwrap().unwrap();
            store.file(&image.layers().unwrap()[0].key().unwrap())
        };
        import().await.unwrap();
        // An unchanged image is not imported again, so this text stays.
        fs::write(file(), "seen").unwrap();
        import().await.unwrap();
        assert_eq!(fs::read(file()).unwrap(), b"seen");
        fs::remove_file(file()).unwrap();
        import().await.unwrap();
        assert_eq!(fs::read(file()).unwrap(), b"one");
        let old = images.get("stack-run").unwrap().unwrap().manifest_id().unwrap();
        fs::write(&layer, "another").unwrap();
        import().await.unwrap();
        assert_eq!(fs::read(file()).unwrap(), b"another");
        assert!(images.by_manifest(&old).unwrap().is_some(), "releases need the replaced image");
    }

    /// A host with one image, whose layers contain their own paths.
    struct Host {
        dir: tempfile::TempDir,
        store: LayerStore,
        images: Images,
    }

    impl Host {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let store = LayerStore::open(dir.path().join("layers"), Form::Squashfs).unwrap();
            let images = Images::open(dir.path().join("images.json"));
            Self { dir, store, images }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.dir.path().join("built").join(name)
        }

        /// Describes the image, adds the `installed` layers and imports it. Returns the stored files.
        async fn import(&self, layers: &str, installed: &str) -> anyhow::Result<Vec<PathBuf>> {
            for name in installed.split_whitespace() {
                fs::create_dir_all(self.path(name).parent().unwrap())?;
                fs::write(self.path(name), name)?;
            }
            let layers = Vec::from_iter(layers.split(' '));
            let text = serde_json::json!({"name": "image", "layers": layers}).to_string();
            fs::write(self.path("image.json"), text)?;
            let Self { dir, store, images } = self;
            let record = dir.path().join("imported.json");
            import_all(&self.path(""), &record, store, images, "http://host", Origin::Packages)
                .await?;
            let layers = images.get("image")?.map(|image| image.layers().unwrap());
            Ok(layers.iter().flatten().map(|layer| store.file(&layer.key().unwrap())).collect())
        }

        /// Each step has the description's layers, those that it installs, and those of the imported image.
        async fn check(&self, steps: &[[&str; 3]]) {
            for [layers, installed, expected] in steps {
                let files = self.import(layers, installed).await.unwrap();
                let texts = files.iter().map(|file| fs::read_to_string(file).unwrap());
                assert_eq!(Vec::from_iter(texts).join(" "), *expected, "{layers}; {installed}");
            }
        }
    }

    #[tokio::test]
    async fn without_its_package_an_image_keeps_its_debian_layers() {
        let steps = [
            ["flynn-a/1 core1 top1", "core1 top1", ""],
            ["flynn-a/1 core1 top1", "flynn-a/1", "flynn-a/1 core1 top1"],
            ["flynn-a/2 core1 top2", "top2", "flynn-a/1 core1 top2"],
            ["flynn-a/2 core1 top2", "", "flynn-a/1 core1 top2"],
            ["flynn-a/2 core2 top3", "core2 top3", "flynn-a/1 core1 core2 top3"],
            ["flynn-a/2 core2 top3", "flynn-a/2", "flynn-a/2 core2 top3"],
        ];
        Host::new().check(&steps).await;
    }

    #[tokio::test]
    async fn a_missing_top_layer_is_left_out_unless_it_is_the_only_one() {
        let dashboard = [
            ["program flynn-a/1", "program", "program"],
            ["program flynn-a/1", "flynn-a/1", "program flynn-a/1"],
            ["program flynn-a/2", "", "program"],
        ];
        Host::new().check(&dashboard).await;
        let clients = [["flynn-a/1", "flynn-a/1", "flynn-a/1"], ["flynn-a/2", "", "flynn-a/1"]];
        Host::new().check(&clients).await;
    }

    #[tokio::test]
    async fn a_packaged_layer_is_stored_once_and_not_imported_after_damage() {
        let host = Host::new();
        let stored = host.import("layer", "layer").await.unwrap().remove(0);
        let inode = |path: &Path| fs::metadata(path).unwrap().ino();
        assert_eq!(inode(&stored), inode(&host.path("layer")));
        // The repair that `flynn-host doctor` suggests.
        fs::write(&stored, "LAYER").unwrap();
        fs::remove_file(&stored).unwrap();
        // An update changes the programs' layer, and keeps the Debian layer.
        for (layers, installed) in [("layer", ""), ("layer programs", "programs")] {
            let error = host.import(layers, installed).await.unwrap_err().to_string();
            assert!(error.contains("built/layer is damaged"), "{error}");
        }
        fs::remove_file(host.path("layer")).unwrap();
        assert_eq!(host.import("layer", "layer").await.unwrap(), [stored]);
    }

    #[test]
    fn every_replaced_run_image_is_kept_but_only_the_previous_of_other_images() {
        let dir = tempfile::tempdir().unwrap();
        let store = LayerStore::open(dir.path().join("layers"), Form::Squashfs).unwrap();
        let images = Images::open(dir.path().join("images.json"));
        let mut ids = Vec::new();
        for content in ["one", "two", "three", "three"] {
            let file = dir.path().join(format!("{}.squashfs", ids.len()));
            fs::write(&file, content).unwrap();
            let layers = [import::file(&store, &file).unwrap()];
            for name in ["stack-run", "core"] {
                let image = Image::of_layers(name, &layers, "http://host");
                ids.push(image.manifest_id().unwrap());
                keep_replaced(&images, &image).unwrap();
                images.put(image).unwrap();
            }
        }
        let id = |name: &str| images.get(name).unwrap().unwrap().manifest_id().unwrap();
        for old in [&ids[0], &ids[2]] {
            assert_eq!(&id(&format!("stack-run-{old:.12}")), old);
        }
        assert_eq!(id("core-previous"), ids[3]);
        assert_eq!(images.all().unwrap().len(), 5);
    }
}
