//! Creates a squashfs file from a tar stream or a directory, and verifies it.

use std::fs;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::thread;

use crate::Error;
use crate::contents::{BUFFER, Contents};
use crate::read_back::{compare, compare_with_directory};
use crate::tool::{self, Interrupted};

/// By default, sqfstar packs the ends of large files into fragments. Before version 4.7, that races with its check for
/// duplicates: files that share their full blocks are then stored with wrong content, and the exit status is 0.
const NO_TAIL_PACKING: &str = "-no-tailends";
/// Limits sqfstar's memory use, which counts towards a job's limit.
const QUEUE: &str = "128M";

/// The modification times in a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Times {
    /// Those of the tar stream.
    Kept,
    /// All zero, so that the same files give the same layer.
    Zero,
    /// Those of the tar stream, but no later than this Unix time. The same stream gives the same layer.
    ClampedTo(u64),
}

/// Creates `file`, compressed with lz4, from the tar stream that `write` produces. The inner result is that of `write`.
/// After any error, the file does not exist.
pub fn from_tar<T, E>(
    file: &Path,
    times: Times,
    write: impl FnOnce(&mut dyn Write) -> Result<T, E>,
) -> Result<Result<T, E>, Error> {
    pack_tar(sqfstar(file, times, &[NO_TAIL_PACKING]), file, write)
}

/// Creates `file` from a directory, with these options of mksquashfs. All times are zero. After an error, the file does
/// not exist.
pub fn from_directory(root: &Path, file: &Path, options: &[&str]) -> Result<(), Error> {
    let mut command = Command::new("mksquashfs");
    command.args([root, file]).args(["-noappend", "-no-progress", "-quiet"]).args(options);
    command.env("SOURCE_DATE_EPOCH", "0").stdin(Stdio::null()).stdout(Stdio::null());
    tool::run("mksquashfs", &mut command, |_| Ok(()))
        .and_then(|()| compare_with_directory(Command::new("unsquashfs"), file, root))
        .inspect_err(|_| drop(fs::remove_file(file)))
}

fn sqfstar(file: &Path, times: Times, options: &[&str]) -> Command {
    let mut command = Command::new("sqfstar");
    command.args(["-force", "-no-progress", "-quiet", "-comp", "lz4", "-mem", QUEUE]).args(options);
    command.args(["-root-mode", "755", "-root-uid", "0", "-root-gid", "0"]).arg(file);
    match times {
        Times::Kept => command.env_remove("SOURCE_DATE_EPOCH"),
        Times::Zero => command.env("SOURCE_DATE_EPOCH", "0"),
        Times::ClampedTo(time) => command.env("SOURCE_DATE_EPOCH", time.to_string()),
    };
    command
}

fn pack_tar<T, E>(
    mut sqfstar: Command,
    file: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<T, E>,
) -> Result<Result<T, E>, Error> {
    let mut write_error = None;
    let packed =
        tool::run("sqfstar", sqfstar.stdin(Stdio::piped()).stdout(Stdio::null()), |child| {
            let stdin = child.stdin.take().ok_or(io::Error::from(io::ErrorKind::BrokenPipe))?;
            let (reader, writer) = io::pipe()?;
            let (written, recorded) = thread::scope(|scope| {
                let recorder = scope.spawn(|| record(reader, stdin));
                let written = write(&mut BufWriter::with_capacity(BUFFER, writer));
                (written, recorder.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            });
            match (written, recorded) {
                (_, Err(error @ Interrupted::Pipe(_))) | (Ok(_), Err(error)) => Err(error),
                (Ok(value), Ok(contents)) => Ok((value, contents)),
                (Err(error), _) => {
                    write_error = Some(error);
                    Err(Interrupted::Cancelled(Error::Input(io::ErrorKind::UnexpectedEof.into())))
                }
            }
        });
    let verified = packed.and_then(|(value, contents)| {
        compare(Command::new("unsquashfs"), file, &contents).map(|()| value)
    });
    verified.map(Ok).or_else(|error| {
        drop(fs::remove_file(file));
        write_error.map(Err).ok_or(error)
    })
}

/// Passes the tar stream to sqfstar and records its contents. The stream is read to its end, unless sqfstar exits early.
fn record(from: impl Read, to: ChildStdin) -> Result<Contents, Interrupted> {
    let mut tee = BufReader::with_capacity(BUFFER, Tee { from, to, write_error: None });
    let contents = Contents::from_tar(&mut tee);
    let Tee { mut from, mut to, write_error } = tee.into_inner();
    // sqfstar may also exit before it has read the padding after the last entry.
    if let Some(error) = write_error.filter(|_| contents.is_err()) {
        return Err(error.into());
    }
    drop(io::copy(&mut from, &mut to));
    drop(io::copy(&mut from, &mut io::sink()));
    contents.map_err(|error| Interrupted::Cancelled(Error::Input(error)))
}

/// Copies what is read from it to a process.
struct Tee<R> {
    from: R,
    to: ChildStdin,
    write_error: Option<io::Error>,
}

impl<R: Read> Read for Tee<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.write_error.is_some() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let count = self.from.read(buffer)?;
        self.write_error = self.to.write_all(&buffer[..count]).err();
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
