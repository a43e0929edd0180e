//! `flynn cp`: copies files and directories from and to a job. The job may be hostile, so its archive is confined to
//! the one name that was requested.

use std::io::{self, BufReader, PipeWriter, Write};
use std::path::{Path, PathBuf, is_separator};

use controller_api::{CopyDirection, NewCopy};
use kit_archive::root_name;
use kit_http::Upgraded;

use crate::attached::{self, Source};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::Progress;

/// Copy a file or directory from or to a job or its volume
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn cp [-q] <job>:<path> <local-path>\n\
    flynn cp [-q] <local-path> <job>:<path>")]
pub(crate) struct Args {
    #[arg(short, long)]
    quiet: bool,
    /// No effect: directories are always copied recursively
    #[arg(short, long)]
    recursive: bool,
    /// A local path, or JOB:PATH such as web:/data; DIRECTORY/. copies a directory's contents
    source: String,
    /// An existing directory to copy into, or the name of the copy
    destination: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (direction, (job, path), local) = match (remote(&args.source), remote(&args.destination)) {
        (Some(remote), None) => (CopyDirection::Download, remote, &args.destination),
        (None, Some(remote)) => (CopyDirection::Upload, remote, &args.source),
        (source, _) => {
            let hint = match source {
                Some(_) => "write a local path that contains a colon as ./NAME",
                None => "for example: flynn cp web:/data/app.db .",
            };
            return Err(Error::msg("exactly one of the two paths must be JOB:PATH").hint(hint));
        }
    };
    if path.is_empty() || local.is_empty() {
        return Err(Error::msg("a path is empty").hint("use . for the working directory"));
    }
    if local == "-" {
        return Err(Error::msg("cannot copy from stdin or to stdout")
            .hint(format!("to print a file: flynn exec {job} cat {path}"))
            .hint("for a local file named -, write ./-"));
    }
    let local = context.environment.directory.join(local);
    let (controller, app) = context.controller_and_app()?;
    let job = &crate::job::expand_job_id(&controller, &app, job).await?;
    let copy = NewCopy { direction, path: path.to_owned() };
    let connect = async { controller.copy_files(&app, job, &copy).await.map_err(Error::from) };
    let progress = Progress::new(args.quiet);
    let copied = match direction {
        CopyDirection::Download => download(connect, path.into(), local, &progress, context).await,
        CopyDirection::Upload => upload(connect, local, &progress, context).await,
    };
    if path.starts_with('~') || path.contains(['*', '?']) {
        return copied.map_err(|error| error.hint("~, * and ? are not expanded in a job's paths"));
    }
    copied
}

/// Splits `JOB:PATH`. A local path with a colon can be written as `./a:b`. On Windows, one letter is a drive.
pub(crate) fn remote(text: &str) -> Option<(&str, &str)> {
    let (job, path) = text.split_once(':')?;
    let is_drive =
        cfg!(windows) && matches!(job.as_bytes(), [letter] if letter.is_ascii_alphabetic());
    (!job.is_empty() && !job.contains(is_separator) && !is_drive).then_some((job, path))
}

async fn upload(
    connect: impl Future<Output = Result<Upgraded>>,
    source: PathBuf,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let root = kit_archive::open_source(&source);
    let root = root.map_err(Error::io(format!("cannot read {}", source.display())))?;
    let counter = progress.clone();
    let input = Source::Made(Box::new(move |output| {
        kit_archive::pack(root, root_name(&source), counter.counting(output), warn)
    }));
    attached::enter(connect, false, input, None, progress, context).await
}

async fn download(
    connect: impl Future<Output = Result<Upgraded>>,
    source: PathBuf,
    destination: PathBuf,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let (reader, writer) = io::pipe().map_err(Error::io("cannot create a pipe"))?;
    let failure = Error::io(format!("cannot copy to {}", destination.display()));
    let extraction = tokio::task::spawn_blocking(move || {
        kit_archive::extract(BufReader::new(reader), &destination, Some(root_name(&source)), warn)
    });
    let mut pipe = Pipe { writer, is_broken: false };
    let sent =
        attached::enter(connect, false, Source::Nothing, Some(&mut pipe), progress, context).await;
    let Pipe { writer, is_broken } = pipe;
    drop(writer);
    match (sent, extraction.await.map_err(io::Error::other).flatten()) {
        // The job's failure explains why the archive is truncated.
        (Err(error), _) if !is_broken => Err(error),
        (_, Err(error)) => Err(failure(error)),
        (sent, Ok(())) => sent,
    }
}

/// The input of the extraction, which remembers whether that has stopped reading.
struct Pipe {
    writer: PipeWriter,
    is_broken: bool,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write(bytes).inspect_err(|_| self.is_broken = true)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs on the thread that reads or writes the files.
fn warn(path: &Path) {
    let kind = if cfg!(windows) { "symbolic link or special file" } else { "special file" };
    let _ = writeln!(io::stderr(), "warning: skipping the {kind} {path:?}");
}
