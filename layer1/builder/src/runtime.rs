//! Packs language runtimes as separate layers below the app's (docs/adr/0003-runtimes-are-layers.md). A buildpack
//! installs a runtime into `$FLYNN_RUNTIMES/NAME/VERSION`, where it will also run, and adds the line `NAME VERSION` to
//! `$FLYNN_RUNTIMES/used`, or to `$FLYNN_RUNTIMES/tools` if only builds need it.
//!
//! The next build job mounts these layers in its root file system, so they must contain nothing but a runtime. A slug
//! therefore names only layers that this module packed, now or in an earlier build. The record in the build cache is
//! not trusted for that: a recorded layer is reused only if gitreceive mounted it from the previous slug, or if packing
//! its runtime directory again gives the same digest.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use kit_artifact::{Layer, verify};
use kit_units::format_iec_size;
use serde::{Deserialize, Serialize};
use slug::SharedRuntime;

use crate::config::User;
use crate::context::{Build, blocking};
use crate::error::BuildError;
use crate::layout::Layout;
use crate::pack::{self, Packed, TimestampPolicy, Tree};

/// The file in the build cache that lists the previous build's runtimes. It is removed before build code starts and
/// written after all build code has exited, so build code cannot change it.
const RECORD: &str = ".flynn-runtimes.json";
/// The file in which buildpacks list the runtimes that the app needs, and its maximum number of lines.
const USED: &str = "used";
const MAX_USED: usize = 20;
/// The list of build-only tools such as compilers. They are kept for the next build but are not part of the slug.
const TOOLS: &str = "tools";
/// The directory of the build cache in which `buildpacks/lib/runtimes.sh` records the version chosen for each request.
const CHOICES: &str = "runtimes";
/// The maximum size of a restored layer.
const MAX_SIZE: u64 = 2 << 30;
/// Runtimes belong to root, so that apps cannot modify them.
const ROOT: User = User { uid: 0, gid: 0 };

/// A runtime and the layer that holds it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Runtime {
    name: String,
    version: String,
    architecture: String,
    layer: Layer,
}

/// The previous build's runtimes whose layers can be reused.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reusable(Vec<Runtime>);

/// The runtimes of this build, reused or newly packed.
#[derive(Debug, Default)]
pub(crate) struct Runtimes {
    /// The runtimes in the slug.
    all: Vec<Runtime>,
    tools: Vec<Runtime>,
    /// The newly packed layers, with their directories.
    packed_layers: Vec<(Packed, PathBuf)>,
}

impl Runtimes {
    pub(crate) fn layers(&self) -> impl Iterator<Item = Layer> {
        self.all.iter().map(|runtime| runtime.layer.clone())
    }

    /// The layers of build-only tools.
    pub(crate) fn tools(&self) -> Vec<Layer> {
        self.tools.iter().map(|tool| tool.layer.clone()).collect()
    }

    /// Layers that have to be uploaded.
    pub(crate) fn to_store(&self) -> impl Iterator<Item = &Packed> {
        self.packed_layers.iter().map(|(packed, _)| packed)
    }

    /// The directories of the slug's runtimes.
    pub(crate) fn directories(&self, build: &Build<'_>) -> Vec<PathBuf> {
        let directory = |runtime: &Runtime| runtime.directory(&build.layout.runtimes);
        self.all.iter().map(directory).collect()
    }

    /// The directories of the slug's newly packed runtimes.
    pub(crate) fn packed_directories(&self, build: &Build<'_>) -> Vec<PathBuf> {
        let is_new = |directory: &PathBuf| {
            self.packed_layers.iter().any(|(_, packed_layers)| packed_layers == directory)
        };
        self.directories(build).into_iter().filter(is_new).collect()
    }

    /// Records these runtimes and those in `kept` for the next build.
    pub(crate) fn record(&self, build: &Build<'_>, kept: &Reusable) -> Result<(), BuildError> {
        let mut all: Vec<&Runtime> = self.all.iter().chain(&self.tools).collect();
        let others = kept.0.iter().filter(|runtime| !all.contains(runtime)).collect::<Vec<_>>();
        all.extend(others);
        let text = serde_json::to_vec(&all).unwrap_or_default();
        let recording = BuildError::io("cannot record the runtimes");
        build.layout.replace_file(&build.layout.cache.join(RECORD), &text).map_err(recording)
    }

    /// Describes the runtimes for other apps' builds, with the buildpack's records of its choices.
    pub(crate) fn to_shared(&self, build: &Build<'_>) -> Vec<SharedRuntime<Layer>> {
        let records =
            fs::read_dir(build.layout.cache.join(CHOICES)).into_iter().flatten().flatten();
        let records: Vec<(String, String)> = records
            .filter_map(|file| {
                Some((file.file_name().into_string().ok()?, fs::read_to_string(file.path()).ok()?))
            })
            .collect();
        let describe = |runtime: &Runtime| {
            let Runtime { name, version, layer, .. } = runtime.clone();
            let record = records
                .iter()
                .find(|(file, text)| file.starts_with(&name) && text.trim() == version);
            let record = record.map(|(file, _)| file.clone()).unwrap_or_default();
            SharedRuntime { name, version, layer, is_tool: self.tools.contains(runtime), record }
        };
        self.all.iter().chain(&self.tools).map(describe).collect()
    }

    /// Describes the slug's runtimes for the build output.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |runtime: &Runtime| {
            let Runtime { name, version, layer, .. } = runtime;
            format!("Using the shared runtime {name} {version} ({})", format_iec_size(layer.length))
        };
        self.all.iter().map(line).collect()
    }
}

impl Runtime {
    fn directory(&self, runtimes: &Path) -> PathBuf {
        runtimes.join(&self.name).join(&self.version)
    }
}

/// Restores the shared runtimes and the previous build's, downloading those that are not mounted. They belong to root,
/// so they still match their layers after a buildpack has run.
pub(crate) async fn restore(build: &Build<'_>) -> Reusable {
    let record = build.layout.cache.join(RECORD);
    let recorded: Vec<Runtime> = fs::read(&record)
        .ok()
        .and_then(|text| serde_json::from_slice(&text).ok())
        .unwrap_or_default();
    drop(fs::remove_file(&record));
    let shared = build.config.shared_runtimes.iter().cloned().map(|shared| Runtime {
        name: shared.name,
        version: shared.version,
        architecture: std::env::consts::ARCH.to_owned(),
        layer: shared.layer,
    });
    let mut known = Vec::new();
    for runtime in shared.chain(recorded).filter(is_valid) {
        if known.contains(&runtime) {
            continue;
        }
        if is_directory(&build.layout.runtimes, &runtime.name, &runtime.version) {
            // Any other layer is packed again from the directory.
            let url = build.layer_url(&runtime.layer.id);
            if build.config.mounted_layers.contains(&runtime.layer.id.to_string())
                && build.store.has(&url).await.unwrap_or(false)
            {
                known.push(runtime);
            }
            continue;
        }
        build.stage.set(&format!("fetching the runtime {} {}", runtime.name, runtime.version));
        match restore_one(build, &runtime).await {
            Ok(true) => known.push(runtime),
            Ok(false) => {}
            Err(error) => tracing::info!(%error, "cannot restore a runtime"),
        }
    }
    Reusable(known)
}

/// The record may come from an earlier version, in which buildpacks could write it.
fn is_valid(runtime: &Runtime) -> bool {
    let here = runtime.architecture == std::env::consts::ARCH;
    is_name(&runtime.name) && is_name(&runtime.version) && here && runtime.layer.length <= MAX_SIZE
}

/// Whether the text is a valid runtime name or version, both of which are directory names.
fn is_name(text: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte);
    !text.is_empty() && text.len() <= 100 && !text.starts_with('.') && text.bytes().all(is_known)
}

async fn restore_one(build: &Build<'_>, runtime: &Runtime) -> Result<bool, BuildError> {
    let file = build.layout.work.join("runtime.squashfs");
    let url = build.layer_url(&runtime.layer.id);
    let fetched = build.store.fetch(&url, &file, runtime.layer.length).await;
    if !fetched.map_err(|error| BuildError::Store(Box::new(error)))? {
        return Ok(false);
    }
    let (runtime, layout) = (runtime.clone(), build.layout.clone());
    blocking(move || {
        let unpacked = unpack(&file, &runtime, &layout);
        drop(fs::remove_file(&file));
        unpacked.map_err(BuildError::io("cannot unpack a runtime"))
    })
    .await
}

/// Verifies and unpacks a layer, and moves its runtime into place. Returns false if the layer is rejected.
fn unpack(file: &Path, runtime: &Runtime, layout: &Layout) -> io::Result<bool> {
    let Runtime { name, version, layer, .. } = runtime;
    if verify(&fs::read(file)?, layer.length, &layer.hashes).is_err() {
        return Ok(false);
    }
    let to = layout.work.join("runtime");
    drop(fs::remove_dir_all(&to));
    let output = Command::new("unsquashfs")
        .args(["-no-progress", "-quiet", "-d"])
        .args([&to, file])
        .output()
        .map_err(|error| {
            io::Error::new(error.kind(), format!("cannot start unsquashfs: {error}"))
        })?;
    let unpacked = to.join("runtimes");
    // The same digest rules out files elsewhere, setuid bits, devices and extended attributes.
    let is_genuine = output.status.success()
        && !unpacked.is_symlink()
        && is_directory(&unpacked, name, version)
        && pack_layer(&unpacked, name, version, file.to_owned())?.layer == *layer;
    if is_genuine {
        let parent = layout.runtimes.join(name);
        fs::create_dir_all(&parent)?;
        layout.chown(&parent)?;
        fs::rename(runtime.directory(&unpacked), parent.join(version))?;
    }
    drop(fs::remove_dir_all(&to));
    Ok(is_genuine)
}

/// Packs the listed runtimes and tools that have no layer yet.
pub(crate) async fn pack(build: &Build<'_>, known: &Reusable) -> Result<Runtimes, BuildError> {
    let lists = [USED, TOOLS].map(|list| read_list(&build.layout.runtimes, list));
    let [used, tools] = lists;
    pack_all(build, known, require_installed(used?)?, require_installed(tools?)?).await
}

/// Like [`pack`], but skips runtimes that a failed build did not finish installing.
pub(crate) async fn pack_present(
    build: &Build<'_>,
    known: &Reusable,
) -> Result<Runtimes, BuildError> {
    let present = |list| -> Result<Names, BuildError> {
        Ok(read_list(&build.layout.runtimes, list)?.into_iter().flatten().collect())
    };
    pack_all(build, known, present(USED)?, present(TOOLS)?).await
}

/// The runtimes and tools that buildpacks have listed so far, sorted.
pub(crate) fn selected(layout: &Layout) -> Vec<String> {
    let lists = [USED, TOOLS].map(|list| read_list(&layout.runtimes, list).unwrap_or_default());
    let names = Names::from_iter(lists.into_iter().flatten().flatten());
    names.into_iter().map(|(name, version)| format!("{name} {version}")).collect()
}

/// A runtime by name and version.
type Name = (String, String);
type Names = BTreeSet<Name>;

async fn pack_all(
    build: &Build<'_>,
    known: &Reusable,
    used: Names,
    mut tools: Names,
) -> Result<Runtimes, BuildError> {
    let mut runtimes = Runtimes::default();
    tools.retain(|tool| !used.contains(tool));
    for (name, version) in used {
        let runtime =
            reuse_or_pack(build, known, &mut runtimes.packed_layers, name, version).await?;
        runtimes.all.push(runtime);
    }
    for (name, version) in tools {
        let tool = reuse_or_pack(build, known, &mut runtimes.packed_layers, name, version).await?;
        runtimes.tools.push(tool);
    }
    Ok(runtimes)
}

async fn reuse_or_pack(
    build: &Build<'_>,
    known: &Reusable,
    packed_layers: &mut Vec<(Packed, PathBuf)>,
    name: String,
    version: String,
) -> Result<Runtime, BuildError> {
    let same = |runtime: &&Runtime| runtime.name == name && runtime.version == version;
    if let Some(runtime) = known.0.iter().find(same) {
        return Ok(runtime.clone());
    }
    build.stage.set(&format!("packing the runtime {name} {version}"));
    let packed = pack_one(build, &name, &version, packed_layers.len()).await?;
    let architecture = std::env::consts::ARCH.to_owned();
    let runtime = Runtime { name, version, architecture, layer: packed.layer.clone() };
    packed_layers.push((packed, runtime.directory(&build.layout.runtimes)));
    Ok(runtime)
}

async fn pack_one(
    build: &Build<'_>,
    name: &str,
    version: &str,
    number: usize,
) -> Result<Packed, BuildError> {
    let (runtimes, name, version) =
        (build.layout.runtimes.clone(), name.to_owned(), version.to_owned());
    let file = build.layout.work.join(format!("runtime-{number}.squashfs"));
    let failed = BuildError::io("cannot pack a runtime");
    blocking(move || pack_layer(&runtimes, &name, &version, file).map_err(failed)).await
}

fn pack_layer(runtimes: &Path, name: &str, version: &str, file: PathBuf) -> io::Result<Packed> {
    let (directory, name) =
        (runtimes.join(name).join(version), format!("runtimes/{name}/{version}"));
    // Runtimes have no date, so that every build of every app packs the same layer.
    let timestamps = TimestampPolicy::Fixed(0);
    let tree = Tree { directory: &directory, name: &name, owner: ROOT, timestamps };
    pack::layer(file, 0, |to| pack::archive(&tree, &HashSet::new(), &[], to))
}

/// Fails on the first line that names no installed runtime.
fn require_installed(named: Vec<Result<Name, String>>) -> Result<Names, BuildError> {
    let found: Result<Names, String> = named.into_iter().collect();
    found.map_err(|line| BuildError::Runtime { line })
}

/// Reads one of the buildpacks' lists. A line that names no installed runtime is returned as `Err`.
fn read_list(runtimes: &Path, list: &str) -> Result<Vec<Result<Name, String>>, BuildError> {
    let reading = BuildError::io("cannot read the list of used runtimes");
    let directory = runtimes.canonicalize().map_err(reading)?;
    // A link could point to a file that only the builder may read.
    let file = directory.join(list);
    let is_file = fs::symlink_metadata(&file).is_ok_and(|found| found.is_file());
    let text = is_file.then(|| fs::read_to_string(&file).ok()).flatten().unwrap_or_default();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty()).take(MAX_USED);
    let entry = |line: &str| {
        let (name, version) = line.split_once(' ').unwrap_or((line, ""));
        let is_installed =
            is_name(name) && is_name(version) && is_directory(&directory, name, version);
        if is_installed { Ok((name.to_owned(), version.to_owned())) } else { Err(line.to_owned()) }
    };
    Ok(lines.map(entry).collect())
}

/// Whether both components of a runtime's path are directories rather than links.
fn is_directory(runtimes: &Path, name: &str, version: &str) -> bool {
    let outer = runtimes.join(name);
    let is_real = |path: &Path| fs::symlink_metadata(path).is_ok_and(|found| found.is_dir());
    is_real(&outer) && is_real(&outer.join(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtime_names_are_validated() {
        for good in ["node", "22.23.3", "3.14.0-rc.1+x_y"] {
            assert!(is_name(good), "{good}");
        }
        for bad in ["", ".", "..", ".hidden", "a/b", "a b", "ä"] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
