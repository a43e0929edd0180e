//! Installed dependencies as layers (docs/adr/0068-dependency-layers.md).
//!
//! A buildpack asks to restore an install under a key. If no mounted layer has that key, it runs the package manager and
//! asks to save the result, which is everything that was added to the app in between. After the build, the files of each
//! install that are still unchanged form a layer of the slug, and the app's own layer gets all other files.

mod mounted;
mod record;

use std::collections::{BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use kit_artifact::Layer;
use kit_units::format_iec_size;

use crate::context::{Build, blocking};
use crate::dates::{Dates, Role};
use crate::error::BuildError;
use crate::listing::{Difference, Listing};
use crate::pack::{self, Packed};
pub(crate) use mounted::set_aside;
use record::{Entry, Key, Pruned};

const MAX_INSTALLS: usize = 4;
/// An install that adds more separate paths is not reused.
const MAX_PATHS: usize = 256;
/// A slug keeps an install's whole layer while the app's layer hides no more of it than this.
const MAX_HIDDEN_BYTES: u64 = 1 << 20;

/// The installs of one build.
#[derive(Debug)]
pub(crate) struct Dependencies {
    recorded: Vec<Entry>,
    /// The hash of the variables, from before build code could change their files.
    variables: String,
    dates: Dates,
    running: Option<Running>,
    installs: Vec<Install>,
}

/// An install between its `restore` and `save` requests.
#[derive(Debug)]
struct Running {
    name: String,
    key: Option<Key>,
    app_before: Listing,
}

#[derive(Debug)]
struct Install {
    name: String,
    /// The topmost paths that it added, as they were when it finished.
    files: Vec<(PathBuf, Listing)>,
    /// Present if later builds may reuse it.
    entry: Option<Entry>,
    /// The layer of `entry`, unless it was restored.
    packed: Option<Packed>,
}

/// What the installs contribute to a slug.
#[derive(Debug, Default)]
pub(crate) struct DependencyLayers {
    /// The layers below the app's.
    pub slug: Vec<Layer>,
    /// The complete installs, which the next build mounts.
    pub installs: Vec<Layer>,
    pub to_store: Vec<Packed>,
    /// The files and directories that the app's layer leaves out.
    pub excluded: HashSet<PathBuf>,
    /// Those of them that an earlier build has installed and checked.
    pub restored: HashSet<PathBuf>,
    /// Describes the layers for the build output.
    pub lines: Vec<String>,
}

impl Dependencies {
    /// Call this after the cache is restored and before any build code runs.
    pub(crate) fn load(build: &Build<'_>, dates: Dates) -> Result<Self, BuildError> {
        let variables = record::hash_variables(build);
        Ok(Self {
            recorded: record::take(build.layout),
            variables: variables.map_err(BuildError::io("cannot read the app's environment"))?,
            dates,
            running: None,
            installs: Vec::new(),
        })
    }

    /// Returns false if the buildpack has to install, which it always does without `files_key`.
    pub(crate) async fn restore(
        &mut self,
        build: &Build<'_>,
        name: &str,
        files_key: Option<&str>,
    ) -> Result<bool, BuildError> {
        build.stage.set("restoring the dependencies");
        self.running = None;
        if self.installs.len() == MAX_INSTALLS {
            return Ok(false);
        }
        let key = files_key.and_then(|files| self.key(build, files));
        if let Some(entry) = key.as_ref().and_then(|key| self.find(build, name, key)) {
            let layout = build.layout.clone();
            let paths = entry.paths.clone();
            let restored = blocking(move || {
                let restore = || match mounted::move_back(&layout, &paths)? {
                    true => list(&layout.app, paths).map(Some),
                    false => Ok(None),
                };
                restore().map_err(BuildError::io("cannot restore the dependencies"))
            });
            if let Some(files) = restored.await? {
                build.output.note("Reusing the dependencies of the previous build");
                let name = name.to_owned();
                self.installs.push(Install { name, files, entry: Some(entry), packed: None });
                return Ok(true);
            }
            explain(build, "the previous ones cannot be restored in their place");
        }
        let app_before = list_app(build).await?;
        self.running = Some(Running { name: name.to_owned(), key, app_before });
        Ok(false)
    }

    fn key(&self, build: &Build<'_>, files: &str) -> Option<Key> {
        let mut fetched = fs::read_dir(&build.layout.buildpacks).into_iter().flatten().flatten();
        if fetched.any(|entry| entry.path().is_dir()) {
            explain(build, "a custom buildpack has run");
            return None;
        }
        let platform = record::hash_platform(build);
        Some(Key { files: files.to_owned(), variables: self.variables.clone(), platform })
    }

    /// The entry of the mounted layer, if it has this key.
    fn find(&self, build: &Build<'_>, name: &str, key: &Key) -> Option<Entry> {
        let is_mounted =
            |entry: &&Entry| build.config.mounted_layers.contains(&entry.layer.id.to_string());
        let mut mounted =
            self.recorded.iter().filter(|entry| entry.name == name).filter(is_mounted);
        let newest = mounted.clone().next()?;
        let found = mounted.find(|entry| entry.key == *key);
        if found.is_none() {
            let reason = if newest.key.platform != key.platform {
                "a runtime or the build image has changed"
            } else if newest.key.variables != key.variables {
                "a variable has changed"
            } else {
                "a manifest or lock file has changed, or unpinned versions are a day old"
            };
            explain(build, reason);
        }
        found.cloned()
    }

    pub(crate) fn forbid_reuse(&mut self) {
        if let Some(running) = &mut self.running {
            running.key = None;
        }
    }

    /// Records what the running install has added, and packs it if it can be reused.
    pub(crate) async fn save(&mut self, build: &Build<'_>, name: &str) -> Result<(), BuildError> {
        let Some(running) = self.running.take_if(|running| running.name == name) else {
            return Ok(());
        };
        build.stage.set("packing the dependencies");
        let app = list_app(build).await?;
        let mut difference = Difference::default();
        running.app_before.compare(Some(&app), PathBuf::new(), &mut difference);
        let earlier = Vec::from_iter(self.installs.iter().flat_map(|install| &install.files));
        let is_nested = |path: &&PathBuf| {
            earlier.iter().any(|(other, _)| path.starts_with(other) || other.starts_with(path))
        };
        let Difference { added, changed, removed, .. } = &difference;
        let is_unnamable = |path: &&PathBuf| path.to_str().is_none();
        let unsupported = added.iter().find(|path| is_nested(path) || is_unnamable(path));
        let mut key = running.key;
        if let Some(path) = changed.first().or(removed.first()).or(unsupported)
            && key.take().is_some()
        {
            let path = path.display();
            build.output.note(&format!(
                "The next build installs again, because this install changed {path}"
            ));
        }
        let with_listing = |path: &PathBuf| Some((path.clone(), app.get(path)?.clone()));
        let files =
            Vec::from_iter(added.iter().filter(|path| !is_nested(path)).filter_map(with_listing));
        let mut install = Install { name: running.name, files, entry: None, packed: None };
        if let Some(key) = key.filter(|_| (1..=MAX_PATHS).contains(&added.len())) {
            let mut all = Vec::new();
            install.files.iter().for_each(|(path, files)| files.append_paths(path, &mut all));
            let packed = pack(build, &self.dates, Role::Install, self.installs.len(), all).await?;
            let layer = packed.layer.clone();
            install.entry = Some(Entry {
                name: name.to_owned(),
                key,
                paths: difference.added,
                layer,
                pruned: None,
                hidden: BTreeSet::new(),
            });
            install.packed = Some(packed);
        }
        self.installs.push(install);
        Ok(())
    }

    /// Packs the layers of the slug that earlier builds have not stored. Call this after all build code has exited.
    pub(crate) async fn finish(
        &mut self,
        build: &Build<'_>,
    ) -> Result<DependencyLayers, BuildError> {
        build.stage.set("packing the dependencies");
        let mut layers = DependencyLayers::default();
        for (number, install) in std::mem::take(&mut self.installs).into_iter().enumerate() {
            if let Some(entry) = install.add_to(build, &self.dates, number, &mut layers).await? {
                self.recorded.retain(|other| other.key != entry.key || other.layer != entry.layer);
                self.recorded.insert(0, entry);
            }
        }
        Ok(layers)
    }

    /// Writes the record into the cache. Call this after all build code has exited.
    pub(crate) fn record(&self, build: &Build<'_>) -> Result<(), BuildError> {
        record::write(build.layout, &self.recorded)
            .map_err(BuildError::io("cannot record the dependencies"))
    }
}

impl Install {
    /// Returns the entry for the record.
    async fn add_to(
        self,
        build: &Build<'_>,
        dates: &Dates,
        number: usize,
        layers: &mut DependencyLayers,
    ) -> Result<Option<Entry>, BuildError> {
        let Self { name, files, mut entry, packed } = self;
        let is_restored = entry.is_some() && packed.is_none();
        let app = build.layout.app.clone();
        let comparing =
            move || compare(&app, files).map_err(BuildError::io("cannot list the dependencies"));
        let difference = blocking(comparing).await?;
        let untouched = difference.untouched.iter().map(|path| build.layout.app.join(path));
        layers.excluded.extend(untouched.clone());
        layers.restored.extend(untouched.filter(|_| is_restored));
        layers.installs.extend(entry.iter().map(|entry| entry.layer.clone()));
        layers.to_store.extend(packed);
        if difference.untouched.is_empty() {
            return Ok(entry);
        }
        let selection =
            record::hash(difference.kept.iter().map(|path| path.as_os_str().as_bytes()));
        let is_complete = entry.as_mut().is_some_and(|entry| use_whole_layer(entry, &difference));
        let mut layer = match &entry {
            Some(entry) if is_complete => entry.layer.clone(),
            Some(Entry { pruned: Some(pruned), .. })
                if pruned.selection == selection && is_stored(build, &pruned.layer).await =>
            {
                pruned.layer.clone()
            }
            Some(_) | None => {
                let packed = pack(build, dates, Role::Pruned, number, difference.kept).await?;
                let layer = packed.layer.clone();
                layers.to_store.push(packed);
                if let Some(entry) = &mut entry {
                    entry.pruned = Some(Pruned { selection, layer: layer.clone() });
                }
                layer
            }
        };
        let size = format_iec_size(layer.length);
        layers.lines.push(format!("Including a layer of dependencies ({name}, {size})"));
        layer.meta.insert(slug::META_DEPENDENCIES.to_owned(), name);
        layers.slug.push(layer);
        Ok(entry)
    }
}

/// Whether the slug can have the install's whole layer. If so, records which of its files the app's layer hides.
///
/// A file that an earlier slug replaced must not reappear with the install's older date, so it needs a new layer.
fn use_whole_layer(entry: &mut Entry, difference: &Difference) -> bool {
    let hidden = difference.changed.iter().map(|path| path.to_string_lossy().into_owned());
    let hidden = BTreeSet::from_iter(hidden);
    let is_usable = difference.removed.is_empty()
        && difference.changed_bytes <= MAX_HIDDEN_BYTES
        && entry.pruned.is_none()
        && entry.hidden.is_subset(&hidden);
    if is_usable {
        entry.hidden = hidden;
    }
    is_usable
}

fn explain(build: &Build<'_>, reason: &str) {
    build.output.note(&format!("Installing all dependencies, because {reason}"));
}

async fn is_stored(build: &Build<'_>, layer: &Layer) -> bool {
    build.store.has(&build.layer_url(&layer.id)).await.unwrap_or(false)
}

async fn list_app(build: &Build<'_>) -> Result<Listing, BuildError> {
    let app = build.layout.app.clone();
    blocking(move || Listing::read(&app).map_err(BuildError::io("cannot list the app's files")))
        .await
}

fn list(app: &Path, paths: Vec<PathBuf>) -> io::Result<Vec<(PathBuf, Listing)>> {
    paths
        .into_iter()
        .map(|path| Listing::read(&app.join(&path)).map(|files| (path, files)))
        .collect()
}

/// A path counts as removed if one of its parents is no longer a directory, even if a link leads to it.
fn compare(app: &Path, files: Vec<(PathBuf, Listing)>) -> io::Result<Difference> {
    let mut difference = Difference::default();
    let metadata = |path: &Path| fs::symlink_metadata(app.join(path));
    for (path, before) in files {
        let is_directory = |parent| metadata(parent).is_ok_and(|found| found.is_dir());
        let exists = path.ancestors().skip(1).all(is_directory) && metadata(&path).is_ok();
        let now = exists.then(|| Listing::read(&app.join(&path))).transpose()?;
        before.compare(now.as_ref(), path, &mut difference);
    }
    Ok(difference)
}

/// Packs these entries of the app, which are sorted with parents first, and the directories above them.
async fn pack(
    build: &Build<'_>,
    dates: &Dates,
    role: Role,
    number: usize,
    paths: Vec<PathBuf>,
) -> Result<Packed, BuildError> {
    let layout = build.layout.clone();
    let dates = dates.clone();
    let file = layout.work.join(format!("{role:?}-{number}.squashfs"));
    blocking(move || {
        let known = HashSet::<&OsStr>::from_iter(paths.iter().map(|path| path.as_os_str()));
        let parents = paths.iter().filter_map(|path| path.parent());
        let missing = parents.filter(|parent| !known.contains(parent.as_os_str()));
        let above = BTreeSet::from_iter(missing.flat_map(Path::ancestors));
        let all = Vec::from_iter(above.into_iter().chain(paths.iter().map(PathBuf::as_path)));
        dates
            .pack(role, &layout.app, file, |tree, to| {
                pack::archive_entries(tree, &all, layout.user, to)
            })
            .map_err(BuildError::io("cannot pack the dependencies"))
    })
    .await
}
