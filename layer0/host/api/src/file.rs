//! Configuration files that are mounted into a job.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::omit::empty;

const DEFAULT_MODE: u32 = 0o644;
/// Marks a directory whose files are in a layer.
const LAYER_MODE: u32 = 0o40755;
/// Where an image has the files of such directories.
const LAYER_DIRECTORIES: &str = "/.flynn/directories";
/// Counted in bytes, not characters.
const MAX_PATH: usize = 1024;
/// The kernel's limit of one name in a path.
const MAX_NAME: usize = 255;
/// The highest ID in a job's user namespace.
const MAX_ID: u32 = 65_535;
/// The host mounts these itself.
const RESERVED: [&str; 5] = ["/proc", "/sys", "/dev", "/etc/hosts", "/etc/resolv.conf"];

/// A file that is mounted into jobs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "File")]
pub struct JobFile {
    /// The absolute path in the job. Missing directories are created.
    #[serde(skip_serializing_if = "empty")]
    pub path: String,
    /// The content, in Base64.
    #[serde(serialize_with = "encode", deserialize_with = "decode", skip_serializing_if = "empty")]
    #[schemars(with = "String")]
    pub content: Vec<u8>,
    /// The permission bits; 420 (octal 644) if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// The owner; the job's user if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// The group; the job's group if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// Each job can change its own copy, which is discarded when the job exits.
    #[serde(skip_serializing_if = "empty")]
    pub writable: bool,
    /// A directory, which hides the image's. It is read-only and has only the files below it, unless a volume is at its path.
    /// With the mode 16877 (octal 40755), it has the files of the image's `/.flynn/directories/NAME`, and `content` is that name.
    #[serde(skip_serializing_if = "empty")]
    pub is_directory: bool,
    /// The file is copied into the volume of such a directory, or into a volume at its own path. It is replaced or deleted
    /// there only while no job has changed it.
    #[serde(skip_serializing_if = "empty")]
    pub is_copy: bool,
    /// Version 0.4.0 mounted this copy over the volume. What lay below it is renamed instead of being taken for a job's file.
    #[serde(skip_serializing_if = "empty")]
    pub was_mounted: bool,
}

/// Leaves out the content, which may be a secret.
impl std::fmt::Debug for JobFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JobFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Why a file cannot be mounted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFile {
    #[error(
        "invalid file path {0:?}: expected an absolute path without . or .., for example /etc/app.conf"
    )]
    Path(String),
    #[error(
        "invalid file path {0:?}: it can have at most {MAX_PATH} bytes, and {MAX_NAME} in each name"
    )]
    LongPath(String),
    #[error("cannot mount a file at {path}: the platform provides {reserved}")]
    Reserved { path: String, reserved: &'static str },
    #[error("invalid mode {mode:o} of {path}: expected at most 777")]
    Mode { path: String, mode: u32 },
    #[error("invalid owner of {0}: expected user and group IDs up to {MAX_ID}")]
    Owner(String),
}

impl JobFile {
    pub fn effective_mode(&self) -> u32 {
        self.mode.unwrap_or(DEFAULT_MODE)
    }

    /// The path in the image that has this directory's files.
    pub fn layer_path(&self) -> Option<String> {
        let is_name = !self.content.is_empty()
            && self.content.len() <= MAX_NAME
            && self.content.iter().all(u8::is_ascii_hexdigit);
        (self.is_directory && self.mode == Some(LAYER_MODE) && is_name)
            .then(|| format!("{LAYER_DIRECTORIES}/{}", String::from_utf8_lossy(&self.content)))
    }

    /// Checks everything but the size.
    ///
    /// # Errors
    /// If its path, mode or owner is invalid.
    pub fn validate(&self) -> Result<(), InvalidFile> {
        let (path, mode) = (self.path.clone(), self.effective_mode());
        let is_name = |name: &str| !["", ".", ".."].contains(&name);
        let is_normal = path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name));
        let overlaps = |other: &str| {
            let (one, other) = (std::path::Path::new(&self.path), std::path::Path::new(other));
            one.starts_with(other) || other.starts_with(one)
        };
        if path.len() > MAX_PATH || path.split('/').any(|name| name.len() > MAX_NAME) {
            Err(InvalidFile::LongPath(path.chars().take(MAX_NAME).collect()))
        } else if !is_normal || path.contains(char::is_control) {
            Err(InvalidFile::Path(path))
        } else if let Some(reserved) = RESERVED.into_iter().find(|it| overlaps(it)) {
            Err(InvalidFile::Reserved { path, reserved })
        } else if mode > 0o777 && self.layer_path().is_none() {
            Err(InvalidFile::Mode { path, mode })
        } else if self.uid.max(self.gid) > Some(MAX_ID) {
            Err(InvalidFile::Owner(path))
        } else {
            Ok(())
        }
    }
}

fn encode<S: Serializer>(content: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(content))
}

fn decode<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(deserializer)?;
    STANDARD.decode(text).map_err(|_| serde::de::Error::custom("the content is not valid Base64"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_normal_and_not_reserved() {
        let check = |path: &str| JobFile { path: path.to_owned(), ..JobFile::default() }.validate();
        for path in ["/a", "/etc/hosts.allow", "/device", "/data/my file"] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
        for path in ["", "/", "a", "/a/", "/a//b", "/a/../b", "/./a", "/a\n"] {
            assert!(matches!(check(path), Err(InvalidFile::Path(_))), "{path}");
        }
        for path in ["/proc/1", "/dev", "/sys/a/b", "/etc", "/etc/hosts", "/etc/resolv.conf/a"] {
            assert!(matches!(check(path), Err(InvalidFile::Reserved { .. })), "{path}");
        }
    }
}
