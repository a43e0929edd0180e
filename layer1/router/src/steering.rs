//! Sends new connections to the router that started last. The kernel resets the connections that wait on a listener
//! when it is closed, so the old router must have none by then.
//!
//! Listeners of one port are numbered in the order of their creation, and a filter chooses one by its number (socket(7),
//! `SO_ATTACH_REUSEPORT_CBPF`). Once either router has ended, no listener has that number, and the kernel spreads
//! connections over the remaining ones as usual.

use std::io::{self, BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd as _;

/// The state of a listener in /proc/net/tcp, where they come before all connections.
const LISTENING: &str = "0A";
/// `BPF_RET | BPF_K`: the filter returns a constant.
const RETURN: u16 = 0x06;

/// `own` are this router's listeners of one address.
pub(crate) fn take_new_connections(own: &[TcpListener]) {
    let Some(first) = own.first() else { return };
    let steered = first.local_addr().and_then(count_listeners).and_then(|all| {
        // With other counts, the number could still exist after the old router has ended.
        let number = u32::try_from(own.len()).ok().filter(|_| all == 2 * own.len());
        if all > own.len() { choose(first, number.unwrap_or(u32::MAX)) } else { Ok(()) }
    });
    if let Err(error) = steered {
        tracing::warn!(%error, "an older router on this host still receives some new connections");
    }
}

fn count_listeners(addr: SocketAddr) -> io::Result<usize> {
    let table = if addr.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
    let (port, mut count) = (format!(":{:04X}", addr.port()), 0);
    for line in BufReader::new(std::fs::File::open(table)?).lines().skip(1) {
        let line = line?;
        let [_, local, _, LISTENING, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            break;
        };
        count += usize::from(local.ends_with(&port));
    }
    Ok(count)
}

#[expect(unsafe_code, reason = "no library in use has this socket option")]
fn choose(listener: &TcpListener, number: u32) -> io::Result<()> {
    let mut instruction = libc::sock_filter { code: RETURN, jt: 0, jf: 0, k: number };
    let filter = libc::sock_fprog { len: 1, filter: &raw mut instruction };
    let size = size_of_val(&filter).try_into().map_err(io::Error::other)?;
    let (socket, option) = (listener.as_raw_fd(), libc::SO_ATTACH_REUSEPORT_CBPF);
    // SAFETY: the kernel copies the filter and its one instruction, which both outlive the call.
    let done = unsafe {
        libc::setsockopt(socket, libc::SOL_SOCKET, option, (&raw const filter).cast(), size)
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use crate::listen::listeners;

    /// Makes connections, and returns which of the listeners got any.
    fn used(all: &[TcpListener]) -> Vec<bool> {
        let connect = |_| TcpStream::connect(all[0].local_addr().unwrap()).unwrap();
        let _clients: Vec<_> = (0..40).map(connect).collect();
        all.iter().map(|one| one.incoming().map_while(Result::ok).count() > 0).collect()
    }

    #[test]
    fn the_old_router_gets_nothing_until_the_new_one_has_ended() {
        let old = listeners("127.0.0.1:0".parse().unwrap(), 2).unwrap();
        let start = || listeners(old[0].local_addr().unwrap(), 2).unwrap();
        let rolled_back = start();
        assert_eq!(used(&old), [false, false]);
        drop(rolled_back);
        assert_eq!(used(&old), [true, true]);
        let new = start();
        drop(old);
        assert_eq!(used(&new), [true, true]);
    }
}
