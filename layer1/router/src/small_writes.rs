//! Sends small messages with `send`, which costs the kernel less than `writev`.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncWrite as _, ReadBuf};
use tokio::net::TcpStream;

/// Slices are joined up to this total size.
const MAX_JOINED: usize = 2048;

pub(crate) fn poll_write_slices(
    stream: Pin<&mut TcpStream>,
    cx: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    if let [slice] = slices {
        return stream.poll_write(cx, slice);
    }
    if slices.iter().map(|slice| slice.len()).sum::<usize>() > MAX_JOINED {
        return stream.poll_write_vectored(cx, slices);
    }
    let mut buffer = [MaybeUninit::uninit(); MAX_JOINED];
    let mut joined = ReadBuf::uninit(&mut buffer);
    for slice in slices {
        joined.put_slice(slice);
    }
    stream.poll_write(cx, joined.filled())
}
