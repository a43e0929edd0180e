//! `dump` and `restore` through a resource's provider.

use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use controller_api::{ClientError, Transfer, TransferEvent};
use futures_util::TryStreamExt as _;
use kit_ids::ResourceId;
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

use crate::attached::{Output, unless_interrupted};
use crate::connection::Controller;
use crate::context::{Context, write_all};
use crate::error::{Error, Result};
use crate::progress::Progress;

const CHUNK_SIZE: usize = 64 << 10;

/// A provider, and one of its resources.
type Database<'a> = (&'a str, &'a ResourceId);

/// The path of `--file`; None for standard output, which must not be a terminal unless the dump `is_text`.
pub(in crate::commands) fn output_file(
    file: Option<PathBuf>,
    is_text: bool,
    context: &Context<'_>,
) -> Result<Option<PathBuf>> {
    if file.is_none() && !is_text && io::stdout().is_terminal() {
        return Err(Error::msg("refusing to write a binary dump to a terminal")
            .hint("use --file or redirect the output"));
    }
    let file = file.filter(|file| file.as_os_str() != "-");
    Ok(file.map(|file| context.environment.directory.join(file)))
}

/// The progress line would garble a dump that goes to the terminal.
pub(in crate::commands) fn dump_progress(file: Option<&Path>, quiet: bool) -> Progress {
    Progress::new(quiet || file.is_none() && io::stdout().is_terminal())
}

/// Writes a dump to a private file that appears only when it is complete, or to standard output.
pub(in crate::commands) async fn dump(
    controller: &Controller,
    (provider, id): Database<'_>,
    file: Option<&Path>,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let progress = dump_progress(file, quiet);
    let mut file = file.map(Output::begin_private).transpose()?;
    let output: &mut dyn Write = match &mut file {
        Some(file) => file,
        None => &mut *context.streams.out,
    };
    let receive = async {
        let mut transfer = controller.dump_resource(provider, id).await?;
        loop {
            match transfer.next_event().await? {
                TransferEvent::Data(bytes) => write_all(&mut progress.counting(output), bytes)?,
                TransferEvent::Progress(phase) => progress.set_phase(&phase),
                TransferEvent::Done { warnings } => return Ok(warnings),
            }
        }
    };
    let warnings = unless_interrupted("the dump was interrupted", receive).await;
    progress.end();
    let warnings = warnings.map_err(Error::plain)?;
    file.map_or(Ok(()), Output::finish)?;
    warn(&warnings, context)
}

/// A dump to restore.
pub(in crate::commands) struct Input {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    length: Option<u64>,
}

impl Input {
    /// Opens the file, or standard input.
    pub(in crate::commands) async fn open(
        file: Option<PathBuf>,
        context: &Context<'_>,
    ) -> Result<Self> {
        let Some(name) = file.filter(|file| file.as_os_str() != "-") else {
            if io::stdin().is_terminal() {
                return Err(Error::msg("no dump to restore: standard input is a terminal")
                    .hint("use --file or redirect the input"));
            }
            return Ok(Self { reader: Box::new(tokio::io::stdin()), length: None });
        };
        let failed = || Error::io(format!("cannot read {}", name.display()));
        let file = tokio::fs::File::open(context.environment.directory.join(&name)).await;
        let file = file.map_err(failed())?;
        let metadata = file.metadata().await.map_err(failed())?;
        if metadata.is_dir() {
            return Err(failed()(io::ErrorKind::IsADirectory.into()).hint("a dump is one file"));
        }
        Ok(Self { reader: Box::new(file), length: metadata.is_file().then_some(metadata.len()) })
    }
}

/// Replaces the resource's data with a dump.
pub(in crate::commands) async fn restore(
    controller: &Controller,
    (provider, id): Database<'_>,
    input: Input,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let progress = Progress::new(quiet);
    if let Some(length) = input.length {
        progress.set_total(length);
    }
    let counter = progress.clone();
    let body = ReaderStream::with_capacity(input.reader, CHUNK_SIZE)
        .inspect_ok(move |bytes| counter.add(bytes.len()));
    let started = controller.load_resource(provider, id, |request| request.body_stream(body));
    finish(started, &progress, context).await.map_err(|error| {
        let is_refused = matches!(
            &error,
            Error::Controller(ClientError::Api { status, .. }) if status.is_client_error()
        );
        error.plain().hint(if is_refused {
            "nothing was restored; fix the cause, then restore again"
        } else {
            "the data may have changed: check it, or restore again"
        })
    })
}

/// Waits for the result of a restore or copy, and prints its warnings.
pub(in crate::commands) async fn finish(
    started: impl Future<Output = Result<Transfer, ClientError>>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let work = async { Ok(started.await?.finish(|phase| progress.set_phase(phase)).await?) };
    let warnings = unless_interrupted("interrupted", work).await;
    progress.end();
    warn(&warnings?, context)
}

fn warn(warnings: &[String], context: &mut Context<'_>) -> Result<()> {
    warnings.iter().try_for_each(|warning| context.stderr(format!("warning: {warning}")))
}
