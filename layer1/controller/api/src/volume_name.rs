//! Volume names such as `web:/data`, and their declarations in releases.

use std::collections::BTreeSet;

use kit_units::parse_binary_size;

use crate::{Release, Volume, VolumeReq};

/// System and app directories whose contents a volume would hide.
const SYSTEM: [&str; 12] = [
    "/", "/app", "/bin", "/dev", "/etc", "/lib", "/lib64", "/proc", "/runner", "/sbin", "/sys",
    "/usr",
];
/// Mount points of the kernel's virtual file systems.
const KERNEL: [&str; 3] = ["/dev/", "/proc/", "/sys/"];
/// The smallest size that holds a file system.
const MIN_SIZE: i64 = 16 << 20;
/// Metadata of releases: the volumes that users have removed, as a JSON array of `TYPE:PATH`.
const META_REMOVED: &str = "volumes.removed";
/// How many removed volumes a release records.
const MAX_REMOVED: usize = 64;

/// Why a volume's name or size is not acceptable.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct VolumeError {
    pub message: String,
    pub hint: Option<String>,
}

impl VolumeError {
    fn msg(message: String) -> Self {
        Self { message, hint: None }
    }

    fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// All volumes that jobs of a type have at a path. It is also the name of a shared volume that was added without one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeName {
    pub process_type: String,
    pub path: String,
}

impl std::fmt::Display for VolumeName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.process_type, self.path)
    }
}

impl VolumeName {
    /// Parses `TYPE:PATH`.
    pub fn parse(text: &str) -> Result<Self, VolumeError> {
        let invalid = |why: &str| VolumeError::msg(format!("invalid volume {text:?}: {why}"));
        let Some((process_type, path)) = text.split_once(':') else {
            return Err(invalid("expected TYPE:PATH, for example web:/data"));
        };
        let is_known = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if process_type.is_empty() || !process_type.chars().all(is_known) {
            return Err(invalid("expected a process type before the colon, for example web:/data"));
        }
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let is_plain = |part: &&str| *part != "." && *part != "..";
        if !path.starts_with('/') || !parts.iter().all(is_plain) {
            return Err(invalid("the path must be absolute and must not contain . or .."));
        }
        let path = format!("/{}", parts.join("/"));
        if SYSTEM.contains(&path.as_str()) || KERNEL.iter().any(|kernel| path.starts_with(kernel)) {
            return Err(invalid("it would hide files that the app needs")
                .hint("use a separate directory, such as web:/data"));
        }
        Ok(Self { process_type: process_type.to_owned(), path })
    }

    /// Splits `TYPE:PATH` without validating it, because images and releases may have volumes that cannot be added.
    pub fn split(text: &str) -> Option<Self> {
        let (process_type, path) = text.split_once(':')?;
        let is_name = !process_type.is_empty() && path.starts_with('/');
        is_name.then(|| Self::new(process_type, path))
    }

    pub fn new(process_type: &str, path: &str) -> Self {
        Self { process_type: process_type.to_owned(), path: path.to_owned() }
    }

    pub fn is_of(&self, volume: &Volume) -> bool {
        volume.job_type == self.process_type && volume.path == self.path
    }

    /// Whether the release declares this volume.
    pub fn is_in(&self, release: &Release) -> bool {
        self.request_in(release).is_some()
    }

    /// The release's declaration of this volume.
    pub fn request_in<'a>(&self, release: &'a Release) -> Option<&'a VolumeReq> {
        let process = release.processes.get(&self.process_type)?;
        process.volumes.iter().find(|known| known.path == self.path)
    }

    pub fn request_in_mut<'a>(&self, release: &'a mut Release) -> Option<&'a mut VolumeReq> {
        let process = release.processes.get_mut(&self.process_type)?;
        process.volumes.iter_mut().find(|known| known.path == self.path)
    }

    /// Declares this volume in the release, as neither shared nor per job. Before the first deploy, any process type is accepted.
    pub fn add_to(&self, release: &mut Release, size: i64) -> Result<(), VolumeError> {
        let Self { process_type, path } = self;
        if !release.artifacts.is_empty() && !release.processes.contains_key(process_type) {
            let types: Vec<&str> = release.processes.keys().map(String::as_str).collect();
            let types = types.join(", ");
            return Err(VolumeError::msg(format!(
                "unknown process type {process_type:?} (available: {types})"
            )));
        }
        let volumes = &mut release.processes.entry(process_type.clone()).or_default().volumes;
        if let Some(known) = volumes.iter().find(|known| overlap(&known.path, path)) {
            let message = format!("{process_type} already has a volume at {}", known.path);
            return Err(match (known.path == *path, size) {
                (false, _) => VolumeError::msg(format!("{message}, and volumes cannot be nested")),
                (true, 0) => VolumeError::msg(message),
                (true, _) => VolumeError::msg(message)
                    .hint(format!("to grow it: flynn volume resize --size SIZE {self}")),
            });
        }
        volumes.push(VolumeReq { path: path.clone(), size, ..VolumeReq::default() });
        Ok(())
    }

    /// Adds a volume that a build needs, unless the process type has one at, above or below the path, or a user has
    /// removed it. Returns whether it was added. Call [`Self::join`] next to share it.
    pub fn add_unless_removed(&self, release: &mut Release) -> bool {
        release.processes.contains_key(&self.process_type)
            && !self.was_removed(release)
            && self.add_to(release, 0).is_ok()
    }

    /// Whether a user has removed this volume from an earlier release, and has not added it again.
    pub fn was_removed(&self, release: &Release) -> bool {
        release.removed_volumes().contains(&self.to_string())
    }

    /// Shares a volume that was just declared. If another process type has one of the app's shared volumes at the same
    /// path, this type gets that one.
    pub fn join(&self, release: &mut Release) {
        let other = release.shared_volumes().find(|(process_type, other)| {
            *process_type != self.process_type && other.path == self.path && other.app.is_empty()
        });
        let name = other.map_or_else(|| self.to_string(), |(_, other)| other.name.clone());
        self.share_as(release, name);
    }

    /// Shares a declared volume under this name, so that it keeps its files.
    pub fn share(&self, release: &mut Release) {
        self.share_as(release, self.to_string());
    }

    /// The jobs of an `omni` process type run on all hosts, and so cannot share a volume.
    fn share_as(&self, release: &mut Release, name: String) {
        let is_omni = release.processes.get(&self.process_type).is_some_and(|process| process.omni);
        if let Some(request) = self.request_in_mut(release) {
            request.per_job = is_omni;
            request.name = if is_omni { String::new() } else { name };
        }
    }

    pub fn remove_from(&self, release: &mut Release) {
        if let Some(process) = release.processes.get_mut(&self.process_type) {
            process.volumes.retain(|known| known.path != self.path);
        }
    }
}

impl Release {
    /// The volumes that outlive their jobs.
    pub fn volume_names(&self) -> impl Iterator<Item = VolumeName> {
        self.processes.iter().flat_map(|(process_type, process)| {
            let persistent = process.volumes.iter().filter(|volume| !volume.delete_on_stop);
            persistent.map(move |volume| VolumeName::new(process_type, &volume.path))
        })
    }

    /// Records which of the `earlier` volumes its process types lack, so that no build adds them again.
    pub fn record_removed_volumes(&mut self, earlier: impl IntoIterator<Item = VolumeName>) {
        let earlier =
            earlier.into_iter().filter(|name| self.processes.contains_key(&name.process_type));
        let mut removed: BTreeSet<String> = earlier.map(|name| name.to_string()).collect();
        removed.extend(self.removed_volumes());
        for name in self.volume_names() {
            removed.remove(&name.to_string());
        }

        let removed: Vec<String> = removed.into_iter().take(MAX_REMOVED).collect();
        if removed.is_empty() {
            self.meta.remove(META_REMOVED);
        } else {
            self.meta.insert(META_REMOVED.to_owned(), serde_json::Value::from(removed).to_string());
        }
    }

    fn removed_volumes(&self) -> BTreeSet<String> {
        let recorded = self.meta.get(META_REMOVED);
        recorded.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}

/// Whether the paths are equal or one contains the other.
fn overlap(a: &str, b: &str) -> bool {
    let is_in = |inner: &str, outer: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    is_in(a, b) || is_in(b, a)
}

/// Parses a size such as `5GB`.
pub fn parse_volume_size(text: &str) -> Result<i64, VolumeError> {
    match parse_binary_size(text) {
        Some(size) if size >= MIN_SIZE => Ok(size),
        Some(_) => Err(VolumeError::msg(format!(
            "invalid size {text:?}: expected at least 16MB, for example 5GB"
        ))),
        None => Err(VolumeError::msg(format!(
            "invalid size {text:?}: expected a number and a unit, for example 5GB"
        ))),
    }
}
