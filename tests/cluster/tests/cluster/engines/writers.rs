//! Clients that add items to an example app all the time, and the record of what was acknowledged to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster_tests::several::in_namespace;
use cluster_tests::{Cluster, DOMAIN, until};

/// A client gives up a request after this time, and does not know whether the item was stored.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Adds an item through the router of this thread's host.
pub(super) fn post(app: &str, item: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], 80)), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let request = format!(
        "POST /items HTTP/1.1\r\nHost: {app}.{DOMAIN}\r\nConnection: close\r\n\
         Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{item}",
        item.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.take(4096).read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 201 "), "{response}");
    Ok(())
}

fn cause(error: &anyhow::Error) -> String {
    match error.downcast_ref().map(std::io::Error::kind) {
        Some(ErrorKind::WouldBlock | ErrorKind::TimedOut) => "timeout".to_owned(),
        _ => error.to_string().lines().next().unwrap_or("empty response").to_owned(),
    }
}

#[derive(Debug)]
struct Request {
    item: String,
    /// The index of the client's host.
    host: usize,
    time: Range<Instant>,
    /// The error is the status line of the response, or the reason why there was none.
    result: Result<(), String>,
}

/// One client on each host. Dropping it stops them.
#[derive(Debug)]
pub(super) struct Writers {
    /// In the order of their ends.
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Writers {
    pub(super) fn start(
        cluster: &Cluster,
        app: &'static str,
        pause: Duration,
    ) -> anyhow::Result<Self> {
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        for (host, node) in cluster.nodes().enumerate() {
            let requests = Arc::downgrade(&requests);
            in_namespace(node.network()?, move || {
                for number in 0_u64.. {
                    let (item, begun) = (format!("{host}-{number}"), Instant::now());
                    let result = post(app, &item).map_err(|error| cause(&error));
                    let Some(requests) = requests.upgrade() else { return };
                    let mut locked = requests.lock().unwrap();
                    locked.push(Request { item, host, time: begun..Instant::now(), result });
                    drop(locked);
                    std::thread::sleep(pause);
                }
            })?;
        }
        Ok(Self { requests })
    }

    fn requests(&self) -> MutexGuard<'_, Vec<Request>> {
        self.requests.lock().unwrap()
    }

    /// Waits until a write that begins from now on is acknowledged.
    pub(super) async fn until_written(&self) -> anyhow::Result<()> {
        let since = Instant::now();
        let is_new = |request: &Request| request.result.is_ok() && request.time.start > since;
        until("a write is acknowledged", async || self.requests().iter().rev().any(is_new)).await
    }

    /// The items that were acknowledged before a time and are not stored, with the time of their acknowledgement.
    pub(super) fn lost(
        &self,
        stored: &BTreeSet<String>,
        before: Instant,
    ) -> Vec<(String, Instant)> {
        let requests = self.requests();
        let acknowledged = requests.iter().filter(|it| it.result.is_ok() && it.time.end < before);
        let lost = acknowledged.filter(|request| !stored.contains(&request.item));
        lost.map(|request| (request.item.clone(), request.time.end)).collect()
    }

    /// What the clients saw since a time. The client of a `failed` host is not counted.
    pub(super) fn summary(&self, since: Instant, failed: Option<usize>) -> Summary {
        let requests = self.requests();
        let counted = requests.iter().filter(|it| it.time.end > since && Some(it.host) != failed);
        let (acknowledged, rest): (Vec<_>, Vec<_>) = counted.partition(|it| it.result.is_ok());
        let last_failure = rest.last().map(|it| it.time.end);
        let mut errors = BTreeMap::<_, Vec<_>>::new();
        for request in rest {
            let cause = request.result.clone().unwrap_err();
            errors.entry(cause).or_default().push(request.time.end - since);
        }
        let mut times: Vec<_> =
            [since].into_iter().chain(acknowledged.iter().map(|it| it.time.end)).collect();
        // A pause that has not ended yet counts too.
        times.extend(last_failure.filter(|time| Some(time) > times.last()));
        let pause = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        Summary { pause, written: acknowledged.len(), errors }
    }
}

#[derive(Debug)]
pub(super) struct Summary {
    /// The longest time without an acknowledged write.
    pub(super) pause: Duration,
    written: usize,
    /// The times of the failures, by cause.
    errors: BTreeMap<String, Vec<Duration>>,
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause, written, errors } = self;
        let failed = errors.values().flatten().count();
        write!(formatter, "longest pause {pause:.1?}, {written} writes, {failed} failed requests")?;
        errors.iter().try_for_each(|(cause, times)| {
            let (count, first, last) = (times.len(), times[0], times[times.len() - 1]);
            write!(formatter, " ({count} from {first:.0?} to {last:.0?}: {cause})")
        })
    }
}
