//! The server's directory: git's configuration, the hook, one working copy per request. Emptied at the
//! start, because what a killed server left there is of no use to anybody.

use std::io;
use std::path::{Path, PathBuf};

use kit_units::Bytes;
use tempfile::TempDir;

use crate::config::Config;
use crate::git::Git;

#[derive(Clone, Debug)]
pub(crate) struct Directories {
    root: PathBuf,
    protocols: String,
    path: String,
}

impl Directories {
    /// Empties and fills the directory.
    pub(crate) fn prepare(config: &Config) -> io::Result<Self> {
        let root = config.directory.clone();
        match std::fs::remove_dir_all(&root) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let hooks = root.join("hooks");
        std::fs::create_dir_all(&hooks)?;
        std::os::unix::fs::symlink(&config.hook_program, hooks.join("pre-receive"))?;
        let root = root.canonicalize()?;
        let settings = git_settings(&root.join("hooks"), config.limits.body);
        std::fs::write(root.join("gitconfig"), settings)?;
        Ok(Self { root, protocols: config.protocols.clone(), path: config.path.clone() })
    }

    /// The directory that a working copy was made in, for the hook of its push.
    pub(crate) fn around(git: &Git) -> Self {
        let root = git.directory.parent().unwrap_or(Path::new("/")).to_owned();
        Self { root, protocols: git.protocols.clone(), path: git.path.clone() }
    }

    /// A new, empty directory; removed with the value.
    pub(crate) fn working_copy(&self) -> io::Result<TempDir> {
        tempfile::Builder::new().prefix("work-").tempdir_in(&self.root)
    }

    /// Where [`crate::packs`] caches.
    pub(crate) fn pack_cache(&self) -> PathBuf {
        self.root.join("packs")
    }

    /// git for a working copy.
    pub(crate) fn git(&self, directory: &Path) -> Git {
        Git {
            directory: directory.to_owned(),
            config: self.root.join("gitconfig"),
            protocols: self.protocols.clone(),
            path: self.path.clone(),
        }
    }
}

/// Faults that old programs wrote into many histories and that harm nobody. Other damaged objects are
/// refused: a clone that checks them could not be made.
const TOLERATED: [&str; 11] = [
    "badDate",
    "badDateOverflow",
    "badEmail",
    "badName",
    "badTimezone",
    "missingEmail",
    "missingNameBeforeEmail",
    "missingSpaceBeforeDate",
    "missingSpaceBeforeEmail",
    "zeroPaddedDate",
    "zeroPaddedFilemode",
];

/// The option with which `git index-pack` checks objects like those of a push.
pub(crate) fn strict_option() -> String {
    format!("--strict={}", TOLERATED.map(|id| format!("{id}=ignore")).join(","))
}

/// The hooks of the stored repository are never looked at: `core.hooksPath` is ours. Shallow clones may push,
/// because the hook refuses what is incomplete.
/// The objects of a push stay in their pack, so that they can be stored as one file.
fn git_settings(hooks: &Path, body: Bytes) -> String {
    let quoted = hooks.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"");
    let max = body.0;
    let tolerated: String = TOLERATED.iter().map(|id| format!("\t{id} = ignore\n")).collect();
    format!(
        "[core]\n\thooksPath = \"{quoted}\"\n\
         [init]\n\tdefaultBranch = master\n\
         [gc]\n\tautoDetach = false\n\
         [transfer]\n\tunpackLimit = 1\n\
         [receive]\n\tdenyCurrentBranch = ignore\n\tdenyDeleteCurrent = ignore\n\tmaxInputSize = {max}\n\
         \tautogc = false\n\tshallowUpdate = true\n\tfsckObjects = true\n\
         [receive \"fsck\"]\n{tolerated}\
         [safe]\n\tdirectory = *\n\
         [advice]\n\tdetachedHead = false\n"
    )
}
