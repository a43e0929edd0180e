//! Both receivers and then the host's daemon get SIGKILL while a job prints 100,000 numbered lines.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, until};
use controller_api::Drain;
use host_api::DrainStatus;
use serde_json::json;

use super::receivers::{Receivers, SYSLOG_FILE};

pub(super) const APP: &str = "numbers";
const LINES: u64 = 100_000;
/// Slow enough that each fault comes after syslog lines were confirmed, which takes 5 seconds.
const LINES_PER_SECOND: u64 = 4000;
const HTTPS_FILE: &str = "logplex";

#[expect(clippy::print_stdout, reason = "the measurement")]
pub(super) async fn no_line_is_lost_over_https(
    platform: &mut Platform,
    receivers: &Receivers,
) -> anyhow::Result<()> {
    platform.app(APP, &json!({"worker": {"args": ["/bin/test-apps", "printer"]}})).await?;
    let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
    flynn(&["drain", "add", "--ca", &receivers.path("ca.pem"), &receivers.https_url(HTTPS_FILE)])?;
    let syslog: Drain =
        serde_json::from_str(&flynn(&["drain", "add", "--json", &receivers.syslog_url()])?)?;
    flynn(&[
        "run",
        "-d",
        "/bin/test-apps",
        "paced",
        &LINES.to_string(),
        &LINES_PER_SECOND.to_string(),
    ])?;

    let context = || receivers.log();
    both(platform, "a third is sent", |it| it.sent_lines > LINES / 3)
        .await
        .with_context(context)?;
    until("rsyslog stores lines", async || receivers.size(SYSLOG_FILE) > 0).await?;
    receivers.host.kill_processes()?;
    // On an overloaded machine, the job may have finished before the fault.
    let failed =
        both(platform, "the drains fail", |it| it.failing || it.sent_lines >= LINES).await?;
    let confirmed = failed.iter().find(|it| it.id == syslog.id).context("no status")?.sent_lines;
    receivers.start_log_servers()?;

    let resumed = |it: &DrainStatus| it.sent_lines > LINES * 2 / 3;
    both(platform, "two thirds are sent", resumed).await.with_context(context)?;
    platform.node.kill_daemon()?;
    platform.node.start_daemon().await?;

    let is_done = |it: &DrainStatus| it.sent_lines >= LINES && it.lag_lines == 0;
    for status in both(platform, "all lines are sent", is_done).await? {
        let before = failed.iter().find(|it| it.id == status.id).context("no status")?;
        ensure!(status.dropped_lines == 0, "{status:?}");
        ensure!(!before.failing || status.last_error.is_some(), "the error is lost: {status:?}");
    }
    // rsyslog may lose lines only by its own crash.
    let mut https = Vec::new();
    let complete = until("the receivers have stored the lines", async || {
        https = Received::parse(&receivers.read(HTTPS_FILE)).lost;
        https.is_empty()
            && Received::parse(&receivers.read(SYSLOG_FILE)).lost.last() <= Some(&confirmed)
    });
    complete
        .await
        .with_context(|| format!("{} lost over HTTPS, from {:?}", https.len(), https.first()))?;
    for (transport, file) in [("HTTPS", HTTPS_FILE), ("syslog", SYSLOG_FILE)] {
        let Received { lost, repeated } = Received::parse(&receivers.read(file));
        println!("{transport}: {} of {LINES} lines lost, {repeated} repeated", lost.len());
    }
    let fields = format!("{} app line {LINES}\n", syslog.token);
    ensure!(confirmed >= LINES || receivers.read(SYSLOG_FILE).contains(&fields), "no {fields}");
    Ok(())
}

/// Waits until the status of both drains meets the condition.
async fn both(
    platform: &Platform,
    what: &str,
    condition: impl Fn(&DrainStatus) -> bool,
) -> anyhow::Result<Vec<DrainStatus>> {
    let mut statuses = Vec::new();
    let met = until(what, async || {
        statuses = platform.node.client.drains().await.unwrap_or_default();
        statuses.len() == 2 && statuses.iter().all(&condition)
    });
    met.await.with_context(|| format!("{statuses:?}"))?;
    Ok(statuses)
}

struct Received {
    /// The missing numbers, in ascending order.
    lost: Vec<u64>,
    repeated: usize,
}

impl Received {
    fn parse(text: &str) -> Self {
        let numbers: Vec<u64> =
            text.lines().filter_map(|line| line.rsplit_once(" line ")?.1.parse().ok()).collect();
        let distinct: BTreeSet<_> = numbers.iter().collect();
        let lost = (1..=LINES).filter(|number| !distinct.contains(number)).collect();
        Self { lost, repeated: numbers.len() - distinct.len() }
    }
}
