//! No request fails while an app sleeps, goes to sleep or autoscales.

mod traffic;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, TIMEOUT, on_platform, until};
use controller_api::{Client, JobState, ProcessScaling, Schedule};
use serde_json::json;
use traffic::{Clients, burst};

const APP: &str = "sleepy";
const BURST: usize = 200;
const SLEEP_AFTER: Duration = Duration::from_secs(3);
/// Autoscaling removes jobs only after five minutes of lower load, which it averages over one minute.
const SCALE_DOWN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[test]
fn requests_succeed_while_an_app_sleeps_and_scales() {
    on_platform("scaling1", async |platform| {
        let app = App::start(platform).await?;
        app.flynn(&["scale", "web", "--sleep-after", &SLEEP_AFTER.as_secs().to_string()])?;
        let command = "/bin/test-apps lines 1";
        let schedule = app.flynn(&["cron", "--json", "add", "@yearly", command])?;
        let schedule: Schedule = serde_json::from_str(&schedule)?;

        app.wait_until_asleep().await?;
        app.flynn(&["cron", "run", &schedule.id])?;
        ensure!(app.web().await?.sleeping, "the app must sleep through its schedule");
        // This app listens within milliseconds of its start, so the whole wait is the platform's.
        let waited = burst(&app.host, 1)?;
        println!("the platform's share of waking an app: {waited:.0?}");
        app.wait_until_asleep().await?;
        let waited = burst(&app.host, BURST)?;
        println!("requests to the sleeping app: the first response took {waited:.0?}");

        let count: u32 = std::env::var("SLEEP_ROUNDS").map_or(Ok(2), |text| text.parse())?;
        for round in 0..count {
            let moment = app.wait_for_moment(round, count).await?;
            let waited = burst(&app.host, BURST).with_context(|| moment.clone())?;
            println!("requests {moment}: the first response took {waited:.0?}");
            // The stopping job may have served all of them. Further bursts cover the rest of its shutdown.
            let started = Instant::now();
            while app.web().await?.sleeping {
                ensure!(started.elapsed() < TIMEOUT, "the app serves requests while it sleeps");
                burst(&app.host, BURST).with_context(|| moment.clone())?;
            }
        }
        let served = app.autoscale_under_load().await?;
        println!("{served} requests under a load that rose and fell; none failed");

        let decisions = app.api.scaling(APP).await?.decisions;
        for decision in decisions.iter().rev() {
            println!("{} {decision}", decision.created_at.0.format("%T%.3f"));
        }
        ensure!(decisions.iter().filter(|it| it.from == 0).count() >= 3, "{decisions:?}");
        let is_logged =
            async || app.flynn(&["log"]).is_ok_and(|log| log.contains("web is waking up"));
        until("the app's log has the decisions", is_logged).await?;
        app.flynn(&["delete", "--yes"]).map(drop)
    });
}

struct App {
    platform: Platform,
    /// Polling with the CLI would be too slow to catch a job that is stopping.
    api: Client,
    host: String,
}

impl App {
    async fn start(platform: Platform) -> anyhow::Result<Self> {
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": format!("{APP}-web"), "create": true, "check": {"type": "tcp"}}});
        let web = json!({"args": ["/bin/test-apps", "webapp"], "ports": [port]});
        platform.app(APP, &json!({ "web": web })).await?;
        platform.flynn(&["-a", APP, "scale", "web=1"])?;
        let host = format!("{APP}.{DOMAIN}");
        let url = format!("http://{host}/");
        until("the app responds", async || platform.fetch(&url).is_ok()).await?;
        let servers = discoverd_api::Servers::parse("http://127.0.0.1:1111");
        let instances = discoverd_api::Client::new(&servers)?.instances("controller").await?;
        let addr = &instances.first().context("no controller")?.addr;
        let api = Client::new(&format!("http://{addr}"), &platform.key()?)?;
        Ok(Self { platform, api, host })
    }

    fn flynn(&self, args: &[&str]) -> anyhow::Result<String> {
        self.platform.flynn(&[&["-a", APP], args].concat())
    }

    async fn web(&self) -> anyhow::Result<ProcessScaling> {
        self.api.scaling(APP).await?.processes.pop().context("web has no policy")
    }

    /// The jobs that have not exited.
    async fn jobs(&self) -> anyhow::Result<usize> {
        let jobs = self.api.jobs(APP).await?;
        Ok(jobs.iter().filter(|job| job.state.is_some_and(JobState::is_active)).count())
    }

    async fn wait_until_asleep(&self) -> anyhow::Result<()> {
        until("the job has exited", async || self.jobs().await.is_ok_and(|count| count == 0)).await
    }

    /// Waits, right after a request, for this round's moment around the next sleep, and describes it. Even rounds
    /// cover the time in which the job stops, and odd ones the time in which the controller decides.
    async fn wait_for_moment(&self, round: u32, rounds: u32) -> anyhow::Result<String> {
        if round % 2 == 1 {
            let offset = Duration::from_secs(2) * round / rounds;
            tokio::time::sleep(SLEEP_AFTER + offset).await;
            return Ok(format!("{offset:.0?} after the idle time"));
        }
        let started = Instant::now();
        while !self.web().await?.sleeping {
            ensure!(started.elapsed() < TIMEOUT, "the app did not go to sleep");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let offset = Duration::from_millis(300) * round / rounds;
        tokio::time::sleep(offset).await;
        Ok(format!("{offset:.0?} after the decision to sleep"))
    }

    /// Returns the number of requests.
    async fn autoscale_under_load(&self) -> anyhow::Result<usize> {
        self.flynn(&["scale", "web", "--max", "4", "--target-requests", "5"])?;
        let clients = Clients::start(&self.host, 24);
        for (concurrency, wanted) in [(8, 2..=4), (24, 4..=4), (2, 1..=1)] {
            clients.set_concurrency(concurrency);
            let started = Instant::now();
            while !wanted.contains(&self.jobs().await?) {
                let state = self.api.scaling(APP).await?;
                ensure!(started.elapsed() < SCALE_DOWN_TIMEOUT, "{concurrency} clients: {state:?}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        clients.stop()
    }
}
