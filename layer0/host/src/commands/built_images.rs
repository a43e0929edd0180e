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
use kit_artifact::Architecture;
use kit_terminal::stdout;
use serde::{Deserialize, Serialize};

/// Layers imported concurrently, so that one is read while another is hashed.
const CONCURRENT_IMPORTS: usize = 2;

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
    manifest: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SourceFile {
    path: PathBuf,
    size: u64,
    modified: (i64, i64),
    inode: u64,
}

/// Imports new and changed images. The lower layers of `build_images` are in a package that may be missing.
pub async fn import_all(
    dir: &Path,
    record: &Path,
    store: &LayerStore,
    images: &Images,
    url: &str,
    build_images: &[&str],
) -> anyhow::Result<()> {
    let (mut known, mut copied) = (read_record(record), BTreeMap::new());
    for mut built in list(dir)? {
        let mut below = Vec::new();
        let is_incomplete = !built.layers.iter().all(|path| path.exists());
        if is_incomplete && build_images.contains(&built.name.as_str()) {
            let Some(debian) = previous_debian_layers(images, &built.name)? else { continue };
            below = debian;
            built.layers.drain(..built.layers.len() - 1);
        }
        let files = built.layers.iter().map(|path| SourceFile::stat(path));
        let files = files.collect::<anyhow::Result<Vec<_>>>()?;
        if is_imported(known.get(&built.name), &files, store, images, &built.name)? {
            continue;
        }
        let all = [below, layers(store, built.layers, &mut copied).await?].concat();
        let image = Image::of_layers(&built.name, &all, url);
        let manifest = image.manifest_id().unwrap_or_default();
        stdout(&format!("imported {} {manifest}\n", built.name));
        keep_replaced(images, &image)?;
        images.put(image)?;
        known.insert(built.name, Imported { files, manifest });
        write_record(record, &known)?;
    }
    Ok(())
}

/// The layers of a build image below its top layer, which has the builder. Without this version of `flynn-build`, the
/// new builder runs on them, so that most builds keep working after an update.
fn previous_debian_layers(images: &Images, name: &str) -> anyhow::Result<Option<Vec<Layer>>> {
    const CAUSE: &str = "this version of flynn-build is not installed";
    let Some(previous) = images.get(name)? else {
        stdout(&format!("skipped {name}: {CAUSE}\n"));
        return Ok(None);
    };
    stdout(&format!(
        "warning: {name} keeps its previous compilers and tools, because {CAUSE}: run \
         `flynn-host update --file {}`\n",
        Architecture::NATIVE.package_file("flynn-build", "VERSION")
    ));
    let mut layers = previous.layers()?;
    layers.pop();
    Ok(Some(layers))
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
    copied: &mut BTreeMap<PathBuf, Layer>,
) -> anyhow::Result<Vec<Layer>> {
    let imports = paths.clone().into_iter().map(|path| {
        let (store, known) = (store.clone(), copied.get(&path).cloned());
        async move {
            let import = move || known.map_or_else(|| import::file(&store, &path), Ok);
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
    fn stat(path: &Path) -> anyhow::Result<Self> {
        let metadata =
            fs::metadata(path).with_context(|| format!("cannot read layer {}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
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
        let import =
            || import_all(&built, &record, &store, &images, "http://host", &["stack-build"]);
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

    #[tokio::test]
    async fn without_its_package_a_build_image_keeps_its_debian_layers() {
        let dir = tempfile::tempdir().unwrap();
        let built = dir.path().join("built");
        fs::create_dir(&built).unwrap();
        let store = LayerStore::open(dir.path().join("layers"), Form::Squashfs).unwrap();
        let images = Images::open(dir.path().join("images.json"));
        let record = dir.path().join("imported.json");
        // The layers of the description, those that are installed, and those of the imported image.
        for (layers, installed, expected) in [
            (["tools1", "builder1"], "builder1", ""),
            (["tools1", "builder1"], "tools1", "tools1 builder1"),
            (["tools2", "builder2"], "builder2", "tools1 builder2"),
            (["tools2", "builder2"], "unused", "tools1 builder2"),
            (["tools2", "builder2"], "tools2", "tools2 builder2"),
        ] {
            let text = serde_json::json!({"name": "stack-build", "layers": layers}).to_string();
            fs::write(built.join("a.json"), text).unwrap();
            fs::write(built.join(installed), installed).unwrap();
            import_all(&built, &record, &store, &images, "http://host", &["stack-build"])
                .await
                .unwrap();
            let layers = images.get("stack-build").unwrap().map(|image| image.layers().unwrap());
            let read = |layer: &Layer| fs::read_to_string(store.file(&layer.key().unwrap()));
            let texts: Vec<_> = layers.iter().flatten().map(|it| read(it).unwrap()).collect();
            assert_eq!(texts.join(" "), expected);
        }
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
