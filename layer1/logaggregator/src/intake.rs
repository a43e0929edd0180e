//! Receives lines from hosts over TCP in octet-counted frames. An invalid line is dropped, an invalid frame
//! closes its connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use kit_syslog::FrameCodec;
use kit_tasks::Tasks;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::codec::FramedRead;

use crate::line::Line;
use crate::store::Store;

/// Most connections at a time; each host has one. Further ones wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 4096;

/// Pause after a failed accept. It fails when there are no file descriptors left, and would fail again at
/// once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The interval of TCP keep-alive, which closes connections of lost hosts. A host may have nothing to send
/// for days.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Accepts connections until the tasks are stopped.
pub(crate) fn start(tasks: &Tasks, listener: TcpListener, store: Store) {
    let node = tasks.clone();
    tasks.spawn_until_stop("syslog", async move {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Ok(permit) = permits.clone().acquire_owned().await {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let host = receive(stream, peer, store.clone(), permit);
                    node.spawn_until_stop("host", host);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from a host");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
}

async fn receive(stream: TcpStream, peer: SocketAddr, store: Store, _permit: OwnedSemaphorePermit) {
    keep_alive(&stream);
    let mut frames = FramedRead::new(stream, FrameCodec::stream());
    let (mut taken, mut dropped) = (0_u64, 0_u64);
    while let Some(frame) = frames.next().await {
        match frame.map(|frame| Line::parse(&frame)) {
            Ok(Ok(line)) => {
                store.insert(line);
                taken += 1;
            }
            Ok(Err(error)) => {
                // Only the first invalid line is logged: such a sender mostly gets every line wrong.
                if dropped == 0 {
                    tracing::warn!(%peer, %error, "line dropped");
                }
                dropped += 1;
            }
            Err(error) => {
                tracing::warn!(%peer, %error, "host's connection closed");
                break;
            }
        }
    }
    tracing::debug!(%peer, taken, dropped, "host left");
}

fn keep_alive(stream: &TcpStream) {
    let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    // This fails only if the connection is closed, which the first read notices.
    drop(socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive));
}
