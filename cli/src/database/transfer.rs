//! `dump` and `restore` through a resource's provider.

use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use controller_api::{ClientError, REASON_STATEMENT_FAILED, Transfer, TransferEvent};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use kit_ids::ResourceId;
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;

use crate::attached::{Output, unless_interrupted};
use crate::connection::Controller;
use crate::context::{Context, write_all};
use crate::error::{Error, Result};
use crate::progress::Progress;

const CHUNK_SIZE: usize = 64 << 10;
/// The exit status after a statement of a dump failed, as in psql.
pub(crate) const STATEMENT_FAILED: u8 = 3;

/// A provider, and one of its resources.
type Database<'a> = (&'a str, &'a ResourceId);

/// The path of `--file`; None for standard output, which must not be a terminal unless the dump `is_text`.
pub(crate) fn output_file(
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
pub(crate) fn dump_progress(file: Option<&Path>, quiet: bool) -> Progress {
    Progress::new(quiet || file.is_none() && io::stdout().is_terminal())
}

/// Writes a dump to a private file that appears only when it is complete, or to standard output.
pub(crate) async fn dump(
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
    let warnings = warnings?;
    file.map_or(Ok(()), Output::finish)?;
    context.warn(warnings)
}

/// A dump to restore.
pub(crate) struct Input {
    chunks: BoxStream<'static, io::Result<Bytes>>,
    length: Option<u64>,
    /// The bytes of a redirected file or a directory, which may differ from those that are sent.
    estimate: Option<u64>,
}

/// The size of a file, or of the files of a dump's directory, down to `depth` levels.
fn size_of_dump(path: &Path, depth: u32) -> u64 {
    let Ok(metadata) = std::fs::metadata(path) else { return 0 };
    if !metadata.is_dir() || depth == 0 {
        return if metadata.is_file() { metadata.len() } else { 0 };
    }
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| size_of_dump(&entry.path(), depth - 1)).sum()
}

impl Input {
    /// Opens the file, the directory that `pg_dump` or `mongodump` wrote, or standard input.
    pub(crate) async fn open(file: Option<PathBuf>, context: &Context<'_>) -> Result<Self> {
        let Some(name) = file.filter(|file| file.as_os_str() != "-") else {
            if io::stdin().is_terminal() {
                return Err(Error::msg("no dump to restore: standard input is a terminal")
                    .hint("use --file or redirect the input"));
            }
            let chunks = ReaderStream::with_capacity(tokio::io::stdin(), CHUNK_SIZE).boxed();
            let estimate = Some(size_of_dump(Path::new("/dev/stdin"), 0)).filter(|size| *size > 0);
            return Ok(Self { chunks, length: None, estimate });
        };
        let failed = || Error::io(format!("cannot read {}", name.display()));
        let path = context.environment.directory.join(&name);
        if path.join("toc.dat").is_file() || has_collections(&path, 1) {
            let estimate = Some(size_of_dump(&path, 2));
            return Ok(Self { chunks: pack(path), length: None, estimate });
        }
        let file = tokio::fs::File::open(path).await.map_err(failed())?;
        let metadata = file.metadata().await.map_err(failed())?;
        if metadata.is_dir() {
            return Err(failed()(io::ErrorKind::IsADirectory.into())
                .hint("a dump is one file, or the directory that pg_dump or mongodump wrote"));
        }
        let chunks = ReaderStream::with_capacity(file, CHUNK_SIZE).boxed();
        Ok(Self { chunks, length: metadata.is_file().then_some(metadata.len()), estimate: None })
    }

    fn into_body(
        self,
        progress: &Progress,
    ) -> impl Stream<Item = io::Result<Bytes>> + Send + use<> {
        if let Some(length) = self.length {
            progress.set_total(length);
        }
        let counter = progress.clone();
        self.chunks.inspect_ok(move |bytes| counter.add(bytes.len()))
    }
}

/// Whether a directory, or one up to `depth` levels below it, has files of `mongodump`.
fn has_collections(directory: &Path, depth: u8) -> bool {
    directory.read_dir().into_iter().flatten().flatten().any(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        [".bson", ".metadata.json"].iter().any(|end| name.trim_end_matches(".gz").ends_with(end))
            || depth > 0 && has_collections(&entry.path(), depth - 1)
    })
}

/// A tar of a directory. An error ends the stream with that error, which aborts the upload.
fn pack(directory: PathBuf) -> BoxStream<'static, io::Result<Bytes>> {
    struct Chunks(mpsc::Sender<io::Result<Bytes>>);

    impl Write for Chunks {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
            sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let (sender, mut receiver) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let mut tar = tar::Builder::new(Chunks(sender.clone()));
        tar.sparse(false);
        if let Err(error) = tar.append_dir_all(".", directory) {
            drop(sender.blocking_send(Err(error)));
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
}

/// Replaces the resource's data with a dump. PostgreSQL does so in one transaction, which keeps the other objects
/// unless `clean` is set.
pub(crate) async fn restore(
    controller: &Controller,
    (provider, id): Database<'_>,
    input: Input,
    clean: bool,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let progress = Progress::new(quiet);
    let size = input.length.or(input.estimate);
    let body = input.into_body(&progress);
    let clean = (provider == super::POSTGRES.provider).then_some(clean);
    let started = controller.load_dump(provider, id, clean, size, |it| it.body_stream(body));
    finish(started, &progress, context).await.map_err(not_restored)
}

fn not_restored(error: Error) -> Error {
    const UNCHANGED: &str = "nothing was restored; fix the cause, then restore again";
    if let Error::Controller(ClientError::Api { status, error }) = &error
        && status.is_client_error()
    {
        let is_statement = error.reason() == Some(REASON_STATEMENT_FAILED);
        let status = if is_statement { STATEMENT_FAILED } else { 1 };
        return Error::Ended { message: error.message.clone(), status }.hint(UNCHANGED);
    }
    error.hint("the data may have changed: check it, or restore again")
}

/// Waits for the result of a restore or copy, and prints its warnings.
pub(crate) async fn finish(
    started: impl Future<Output = Result<Transfer, ClientError>>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let work = async { Ok(started.await?.finish(|phase| progress.set_phase(phase)).await?) };
    let warnings = unless_interrupted("interrupted", work).await;
    progress.end();
    context.warn(warnings?)
}
