//! A connection to a backend on which a failed write does not lose the response. A program that refuses an
//! upload (413) responds and closes before it has read everything, so that the next write fails while the
//! response is still unread. Write errors are therefore reported only after everything was read.

use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd as _, BorrowedFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::small_writes::poll_write_slices;

#[derive(Debug)]
pub(crate) struct BackendStream {
    stream: TcpStream,
    state: State,
    first_byte: Option<oneshot::Sender<u8>>,
    socket: SocketHandle,
}

/// Access to the socket of a connection that another task runs. It is empty once the connection is closed.
#[derive(Clone, Debug)]
pub(crate) struct SocketHandle(Arc<Mutex<Option<RawFd>>>);

impl SocketHandle {
    /// Whether the peer's kernel has yet to acknowledge some of what was written (`SIOCOUTQ` in tcp(7)).
    #[expect(unsafe_code, reason = "no library in use has this ioctl")]
    pub(crate) fn has_unacknowledged(&self) -> bool {
        let socket = self.0.lock();
        let Some(fd) = *socket else { return false };
        let mut bytes: libc::c_int = 0;
        // SAFETY: the lock keeps the socket open, and the kernel writes one integer.
        let done = unsafe { libc::ioctl(fd, libc::TIOCOUTQ, &raw mut bytes) };
        done == 0 && bytes > 0
    }

    /// Makes closing the connection discard its unacknowledged data. The kernel would keep retransmitting it.
    #[expect(unsafe_code, reason = "the connection's task owns the socket")]
    pub(crate) fn discard_on_close(&self) {
        let socket = self.0.lock();
        let Some(fd) = *socket else { return };
        // SAFETY: the lock keeps the socket open.
        let fd = unsafe { BorrowedFd::borrow_raw(fd) };
        drop(SockRef::from(&fd).set_linger(Some(Duration::ZERO)));
    }
}

impl Drop for BackendStream {
    fn drop(&mut self) {
        *self.socket.0.lock() = None;
    }
}

#[derive(Debug)]
enum State {
    Open,
    /// A write failed. The writer is woken when everything was read.
    WriteFailed(Waker),
    /// Both directions have ended.
    Ended,
}

impl BackendStream {
    pub(crate) fn new(stream: TcpStream) -> Self {
        let socket = SocketHandle(Arc::new(Mutex::new(Some(stream.as_raw_fd()))));
        Self { stream, state: State::Open, first_byte: None, socket }
    }

    pub(crate) fn socket(&self) -> SocketHandle {
        self.socket.clone()
    }

    /// Receives the first byte that the backend sends; an error if it closes the connection before.
    pub(crate) fn first_byte(&mut self) -> oneshot::Receiver<u8> {
        let (sender, receiver) = oneshot::channel();
        self.first_byte = Some(sender);
        receiver
    }

    fn write<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match self.state {
            State::Ended => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            State::WriteFailed(_) => {}
            State::Open => {
                let written = write(Pin::new(&mut self.stream), cx);
                if !matches!(written, Poll::Ready(Err(_))) {
                    return written;
                }
            }
        }
        self.state = State::WriteFailed(cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncRead for BackendStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let read = ready!(Pin::new(&mut this.stream).poll_read(cx, buffer));
        if let Some(first_byte) = this.first_byte.take()
            && let Some(byte) = buffer.filled().get(before)
        {
            // Nobody waits for it any more if the time limit is over.
            let _ = first_byte.send(*byte);
        }
        let is_end = read.is_err() || room > 0 && buffer.filled().len() == before;
        if is_end && let State::WriteFailed(writer) = &this.state {
            writer.wake_by_ref();
            this.state = State::Ended;
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for BackendStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().write(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().write(cx, |stream, cx| poll_write_slices(stream, cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
