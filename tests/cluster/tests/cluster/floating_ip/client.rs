//! A client outside the cluster that sends requests to a floating IP at a fixed rate.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::TIMEOUT;
use cluster_tests::several::in_namespace;

/// 50 requests per second, each on a new connection and without waiting for earlier ones.
const INTERVAL: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// When a request ended, how long it took, and its error.
type Results = Mutex<Vec<(Instant, Duration, Option<String>)>>;

pub(crate) struct OutsideLoad {
    stop: Arc<AtomicBool>,
    results: Arc<Results>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) failed: Vec<String>,
    /// The longest time between two successful responses.
    pub(crate) pause: Duration,
    slowest: Duration,
    requests: usize,
}

impl OutsideLoad {
    /// Returns after the first successful response.
    pub(crate) async fn start(ip: Ipv4Addr, domain: &str) -> anyhow::Result<Self> {
        let (stop, results) = (Arc::<AtomicBool>::default(), Arc::<Results>::default());
        let (stopped, recorded, domain) = (stop.clone(), results.clone(), domain.to_owned());
        let record = move || {
            let started = Instant::now();
            let error = request(ip, &domain).err().map(|error| format!("{error:#}"));
            recorded.lock().unwrap().push((Instant::now(), started.elapsed(), error));
        };
        // The sandbox's own network is on the hosts' bridge.
        let thread = in_namespace(std::fs::File::open("/proc/1/ns/net")?, move || {
            let started = Instant::now();
            std::thread::scope(|scope| {
                while !stopped.load(Ordering::Relaxed) && started.elapsed() < 2 * TIMEOUT {
                    scope.spawn(&record);
                    std::thread::sleep(INTERVAL);
                }
            });
        })?;
        let load = Self { stop, results, thread };
        load.until_served().await?;
        Ok(load)
    }

    /// Waits until a request that starts from now on succeeds.
    async fn until_served(&self) -> anyhow::Result<()> {
        let since = Instant::now();
        cluster_tests::until("the floating IP serves requests", async || {
            let results = self.results.lock().unwrap();
            results.iter().any(|(ended, took, error)| error.is_none() && *ended - *took > since)
        })
        .await
    }

    /// Stops after the next successful request, and prints the figures for docs/reliability.md.
    #[expect(clippy::print_stdout, reason = "the log reports the figures")]
    pub(crate) async fn stop(self, what: &str) -> anyhow::Result<Report> {
        let served = self.until_served().await;
        self.stop.store(true, Ordering::Relaxed);
        ensure!(self.thread.join().is_ok(), "the load's thread panicked");
        served.context(what.to_owned())?;
        let results = self.results.lock().unwrap();
        let successes: Vec<_> = results.iter().filter(|(_, _, error)| error.is_none()).collect();
        let report = Report {
            failed: results.iter().filter_map(|(_, _, error)| error.clone()).collect(),
            pause: successes.windows(2).map(|two| two[1].0 - two[0].0).max().unwrap_or_default(),
            slowest: successes.iter().map(|(_, took, _)| *took).max().unwrap_or_default(),
            requests: results.len(),
        };
        let Report { failed, pause, slowest, requests } = &report;
        let kinds: std::collections::BTreeSet<_> = failed.iter().collect();
        println!(
            "{what}: pause {pause:.2?}, slowest {slowest:.2?}, {} of {requests} failed {kinds:?}",
            failed.len()
        );
        Ok(report)
    }
}

fn request(ip: Ipv4Addr, domain: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&(ip, 80).into(), REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let request = format!("GET / HTTP/1.1\r\nHost: {domain}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200 "), "{:?}", response.lines().next());
    Ok(())
}
