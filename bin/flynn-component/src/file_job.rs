//! A job that streams one file of the blob store to or from the attached client. `flynn export` and `flynn import` use
//! it, because the blob store is not reachable from outside the cluster.

use std::io;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use clap::Subcommand;
use futures_util::{StreamExt as _, stream};
use kit_http::{Client, Request};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

const STORE: &str = "http://blobstore.discoverd";
/// How long a download may stall.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_SIZE: usize = 256 << 10;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum FileCommand {
    /// Writes a file to standard output
    Get {
        /// Its name in the store, such as /slugs/layers/ID.squashfs
        name: String,
    },
    /// Stores standard input as a file
    Put {
        /// Its name in the store
        name: String,
        /// Its length in bytes; shorter input is rejected
        length: u64,
    },
}

/// Runs the command, authenticating with `key`.
pub(crate) async fn run(command: FileCommand, key: Option<String>) -> anyhow::Result<()> {
    let url = std::env::var("BLOBSTORE_URL").unwrap_or_else(|_| STORE.to_owned());
    let builder = key.into_iter().fold(Client::builder(&url), |builder, key| builder.key(key));
    let store = builder.build()?;
    match command {
        FileCommand::Get { name } => get(&store, &name).await,
        FileCommand::Put { name, length } => put(&store, &name, length).await,
    }
}

async fn get(store: &Client, name: &str) -> anyhow::Result<()> {
    let mut chunks =
        Box::pin(store.send(Request::get(name)).await?.into_stream(Some(READ_TIMEOUT)));
    let mut output = tokio::io::stdout();
    while let Some(chunk) = chunks.next().await {
        output.write_all(&chunk?).await?;
    }
    output.flush().await.context("cannot write to stdout")
}

/// Skips files that already exist, since their names are digests.
async fn put(store: &Client, name: &str, length: u64) -> anyhow::Result<()> {
    if store.send(Request::new(http::Method::HEAD, name)).await.is_ok() {
        return Ok(());
    }
    let body = stream::unfold(Some((tokio::io::stdin(), length)), |state| async move {
        let (mut input, left) = state.filter(|(_, left)| *left > 0)?;
        let chunk = chunk(&mut input, left).await;
        let left = chunk.as_ref().map_or(0, |chunk| left - chunk.len() as u64);
        Some((chunk, Some((input, left))))
    });
    let put = Request::new(http::Method::PUT, name).body_stream(body).timeout(UPLOAD_TIMEOUT);
    store.send(put).await.with_context(|| format!("cannot store {name}"))?;
    Ok(())
}

/// Reads the next chunk. A premature EOF is an error, which makes the store discard the upload.
async fn chunk(input: &mut (impl AsyncRead + Unpin), left: u64) -> io::Result<Bytes> {
    let mut chunk = vec![0; usize::try_from(left).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE)];
    match input.read(&mut chunk).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        count => {
            chunk.truncate(count);
            Ok(chunk.into())
        }
    }
}
