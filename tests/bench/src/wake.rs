//! The time from a request for a sleeping app to its response. The app listens as soon as it starts, so nearly all
//! of that time is the platform's.

use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster_tests::{DOMAIN, Platform, TIMEOUT, on_default_platform, until};
use controller_api::{Client, JobState};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::apps::Apps;
use crate::figures::Series;

/// Each app and the type of its health check.
const APPS: [(&str, Option<&str>); 3] =
    [("tcp-check", Some("tcp")), ("http-check", Some("http")), ("no-check", None)];
/// The shortest idle time that a policy may have.
const SLEEP_AFTER_SECONDS: &str = "2";
/// Lets the platform finish the previous wake or stop, so that each wake is measured alone.
const PAUSE: Duration = Duration::from_millis(400);

pub(crate) fn measure(rounds: usize) {
    on_default_platform("bench", async move |platform| {
        let controller = Apps::connect(&platform).await?.controller;
        for (app, check) in APPS {
            create(&platform, app, check).await?;
        }
        let mut times = APPS.map(|_| Series::default());
        for _ in 0..rounds {
            until("all apps sleep", async || all_sleep(&controller).await).await?;
            for (index, (app, _)) in APPS.into_iter().enumerate() {
                sleep(PAUSE).await;
                let started = Instant::now();
                timeout(TIMEOUT, request(app)).await??;
                times[index].add(started.elapsed().as_secs_f64() * 1e3);
            }
        }
        for ((app, _), series) in APPS.into_iter().zip(&times) {
            println!("wake, {app}: {}", series.summary("ms"));
        }
        Ok(())
    });
}

async fn create(platform: &Platform, app: &str, check: Option<&str>) -> anyhow::Result<()> {
    let mut service = json!({"name": format!("{app}-web"), "create": true});
    if let Some(kind) = check {
        service["check"] = json!({ "type": kind });
    }
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    let web = json!({"args": ["/bin/test-apps", "ping"], "ports": [port]});
    platform.app(app, &json!({ "web": web })).await?;
    platform.flynn(&["-a", app, "scale", "web=1"])?;
    platform.flynn(&["-a", app, "scale", "web", "--sleep-after", SLEEP_AFTER_SECONDS])?;
    Ok(())
}

async fn all_sleep(controller: &Client) -> bool {
    for (app, _) in APPS {
        let Ok(scaling) = controller.scaling(app).await else { return false };
        let Ok(jobs) = controller.jobs(app).await else { return false };
        let has_job = jobs.iter().any(|job| job.state.is_some_and(JobState::is_active));
        if has_job || !scaling.processes.iter().any(|process| process.sleeping) {
            return false;
        }
    }
    true
}

async fn request(app: &str) -> anyhow::Result<()> {
    let request = format!("GET / HTTP/1.1\r\nHost: {app}.{DOMAIN}\r\nConnection: close\r\n\r\n");
    let mut stream = TcpStream::connect("127.0.0.1:80").await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    ensure!(response.starts_with("HTTP/1.1 200"), "unexpected response from {app}: {response}");
    Ok(())
}
