//! Copies raw bytes in both directions between two connections until both directions have ended.

use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};

/// The buffer of each direction.
const BUFFER: usize = 16 * 1024;

/// Copies until both sides have closed. When one direction ends, the other one stays open. Returns whether
/// the connection has ended normally, with data from the backend.
pub(crate) async fn tunnel<A, B>(mut client: A, mut backend: B) -> bool
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    match copy_bidirectional_with_sizes(&mut client, &mut backend, BUFFER, BUFFER).await {
        Ok((sent, received)) => {
            tracing::trace!(sent, received, "tunnel ended");
            received > 0
        }
        Err(error) => {
            tracing::debug!(%error, "tunnel broke");
            false
        }
    }
}
