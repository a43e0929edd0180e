//! Asks the kernel how much of a TCP connection's data the peer has not acknowledged.

use std::ffi::c_int;
use std::io;
use std::os::fd::BorrowedFd;

use rustix::ioctl::{Getter, Opcode, ioctl};

/// Its value on x86-64 and AArch64.
const SIOCOUTQ: Opcode = 0x5411;

/// The number of bytes that were written to a TCP socket and are not acknowledged yet.
pub fn unacknowledged_bytes(socket: BorrowedFd<'_>) -> io::Result<u64> {
    // SAFETY: SIOCOUTQ writes one int and has no other effect.
    let bytes = unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) }?;
    Ok(u64::try_from(bytes).unwrap_or(0))
}
