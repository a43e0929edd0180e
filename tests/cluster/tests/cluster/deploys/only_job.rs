//! An app with a volume has one job. No request fails and no write is lost while that job is replaced.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use cluster_tests::{DOMAIN, Platform, on_platform, until};
use serde_json::json;

const APP: &str = "ledger";
const DEPLOYMENTS: usize = 20;
const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(50);
/// Longer than the router holds a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// Well below that time.
const PROMPT: Duration = Duration::from_secs(20);

#[test]
fn an_app_with_a_volume_is_deployed_twenty_times_without_a_failed_request() {
    on_platform("onlyjob", async |platform| {
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": "ledger-web", "create": true, "check": {"type": "http", "path": "/"}}});
        let args = ["/bin/test-apps", "ledger", "/data", "0"];
        let web = json!({"args": args, "ports": [port], "service": "ledger-web"});
        platform.app(APP, &json!({ "web": web })).await?;
        flynn(&platform, &["volume", "add", "--size", "64MB", "web:/data"])?;
        flynn(&platform, &["scale", "web=1"])?;
        let url = format!("http://{APP}.{DOMAIN}/");
        until("the app responds", async || platform.fetch(&url).is_ok()).await?;

        let writes = under_load(|| {
            for round in 0..DEPLOYMENTS {
                flynn(&platform, &["env", "set", &format!("ROUND={round}")])?;
            }
            flynn(&platform, &["release", "rollback", "-y"])?;
            flynn(&platform, &["restart"])?;
            flynn(&platform, &["kill", "web"])?;
            request("GET /", "").map(drop)
        })?;
        let ledger = request("GET /", "")?;
        for write in &writes {
            let count = ledger.lines().filter(|line| *line == write.as_str()).count();
            ensure!(count == 1, "the acknowledged write {write} is stored {count} times");
        }
        ensure!(writes.len() > DEPLOYMENTS, "only {} writes", writes.len());
        println!("{} writes and as many reads; none failed", writes.len());

        flynn(&platform, &["scale", "web=0"])?;
        let (started, response) = (Instant::now(), request("GET /", ""));
        let is_refused = response.is_err_and(|error| error.to_string().contains("HTTP/1.1 503"));
        let waited = started.elapsed();
        ensure!(is_refused && waited < PROMPT, "no prompt 503 without jobs, after {waited:?}");
        Ok(())
    });
}

fn flynn(platform: &Platform, args: &[&str]) -> anyhow::Result<()> {
    platform.flynn(&[&["-a", APP], args].concat()).map(drop)
}

/// Returns the writes that were acknowledged during the work, or the first error of a client.
fn under_load(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Vec<String>> {
    let is_done = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let clients = (0..CLIENTS).map(|number| scope.spawn(move || client(number, is_done)));
        let clients = Vec::from_iter(clients);
        let result = work();
        is_done.store(true, Ordering::SeqCst);
        let mut writes = Vec::new();
        for client in clients {
            writes.extend(client.join().map_err(|_panic| anyhow!("a client panicked"))??);
        }
        result.map(|()| writes)
    })
}

fn client(number: usize, is_done: &AtomicBool) -> anyhow::Result<Vec<String>> {
    let mut writes = Vec::new();
    while !is_done.load(Ordering::SeqCst) {
        let write = format!("{number}-{}", writes.len());
        let response = request(&format!("POST /add/{write}"), "a body")?;
        ensure!(response.ends_with(&format!("stored {write}.")), "{response}");
        let ledger = request("GET /", "")?;
        ensure!(ledger.lines().any(|line| line == write), "the write {write} is missing");
        writes.push(write);
        std::thread::sleep(PAUSE);
    }
    Ok(writes)
}

/// Returns the whole response if its status is 200.
fn request(start: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", 80))?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let length = body.len();
    let headers = format!("Host: {APP}.{DOMAIN}\r\nConnection: close\r\nContent-Length: {length}");
    stream.write_all(format!("{start} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response).with_context(|| start.to_owned())?;
    ensure!(response.starts_with("HTTP/1.1 200 "), "{start}: {response}");
    Ok(response)
}
