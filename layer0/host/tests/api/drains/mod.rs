//! Tests drains with a daemon, its files, and receivers on loopback.

mod failures;
mod formats;
mod receivers;
mod rsyslog;

use std::ops::Range;
use std::time::Duration;

use host_api::{
    Drain, DrainFormat, DrainSet, DrainStatus, EventKind, PlatformLine, PlatformSource, Timestamp,
};
use kit_egress::Policy;

use crate::mock_host::{Machine, Running, TIMEOUT, kinds_until};

const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
const TOKEN: &str = "d.1f1e1d1c-1111-4222-8333-abcdefabcdef";

fn drain(id: &str, format: DrainFormat, url: &str) -> Drain {
    let (id, url, token) = (id.to_owned(), url.to_owned(), TOKEN.to_owned());
    let created_at = Timestamp(chrono::Utc::now());
    Drain { id, app: APP.parse().ok(), format, url, token, created_at, ..Drain::default() }
}

async fn set_drains(host: &Running, drains: Vec<Drain>) {
    let set = DrainSet { drains, egress: Policy::default().with_loopback(), ..DrainSet::default() };
    host.client.set_drains(&set).await.unwrap();
}

/// Runs a job `web.1` of the app `shop` that prints this text, and waits for its clean-up.
async fn print(machine: &Machine, host: &Running, id: &str, text: &str) {
    let mut job = machine.job(id, &["say", text, "exit", "0"]).await;
    for (key, value) in [("app", APP), ("app_name", "shop"), ("type", "web"), ("name", "web.1")] {
        job.metadata.insert(format!("flynn-controller.{key}"), value.to_owned());
    }
    let mut events = host.client.events(Some(&job.id)).await.unwrap();
    host.client.add_job(&job).await.unwrap();
    kinds_until(&mut events, EventKind::Cleanup).await;
}

fn numbered(number: usize) -> String {
    format!("method=GET path=/products/search status=200 duration=12ms bytes=5120 number={number}")
}

/// Writes numbered lines to the app's log.
async fn write(host: &Running, numbers: Range<usize>) {
    let (app, source) = (APP.parse::<kit_ids::AppId>().unwrap(), PlatformSource::Router);
    let line = |number| PlatformLine { app: app.clone(), source, text: numbered(number) };
    let lines: Vec<_> = numbers.map(line).collect();
    for chunk in lines.chunks(1000) {
        host.client.append_logs(chunk).await.unwrap();
    }
}

/// The numbers of the numbered lines in a text.
fn numbers(text: &str) -> Vec<usize> {
    text.lines().filter_map(|line| line.rsplit_once('=')?.1.parse().ok()).collect()
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, wait).await.is_ok(), "timed out until {what}");
}

/// Waits until a drain's status meets a condition.
async fn status(host: &Running, id: &str, condition: impl Fn(&DrainStatus) -> bool) -> DrainStatus {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let statuses = host.client.drains().await.unwrap();
        if let Some(found) = statuses.iter().find(|it| it.id == id && condition(it)) {
            return found.clone();
        }
        assert!(tokio::time::Instant::now() < deadline, "{id}: {statuses:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
