//! Converts the custom, tar and directory formats to SQL with `pg_restore`, which runs without credentials.

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::{Child, Stdio};

use super::client_tool;
use crate::Account;

const MAX_ERROR: u64 = 2000;

/// The SQL of an archive in the custom format.
pub(super) fn custom(path: &Path, drops: bool) -> io::Result<impl Read + Send + use<>> {
    convert(path, &["--format=custom"], drops)
}

/// The SQL of a dump in the directory format, which is also what the tar format extracts to.
///
/// The dump names its files, and not every version of `pg_restore` refuses `../…`. So it gets the directory as its
/// standard input, and may not enter the directory above the extracted files.
pub(super) fn directory(path: &Path, drops: bool) -> io::Result<impl Read + Send + use<>> {
    let owner = Some(Account::named("postgres").map_err(io::Error::other)?.uid);
    chown(path, owner, None)?;
    for file in path.read_dir()? {
        let file = file?;
        chown(file.path(), owner, None)?;
        // The table of contents of a tar calls a list of large objects `N.dat`, but stores it as `blobs_N.toc`.
        let name = file.file_name().to_string_lossy().into_owned();
        if let Some(id) = name.strip_prefix("blobs_").and_then(|name| name.strip_suffix(".toc")) {
            std::fs::hard_link(file.path(), path.join(format!("{id}.dat")))?;
        }
    }
    convert(path, &["--format=directory", "/proc/self/fd/0"], drops)
}

/// The database's owner, settings and privileges need `--create`, with which `--clean` would drop no objects. So with
/// `drops`, the first two are a run of their own, and the database keeps its privileges.
fn convert(input: &Path, source: &[&str], drops: bool) -> io::Result<Box<dyn Read + Send>> {
    if !drops {
        return Ok(Box::new(PgRestore::start(input, &["--create"], source)?));
    }
    let settings = PgRestore::start(input, &["--create", "--use-list=/dev/null"], source)?;
    let objects = PgRestore::start(input, &["--no-owner", "--clean", "--if-exists"], source)?;
    Ok(Box::new(settings.chain(objects)))
}

/// The output of `pg_restore`. It ends with an error unless the process succeeded.
struct PgRestore {
    child: Child,
    errors: File,
}

impl PgRestore {
    fn start(input: &Path, options: &[&str], source: &[&str]) -> io::Result<Self> {
        let mut command = client_tool("pg_restore").map_err(io::Error::other)?.into_std();
        let errors = tempfile::tempfile()?;
        command.arg("--file=-").args(options).args(source);
        command.stdin(File::open(input)?).stdout(Stdio::piped()).stderr(errors.try_clone()?);
        Ok(Self { child: command.spawn()?, errors })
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
    }
}
