//! Clients of the app `ledger`, which remember the writes that it has acknowledged.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_tests::DOMAIN;

const TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(20);

/// The writes of all clients, which are unique numbers.
#[derive(Debug, Default)]
pub(super) struct Writes {
    next: AtomicU64,
    acknowledged: Mutex<BTreeSet<u64>>,
}

/// A client that writes until it is dropped.
#[derive(Debug)]
pub(super) struct Writer(Arc<AtomicBool>);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Writes {
    /// Starts a client of a router or a job, in the caller's network namespace.
    pub(super) fn start(self: &Arc<Self>, server: SocketAddr) -> Writer {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let (writes, writer) = (self.clone(), Writer(is_stopped.clone()));
        std::thread::spawn(move || {
            while !is_stopped.load(Ordering::SeqCst) {
                let number = writes.next.fetch_add(1, Ordering::SeqCst);
                if write(server, number).is_some() {
                    writes
                        .acknowledged
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(number);
                }
                std::thread::sleep(PAUSE);
            }
        });
        writer
    }

    /// No write with this number or a higher one has been sent yet.
    pub(super) fn next(&self) -> u64 {
        self.next.load(Ordering::SeqCst)
    }

    pub(super) fn acknowledged(&self) -> BTreeSet<u64> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// None unless the app has acknowledged the write.
fn write(server: SocketAddr, number: u64) -> Option<()> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    let request =
        format!("GET /add/{number} HTTP/1.1\r\nHost: ledger.{DOMAIN}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let (mut response, mut chunk) = (String::new(), [0; 1024]);
    while !response.contains(&format!("stored {number}.")) {
        let length = stream.read(&mut chunk).ok().filter(|length| *length > 0)?;
        response.push_str(&String::from_utf8_lossy(&chunk[..length]));
    }
    Some(())
}
