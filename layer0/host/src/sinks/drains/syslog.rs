//! Sends batches over TCP or TLS. Syslog has no acknowledgements, so a batch counts as delivered when the receiver's
//! kernel has acknowledged it and the connection is still open some seconds later. After a failure, all other batches are
//! sent again.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use host_api::{Drain, PrefixTemplate};
use kit_backoff::Backoff;
use kit_egress::{Egress, Policy, Tls, TlsStream, Url};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::either::Either;

use super::cursor::Receipt;
use super::sender::{Batches, SendError, backoff, linger};
use super::state::State;

/// How long a receiver gets to process what its kernel has received.
const CONFIRM_DELAY: Duration = Duration::from_secs(5);
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);
/// A connection that accepts no data for so long has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// An idle connection is closed before firewalls forget it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How many bytes a receiver may send, such as a greeting.
const MAX_RECEIVED: usize = 64 << 10;

/// Checks a syslog drain's URL and template.
fn check(drain: &Drain) -> Result<Url, SendError> {
    if let Some(options) = &drain.sink {
        options.template.parse::<PrefixTemplate>()?;
    }
    let url: Url = drain.url.parse()?;
    if matches!(url.scheme(), "syslog" | "syslog+tls") { Ok(url) } else { Err(SendError::Scheme) }
}

pub(super) async fn send(state: &State, batches: &Batches) -> Result<Infallible, SendError> {
    let url = check(&state.drain)?;
    let mut policy = state.context.policy.subscribe();
    let mut backoff = backoff();
    loop {
        state.wait_for_lines().await;
        let egress = Egress::new(policy.borrow_and_update().clone());
        let result = match Connection::open(&egress, &url, &state.drain).await {
            Ok(connection) => connection.run(state, batches, &policy, &mut backoff).await,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            state.record_failure(&error);
            sleep(backoff.next_delay()).await;
        }
    }
}

struct Connection {
    stream: Either<TcpStream, TlsStream>,
    socket: OwnedFd,
    /// The number of bytes that were written, and that the receiver's kernel has acknowledged.
    written: u64,
    acknowledged: u64,
    /// When the receiver last acknowledged bytes, or had acknowledged all.
    progress_at: Instant,
    unconfirmed: VecDeque<Unconfirmed>,
}

struct Unconfirmed {
    receipt: Receipt,
    /// The value of `written` after the batch.
    end: u64,
    acknowledged_at: Option<Instant>,
}

impl Connection {
    async fn open(egress: &Egress, url: &Url, drain: &Drain) -> Result<Self, SendError> {
        let tls = match (url.scheme(), drain.insecure) {
            ("syslog", _) => None,
            (_, true) => Some(Tls::unverified()),
            (_, false) => Some(egress.tls(url, drain.ca.as_deref())?),
        };
        let stream = egress.connect(url).await?;
        let socket = stream.as_fd().try_clone_to_owned()?;
        let stream = match tls {
            Some(tls) => Either::Right(tls.handshake(url, stream).await?),
            None => Either::Left(stream),
        };
        let (progress_at, unconfirmed) = (Instant::now(), VecDeque::new());
        Ok(Self { stream, socket, written: 0, acknowledged: 0, progress_at, unconfirmed })
    }

    /// Sends until the connection is closed. That is no error if all its batches are confirmed.
    async fn run(
        mut self,
        state: &State,
        batches: &Batches,
        policy: &watch::Receiver<Policy>,
        backoff: &mut Backoff,
    ) -> Result<(), SendError> {
        let (mut buffer, mut received) = ([0; 1024], 0);
        loop {
            let is_idle = self.unconfirmed.is_empty();
            // A new policy needs a new connection. Waiting for the confirmations first avoids duplicates.
            let is_outdated = || policy.has_changed().unwrap_or(false);
            if is_idle && is_outdated() {
                break;
            }
            tokio::select! {
                biased;
                read = self.stream.read(&mut buffer) => match read {
                    Ok(count @ 1..) if received + count <= MAX_RECEIVED => received += count,
                    Ok(1..) => return Err(SendError::Talkative),
                    _ if is_idle && self.written > 0 => return Ok(()),
                    _ => return Err(SendError::Closed),
                },
                () = state.wait_for_lines(), if !is_outdated() || is_idle => {
                    if !is_outdated() {
                        self.send_batch(state, batches).await?;
                    }
                }
                () = sleep(CONFIRM_INTERVAL), if !is_idle => {}
                () = sleep(IDLE_TIMEOUT), if is_idle => break,
            }
            self.confirm(state, backoff)?;
        }
        // Nothing is lost if the receiver misses the end of the TLS session.
        drop(timeout(CONFIRM_DELAY, self.stream.shutdown()).await);
        Ok(())
    }

    async fn send_batch(&mut self, state: &State, batches: &Batches) -> Result<(), SendError> {
        if self.acknowledged == self.written {
            self.progress_at = Instant::now();
        }
        let batch = batches.read(super::batch::MAX_MESSAGES).await?;
        let write = async {
            self.stream.write_all(&batch.body).await?;
            self.stream.flush().await
        };
        timeout(STALL_TIMEOUT, write).await.map_err(|_| SendError::Stalled)??;
        self.written += batch.body.len() as u64;
        state.record_sent(&batch.receipt, 0);
        let (receipt, end) = (batch.receipt, self.written);
        self.unconfirmed.push_back(Unconfirmed { receipt, end, acknowledged_at: None });
        linger(batch.is_full).await;
        Ok(())
    }

    fn confirm(&mut self, state: &State, backoff: &mut Backoff) -> Result<(), SendError> {
        let now = Instant::now();
        // With TLS the queue is larger than its plain text, which only delays the confirmation.
        let queued = host_network::unacknowledged_bytes(self.socket.as_fd())?;
        let acknowledged = self.written.saturating_sub(queued);
        if acknowledged > self.acknowledged || queued == 0 {
            (self.acknowledged, self.progress_at) = (acknowledged, now);
        } else if now - self.progress_at > STALL_TIMEOUT {
            return Err(SendError::Stalled);
        }
        for batch in self.unconfirmed.iter_mut().take_while(|batch| batch.end <= acknowledged) {
            batch.acknowledged_at.get_or_insert(now);
        }
        let is_due = |batch: &mut Unconfirmed| {
            batch.acknowledged_at.is_some_and(|time| now - time >= CONFIRM_DELAY)
        };
        while let Some(batch) = self.unconfirmed.pop_front_if(is_due) {
            state.confirm(&batch.receipt);
            backoff.reset();
        }
        Ok(())
    }
}
