//! The source of a copy: how its host opens it, and the blocking client with which the target reads it.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use host_api::{HostClient, VolumeCopy, VolumeInfo};
use kit_http::{ClientError, Request, encode_component};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::blocks::BlockRequest;
use crate::volumes::disk::Disk;
use crate::volumes::{VolumeError, Volumes, with_disk};

/// How long the source may be silent. It sends a heartbeat while it reads.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// The query of the requests below `/storage/moves/ID/source`.
#[derive(Debug, Deserialize)]
pub(crate) struct SourceQuery {
    pub(crate) volume: String,
    /// The move must have sealed the volume, and no job may use it.
    pub(crate) is_final: bool,
    #[serde(default)]
    pub(crate) checksums: bool,
}

/// The response to `GET /storage/moves/ID/source`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(super) volume: VolumeInfo,
    /// The layout of its disk; empty if it has no size.
    pub(super) layout: String,
}

impl Volumes {
    /// Opens the root directory of the volume that a move copies.
    pub(crate) async fn open_source(
        &self,
        id: &str,
        query: &SourceQuery,
    ) -> Result<(File, Description), VolumeError> {
        let known = self.known.lock().await;
        let sealed = self.moves.record(id).filter(|record| {
            record.state == host_api::VolumeMoveState::Sealed
                && record.volume.id == query.volume
                && self.move_dir(id).exists()
        });
        let (volume, dir) = match (sealed, known.get(&query.volume)) {
            (Some(record), _) => (record.volume, self.move_dir(id)),
            (None, None) => return Err(VolumeError::Unknown(query.volume.clone())),
            (None, Some(info)) if query.is_final => {
                return Err(VolumeError::NotSealed(info.id.clone()));
            }
            (None, Some(info)) => (info.clone(), self.dir.join(&info.id)),
        };
        if volume.size == 0 {
            return Ok((File::open(dir)?, Description { volume, layout: String::new() }));
        }
        with_disk(&dir, Disk::mount).await?;
        let disk = Disk::of(&dir);
        let layout = disk.layout()?.to_string();
        Ok((File::open(disk.mount_point())?, Description { volume, layout }))
    }
}

/// The client of a source. An error of the source is an `io::Error` that contains a `ClientError`.
pub(super) struct Source {
    client: HostClient,
    path: String,
    query: String,
    runtime: Handle,
    cancel: CancellationToken,
}

impl Source {
    pub(super) fn new(
        client: HostClient,
        id: &str,
        copy: &VolumeCopy,
        cancel: CancellationToken,
    ) -> Self {
        let path = format!("/storage/moves/{id}/source");
        let query = format!("volume={}&is_final={}", encode_component(&copy.volume), copy.is_final);
        Self { client, path, query, runtime: Handle::current(), cancel }
    }

    pub(super) fn describe(&self) -> io::Result<Description> {
        let request = Request::get(&format!("{}?{}", self.path, self.query));
        self.wait(self.client.http().call(request.timeout(IDLE_TIMEOUT)))
    }

    pub(super) fn listing(&self, checksums: bool) -> io::Result<Body<'_>> {
        let path = format!("{}/listing?{}&checksums={checksums}", self.path, self.query);
        self.open(Request::get(&path))
    }

    pub(super) fn blocks(&self, blocks: &BlockRequest) -> io::Result<BufReader<Body<'_>>> {
        let path = format!("{}/blocks?{}", self.path, self.query);
        let request = Request::new(http::Method::POST, &path).json(blocks);
        self.open(request.map_err(io::Error::other)?).map(BufReader::new)
    }

    /// Fails once the copy is cancelled.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.cancel.is_cancelled() { Err(cancelled()) } else { Ok(()) }
    }

    fn open(&self, request: Request) -> io::Result<Body<'_>> {
        let response = self.wait(self.client.http().send(request.timeout(IDLE_TIMEOUT)))?;
        let chunks = response.into_stream(Some(IDLE_TIMEOUT)).fuse().boxed();
        Ok(Body { source: self, chunks, unread: Bytes::new() })
    }

    fn wait<T>(&self, work: impl Future<Output = Result<T, ClientError>>) -> io::Result<T> {
        let done = self.runtime.block_on(self.cancel.run_until_cancelled(work));
        done.ok_or_else(cancelled)?.map_err(io::Error::other)
    }
}

fn cancelled() -> io::Error {
    io::Error::other("the copy was cancelled")
}

/// A response of the source.
pub(super) struct Body<'a> {
    source: &'a Source,
    chunks: BoxStream<'static, Result<Bytes, ClientError>>,
    unread: Bytes,
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let chunks = &mut self.chunks;
            let next = self.source.wait(async { chunks.next().await.transpose() })?;
            let Some(chunk) = next else { return Ok(0) };
            self.unread = chunk;
        }
        let length = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
