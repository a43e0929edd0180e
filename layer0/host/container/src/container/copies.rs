//! Files of a job's configuration that are copied into a volume, where jobs can change them for good.
//!
//! A record in the volume says what was copied. A copy follows the configuration, also when that drops it, until a job has
//! changed it. Other jobs may change the volume meanwhile, so each directory is reached through a descriptor, and no link
//! is followed.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::volume::{is_absent, open_directory, path_of};
use crate::protocol::{BindMount, FileMount, JobSpec};

const RECORD: &str = ".flynn-files";
/// The name of the copy in a volume that holds a single file.
pub(super) const SINGLE_FILE: &str = "file";
/// A file has this name until it is complete.
const UNFINISHED: &str = ".flynn-unfinished";
/// More than any copy or record has.
const MAX_BYTES: u64 = 2 << 20;

/// By path in the volume. It is a stored format.
type Record = BTreeMap<PathBuf, Copied>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Copied {
    checksum: String,
    mode: u32,
}

/// What a volume has at a path.
enum Found {
    Nothing,
    File(Vec<u8>),
    /// A directory, a link or another kind of file that only a job can have created.
    Other,
}

/// The copies of one volume.
pub(crate) struct Copies<'a> {
    files: BTreeMap<&'a Path, &'a FileMount>,
    /// Paths at which this job mounts something else. Another job may have copies there.
    covered: Vec<&'a Path>,
    /// Whether the volume holds a single file. Running jobs have mounted that file itself, so it must not be renamed over.
    is_single: bool,
}

/// The volume that a file is copied into. A file without one is mounted.
pub(super) fn volume_of<'a>(spec: &'a JobSpec, file: &FileMount) -> Option<&'a BindMount> {
    let contains = |volume: &&BindMount| Path::new(&file.bind.target).starts_with(&volume.target);
    let innermost = spec.volumes.iter().filter(contains).max_by_key(|volume| volume.target.len());
    innermost.filter(|volume| file.is_copy && has_directory(spec, volume))
}

fn has_directory(spec: &JobSpec, volume: &BindMount) -> bool {
    let is_at_volume = |file: &FileMount| Path::new(&file.bind.target) == Path::new(&volume.target);
    spec.files.iter().any(|file| file.is_directory && is_at_volume(file))
}

/// Whether the volume holds only this file, which is mounted in its place.
pub(super) fn holds(volume: &BindMount, file: &FileMount) -> bool {
    file.is_copy && !file.is_directory && file.bind.target == volume.target
}

impl<'a> Copies<'a> {
    /// None unless the job's files include a directory or a copy at the volume's path.
    pub(crate) fn new(spec: &'a JobSpec, volume: &BindMount) -> Option<Self> {
        if let Some(file) = spec.files.iter().find(|file| holds(volume, file)) {
            let files = [(Path::new(SINGLE_FILE), file)].into();
            return Some(Self { files, covered: Vec::new(), is_single: true });
        }
        let inside = |bind: &'a BindMount| {
            let path = Path::new(&bind.target).strip_prefix(&volume.target).ok();
            path.filter(|path| !path.as_os_str().is_empty())
        };
        let (own, others): (Vec<_>, Vec<_>) =
            spec.files.iter().partition(|file| volume_of(spec, file) == Some(volume));
        let mounts = others.into_iter().map(|file| &file.bind).chain(&spec.volumes);
        has_directory(spec, volume).then(|| Self {
            files: own.into_iter().filter_map(|file| Some((inside(&file.bind)?, file))).collect(),
            covered: mounts.filter_map(inside).collect(),
            is_single: false,
        })
    }

    /// Adds, replaces and deletes the copies that no job has changed. The next call finishes an interrupted one. Returns
    /// the job's paths of the new contents that were not copied.
    pub(super) fn update(&self, volume: &Path) -> io::Result<Vec<String>> {
        let volume = File::open(volume)?;
        let stored = match find(&volume, Path::new(RECORD))? {
            Found::File(json) => Some(serde_json::from_slice::<Record>(&json).unwrap_or_default()),
            Found::Nothing | Found::Other => None,
        };
        let (is_first, before) = (stored.is_none(), stored.unwrap_or_default());
        let (mut record, mut skipped) = (Record::new(), Vec::new());
        for (path, copied) in
            before.iter().filter(|(path, _)| !self.files.contains_key(path.as_path()))
        {
            if self.covered.iter().any(|mount| path.starts_with(mount)) {
                record.insert(path.clone(), copied.clone());
            } else if let Found::File(bytes) = find(&volume, path)?
                && checksum(&bytes) == copied.checksum
                && let Some((_directory, place)) = locate(&volume, path, false)?
            {
                fs::remove_file(place)?;
            }
        }
        for (path, file) in &self.files {
            let content = fs::read(&file.bind.source)?;
            let (old, new) =
                (before.get(*path), Copied { checksum: checksum(&content), mode: file.mode });
            if is_first && file.was_mounted {
                set_aside(&volume, path, &content)?;
            }
            if old != Some(&new) {
                let found = find(&volume, path)?;
                let is_untouched = match &found {
                    Found::Nothing => true,
                    Found::Other => false,
                    Found::File(bytes) => {
                        *bytes == content || old.is_some_and(|old| old.checksum == checksum(bytes))
                    }
                };
                if !is_untouched {
                    skipped.push(file.bind.target.clone());
                } else if self.is_single && matches!(found, Found::File(_)) {
                    overwrite(&path_of(&volume).join(SINGLE_FILE), &content, file.mode)?;
                } else {
                    write(&volume, path, &content, file.mode, (file.uid, file.gid))?;
                }
            }
            record.insert(path.to_path_buf(), new);
        }
        if record != before {
            write(&volume, Path::new(RECORD), &serde_json::to_vec(&record)?, 0o600, (None, None))?;
        }
        Ok(skipped)
    }
}

/// Clears the place of a copy that used to be mounted there. The name of the hidden file begins with a dot, so that no
/// pattern such as `conf.d/*` includes it.
fn set_aside(volume: &File, path: &Path, content: &[u8]) -> io::Result<()> {
    let Some((_directory, place)) = locate(volume, path, false)? else { return Ok(()) };
    match find(volume, path)? {
        Found::Nothing => Ok(()),
        Found::File(bytes) if bytes.is_empty() || bytes == content => fs::remove_file(place),
        Found::File(_) | Found::Other => {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            fs::rename(&place, place.with_file_name(format!(".{name}.flynn-hidden")))
        }
    }
}

fn overwrite(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let mut file = File::options().write(true).custom_flags(flags).open(path)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    file.sync_all()
}

/// FNV-1a with 128 bits. A job that provokes a collision loses only its own file.
fn checksum(bytes: &[u8]) -> String {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let sum = bytes.iter().fold(BASIS, |sum, byte| (sum ^ u128::from(*byte)).wrapping_mul(PRIME));
    format!("{sum:032x}")
}

/// The directory of a path in the volume, and a path to its entry that is valid while the directory is open. None if
/// something other than a directory is in the way.
fn locate(volume: &File, path: &Path, creates: bool) -> io::Result<Option<(File, PathBuf)>> {
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| is_plain) else {
        return Ok(None);
    };
    let mut directory = volume.try_clone()?;
    for name in parent {
        let place = path_of(&directory).join(name);
        let is_new = creates && fs::create_dir(&place).is_ok();
        let inner = match open_directory(&place) {
            Err(error)
                if is_absent(&error) && !(creates && error.kind() == io::ErrorKind::NotFound) =>
            {
                return Ok(None);
            }
            opened => opened?,
        };
        if is_new {
            own(&inner, &directory, 0o755, (None, None))?;
        }
        directory = inner;
    }
    let place = path_of(&directory).join(name);
    Ok(Some((directory, place)))
}

fn find(volume: &File, path: &Path) -> io::Result<Found> {
    let Some((_directory, place)) = locate(volume, path, false)? else { return Ok(Found::Nothing) };
    match fs::symlink_metadata(&place) {
        Ok(meta) if meta.is_file() && meta.len() <= MAX_BYTES => {}
        Ok(_) => return Ok(Found::Other),
        Err(error) if is_absent(&error) => return Ok(Found::Nothing),
        Err(error) => return Err(error),
    }
    // A link or a pipe may have taken its place since.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let mut bytes = Vec::new();
    File::options()
        .read(true)
        .custom_flags(flags)
        .open(place)?
        .take(MAX_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(Found::File(bytes))
}

/// Replaces a file in one step. It does nothing if a job has put something else in the place of a directory.
fn write(
    volume: &File,
    path: &Path,
    content: &[u8],
    mode: u32,
    owner: (Option<u32>, Option<u32>),
) -> io::Result<()> {
    let Some((directory, place)) = locate(volume, path, true)? else { return Ok(()) };
    let unfinished = path_of(&directory).join(UNFINISHED);
    if let Err(error) = fs::remove_file(&unfinished)
        && !is_absent(&error)
    {
        return Err(error);
    }
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished)?;
    file.write_all(content)?;
    own(&file, &directory, mode, owner)?;
    file.sync_all()?;
    fs::rename(unfinished, place)?;
    directory.sync_all()
}

/// The default owner is the directory's: an image that changes its user has given the directory to that user.
fn own(
    new: &File,
    directory: &File,
    mode: u32,
    (uid, gid): (Option<u32>, Option<u32>),
) -> io::Result<()> {
    let parent = directory.metadata()?;
    fchown(new, uid.or(Some(parent.uid())), gid.or(Some(parent.gid())))?;
    new.set_permissions(Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A volume at `/data` of an image, and the job's private files.
    struct Case(tempfile::TempDir);

    impl Case {
        fn new() -> Self {
            let case = Self(tempfile::tempdir().unwrap());
            for name in ["volume", "image/data", "files"] {
                fs::create_dir_all(case.0.path().join(name)).unwrap();
            }
            case
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join("volume").join(name)
        }

        fn read(&self, name: &str) -> Option<String> {
            fs::read_to_string(self.path(name)).ok()
        }

        /// Starts a job that has these files, and returns the skipped ones. 0.4.0 has mounted those that begin with `old`.
        fn start(&self, files: &[(&str, &str)]) -> Vec<String> {
            let mount = |(index, (name, text)): (usize, &(&str, &str))| {
                let source = self.0.path().join(format!("files/{index}"));
                fs::write(&source, text).unwrap();
                let bind = BindMount { source, target: format!("/data/{name}"), writeable: true };
                FileMount {
                    bind,
                    mode: 0o640,
                    uid: None,
                    gid: None,
                    is_directory: false,
                    is_copy: true,
                    was_mounted: name.starts_with("old"),
                }
            };
            let mounts = Vec::from_iter(files.iter().enumerate().map(mount));
            let is_single = matches!(files, [(SINGLE_FILE, _)]);
            let files = files.iter().map(|(name, _)| Path::new(*name)).zip(&mounts).collect();
            Copies { files, covered: Vec::new(), is_single }.update(&self.path("")).unwrap()
        }
    }

    #[test]
    fn a_copy_follows_the_configuration_until_a_job_changes_it() {
        let case = Case::new();
        let first =
            [("a/same", "1"), ("edited", "1"), ("dropped", "1"), ("kept", "1"), ("deleted", "1")];
        case.start(&first);
        assert_eq!(fs::metadata(case.path("a/same")).unwrap().mode() & 0o777, 0o640);
        for name in ["edited", "kept", "own"] {
            fs::write(case.path(name), "job").unwrap();
        }
        fs::remove_file(case.path("deleted")).unwrap();
        case.start(&first);
        let skipped = case.start(&[
            ("a/same", "2"),
            ("edited", "2"),
            ("own", "2"),
            ("deleted", "1"),
            ("new", ""),
        ]);
        assert_eq!(skipped, ["/data/edited", "/data/own"]);
        let names = ["a/same", "edited", "own", "kept", "new", "dropped", "deleted"];
        let found = names.map(|name| case.read(name).unwrap_or_else(|| "gone".to_owned()));
        assert_eq!(found, ["2", "job", "job", "job", "", "gone", "gone"]);
    }

    #[test]
    fn a_volume_of_0_4_0_keeps_what_jobs_have_written() {
        let case = Case::new();
        for (name, text) in [("old-stock", "image"), ("old-empty", ""), ("users", "production")] {
            fs::write(case.path(name), text).unwrap();
        }
        let names = ["old-stock", "old-empty", "users"];
        case.start(&names.map(|name| (name, "project")));
        assert_eq!(
            names.map(|name| case.read(name).unwrap()),
            ["project", "project", "production"]
        );
        assert_eq!(case.read(".old-stock.flynn-hidden").unwrap(), "image");
        fs::write(case.path("old-stock"), "job").unwrap();
        case.start(&names.map(|name| (name, "project")));
        assert_eq!(case.read("old-stock").unwrap(), "job");
    }

    #[test]
    fn a_single_file_stays_the_one_that_running_jobs_have_mounted() {
        let case = Case::new();
        case.start(&[(SINGLE_FILE, "first version")]);
        let mounted = File::open(case.path(SINGLE_FILE)).unwrap();
        case.start(&[(SINGLE_FILE, "second")]);
        assert_eq!(io::read_to_string(mounted).unwrap(), "second");
    }

    #[test]
    fn links_and_records_of_jobs_lead_nowhere() {
        let case = Case::new();
        let outside = case.0.path().join("image/data");
        fs::write(outside.join("file"), "1").unwrap();
        std::os::unix::fs::symlink(&outside, case.path("directory")).unwrap();
        std::os::unix::fs::symlink(outside.join("file"), case.path("link")).unwrap();
        let copied = Copied { checksum: checksum(b"1"), mode: 0 };
        let paths = ["../image/data/file".into(), outside.join("file"), "directory/file".into()];
        let record = Record::from(paths.map(|path| (path, copied.clone())));
        fs::write(case.path(RECORD), serde_json::to_vec(&record).unwrap()).unwrap();
        case.start(&[("link", "2"), ("directory/new", "2")]);
        assert_eq!(fs::read_to_string(outside.join("file")).unwrap(), "1");
        assert_eq!(fs::read_dir(outside).unwrap().count(), 1);
    }
}
