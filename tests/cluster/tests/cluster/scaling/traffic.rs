//! Requests through the router of the caller's network namespace: a burst, and a load whose concurrency changes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use cluster_tests::TIMEOUT;

/// The concurrency that ends the clients.
const STOP: usize = usize::MAX;

/// Sends all requests before it reads a response. Returns the time until the first request had its response.
pub(super) fn burst(host: &str, count: usize) -> anyhow::Result<Duration> {
    let started = Instant::now();
    // The router cannot hide a failed POST by repeating it.
    let send = |number: usize| send(host, ["GET", "POST"][number % 2], "/");
    let streams = (0..count).map(send).collect::<anyhow::Result<Vec<_>>>()?;
    let mut first = None;
    for (number, stream) in streams.into_iter().enumerate() {
        receive(stream).with_context(|| format!("request {number} of {count}"))?;
        first.get_or_insert(started.elapsed());
    }
    first.context("no request was sent")
}

/// Threads that send slow requests without a pause, so that each is one concurrent request.
pub(super) struct Clients {
    concurrency: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<anyhow::Result<usize>>>,
}

impl Clients {
    pub(super) fn start(host: &str, max: usize) -> Self {
        let concurrency = Arc::new(AtomicUsize::new(0));
        let start = |number: usize| {
            let (host, concurrency) = (host.to_owned(), concurrency.clone());
            std::thread::spawn(move || run_client(&host, number, &concurrency))
        };
        let threads = (0..max).map(start).collect();
        Self { concurrency, threads }
    }

    pub(super) fn set_concurrency(&self, concurrency: usize) {
        self.concurrency.store(concurrency, Ordering::Relaxed);
    }

    /// Returns the number of requests, or the error of one that failed.
    pub(super) fn stop(mut self) -> anyhow::Result<usize> {
        self.set_concurrency(STOP);
        let threads = self.threads.drain(..);
        threads.map(|thread| thread.join().map_err(|_panic| anyhow!("a client panicked"))?).sum()
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.set_concurrency(STOP);
    }
}

fn run_client(host: &str, number: usize, concurrency: &AtomicUsize) -> anyhow::Result<usize> {
    let mut served = 0;
    loop {
        match concurrency.load(Ordering::Relaxed) {
            STOP => return Ok(served),
            active if number < active => {
                receive(send(host, "POST", "/slow/200")?)?;
                served += 1;
            }
            _ => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

fn send(host: &str, method: &str, path: &str) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect("127.0.0.1:80")?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let end = if method == "POST" { "Content-Length: 4\r\n\r\nbody" } else { "\r\n" };
    let request = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{end}");
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

fn receive(mut stream: TcpStream) -> anyhow::Result<()> {
    let mut response = String::new();
    stream.read_to_string(&mut response).context("incomplete response")?;
    let is_served = response.starts_with("HTTP/1.1 200 ") && response.contains("Hello from Flynn");
    ensure!(is_served, "unexpected response: {response:?}");
    Ok(())
}
