//! Runs a program of squashfs-tools and reports its failure.

use std::io::{self, Read as _};
use std::process::{Child, Command, Stdio};
use std::thread;

use crate::Error;

const MAX_STDERR: u64 = 4096;

/// Starts `command` and passes its process to `work`. If `work` fails, the process is killed. Its own failure takes
/// precedence, because that also breaks the pipes that `work` uses.
pub(crate) fn run<T>(
    tool: &'static str,
    command: &mut Command,
    work: impl FnOnce(&mut Child) -> Result<T, Interrupted>,
) -> Result<T, Error> {
    let failed = |cause| Error::Run { tool, cause };
    let mut child = command.stderr(Stdio::piped()).spawn().map_err(failed)?;
    let stderr = child.stderr.take();
    thread::scope(|scope| {
        let reader = scope.spawn(move || {
            let mut start = Vec::new();
            if let Some(mut stderr) = stderr {
                drop(stderr.by_ref().take(MAX_STDERR).read_to_end(&mut start));
                drop(io::copy(&mut stderr, &mut io::sink()));
            }
            start
        });
        let result = work(&mut child);
        if matches!(result, Err(Interrupted::Cancelled(_))) {
            drop(child.kill());
        }
        let status = child.wait().map_err(failed)?;
        let stderr = reader.join().unwrap_or_default();
        match result {
            Err(Interrupted::Cancelled(error)) => Err(error),
            _ if !status.success() => {
                let message = format!("{} ({status})", String::from_utf8_lossy(&stderr).trim());
                Err(Error::Tool { tool, message })
            }
            Err(Interrupted::Pipe(cause)) => Err(failed(cause)),
            Ok(value) => Ok(value),
        }
    })
}

/// Why the work with a process ended early.
#[derive(Debug)]
pub(crate) enum Interrupted {
    /// The process closed a pipe, so it is exiting.
    Pipe(io::Error),
    /// The process is still running, and no longer needed.
    Cancelled(Error),
}

impl From<io::Error> for Interrupted {
    fn from(error: io::Error) -> Self {
        Self::Pipe(error)
    }
}
