//! Converts the custom, tar and directory formats to SQL with `pg_restore`, which runs without credentials.

use std::cell::Cell;
use std::fs::{File, Permissions};
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::{PermissionsExt as _, chown, fchown};
use std::path::Path;
use std::process::{Child, Stdio};

use tempfile::TempDir;

use super::client_tool;
use crate::Account;

/// The most bytes of headers before a file in a tar. They are held in memory.
const MAX_HEADERS: u64 = 1 << 20;
const MAX_ERROR: u64 = 2000;

/// The SQL of an archive in the format `custom` or `tar`.
pub(super) fn file(path: &Path, format: &str, drops: bool) -> io::Result<impl Read + Send + use<>> {
    if format == "tar" {
        require_complete(File::open(path)?)?;
    }
    convert(path, &["--format", format], drops, None)
}

/// `pg_restore` never exits if a tar ends within a member that it skips.
fn require_complete(file: File) -> io::Result<()> {
    let length = file.metadata()?.len();
    let mut archive = tar::Archive::new(file);
    // As `pg_restore` reads it: without extended headers, and past empty blocks.
    archive.set_ignore_zeros(true);
    for entry in archive.entries_with_seek()?.raw(true) {
        let end = |entry: tar::Entry<'_, File>| entry.raw_file_position().checked_add(entry.size());
        let end = entry.ok().and_then(end).and_then(|end| end.checked_next_multiple_of(512));
        if end.is_none_or(|end| end > length) {
            return Err(io::Error::other("the dump is truncated or corrupt"));
        }
    }
    Ok(())
}

/// The SQL of a tar with a dump in the directory format.
///
/// The dump names its files, and not every version of `pg_restore` refuses `../…`. So it gets the directory as its
/// standard input, and may not enter the directory above it.
pub(super) fn directory(path: &Path, drops: bool) -> io::Result<impl Read + Send + use<>> {
    let account = Account::named("postgres").map_err(io::Error::other)?;
    let closed = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(path.parent().unwrap_or(path))?;
    let directory = closed.path().join("dump");
    std::fs::create_dir(&directory)?;
    chown(&directory, Some(account.uid), None)?;
    extract(File::open(path)?, &directory, account)?;
    if !directory.join("toc.dat").exists() {
        return Err(io::Error::other(
            "the tar file has no toc.dat: extract it, and restore the dump in it",
        ));
    }
    convert(&directory, &["--format=directory", "/proc/self/fd/0"], drops, Some(closed))
}

/// Extracts the dump's regular files, without their directories.
fn extract(file: File, directory: &Path, account: Account) -> io::Result<()> {
    let left = Cell::new(MAX_HEADERS);
    let mut archive = tar::Archive::new(Limited { file, left: &left });
    for entry in archive.entries()? {
        let mut entry = entry?;
        left.set(u64::MAX);
        let name = entry.path()?.file_name().map(|name| name.to_string_lossy().into_owned());
        let kind = entry.header().entry_type();
        if kind.is_gnu_sparse() {
            return Err(io::Error::other("the tar file has a sparse file: create it without -S"));
        }
        let size = match name.filter(|name| name.contains(".dat") || name.contains(".toc")) {
            Some(name) if kind.is_file() => {
                if directory.join(&name).exists() {
                    return Err(io::Error::other("the tar file has more than one dump"));
                }
                let mut file = File::create_new(directory.join(name))?;
                fchown(&file, Some(account.uid), None)?;
                io::copy(&mut entry, &mut file)?
            }
            _ => io::copy(&mut entry, &mut io::sink())?,
        };
        if size < entry.size() {
            return Err(io::Error::other("the dump is truncated"));
        }
        left.set(MAX_HEADERS);
    }
    Ok(())
}

/// A file whose reads fail beyond a limit that can change.
struct Limited<'a> {
    file: File,
    left: &'a Cell<u64>,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        let left = self.left.get().checked_sub(count as u64);
        self.left.set(left.ok_or_else(|| io::Error::other("a tar header is larger than 1 MiB"))?);
        Ok(count)
    }
}

/// The database's settings need `--create`, with which `--clean` would drop no objects. So they are a run of their own.
fn convert(
    input: &Path,
    source: &[&str],
    drops: bool,
    files: Option<TempDir>,
) -> io::Result<io::Chain<PgRestore, PgRestore>> {
    let settings = PgRestore::start(input, &["--create", "--use-list=/dev/null"], source)?;
    let options: &[&str] = if drops { &["--clean", "--if-exists"] } else { &[] };
    let mut objects = PgRestore::start(input, options, source)?;
    objects.files = files;
    Ok(settings.chain(objects))
}

/// The output of `pg_restore`. It ends with an error unless the process succeeded.
struct PgRestore {
    child: Child,
    errors: File,
    /// The extracted files, which are deleted with this value.
    files: Option<TempDir>,
}

impl PgRestore {
    fn start(input: &Path, options: &[&str], source: &[&str]) -> io::Result<Self> {
        let mut command = client_tool("pg_restore").map_err(io::Error::other)?.into_std();
        let errors = tempfile::tempfile()?;
        command.args(["--no-owner", "--no-acl", "--file=-"]).args(options).args(source);
        command.stdin(File::open(input)?).stdout(Stdio::piped()).stderr(errors.try_clone()?);
        Ok(Self { child: command.spawn()?, errors, files: None })
    }
}

impl Read for PgRestore {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.child.stdout.as_mut().map_or(Ok(0), |stdout| stdout.read(buffer))?;
        if count > 0 || buffer.is_empty() || self.child.wait()?.success() {
            return Ok(count);
        }
        let mut text = Vec::new();
        self.errors.rewind()?;
        self.errors.by_ref().take(MAX_ERROR).read_to_end(&mut text)?;
        let (status, text) = (self.child.wait()?, String::from_utf8_lossy(&text));
        Err(io::Error::other(format!("pg_restore failed ({status}): {}", text.trim())))
    }
}

impl Drop for PgRestore {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        drop(self.files.take());
    }
}
