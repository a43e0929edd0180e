//! Sends a build's output and result to the controller. Each report also renews the claim.

use std::time::Duration;

use controller_api::{BuildOutcome, BuildReport, Client, Failure, FetchedCommit};
use kit_ids::ArtifactId;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::hook::Rejected;
use crate::receiver::BUILD_FAILED;

/// The longest time between two reports.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// How long lines are collected for one report, and up to how many bytes.
const BATCH_TIME: Duration = Duration::from_millis(250);
const BATCH_SIZE: usize = 64 << 10;
/// After this long without the controller, the claim has expired.
const GIVE_UP: Duration = Duration::from_secs(180);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Events that wait for the controller.
pub(super) const QUEUE: usize = 256;
/// Characters that are kept of an error.
const MAX_ERROR: usize = 2000;

/// The build to report on.
pub(super) struct Claim<'a> {
    pub(super) id: &'a str,
    pub(super) token: &'a str,
    /// The length of the output so far.
    pub(super) position: i64,
}

pub(crate) enum Event {
    Line(String),
    Fetched(FetchedCommit),
    Built(ArtifactId),
    Ended(Exit),
}

impl Event {
    /// A line of output, without control characters.
    pub(super) fn line(text: &str) -> Self {
        Self::Line(text.chars().filter(|c| !c.is_control() || *c == '\t').chain(['\n']).collect())
    }
}

/// The result of a build.
pub(crate) struct Exit {
    outcome: BuildOutcome,
    pub(super) error: String,
    pub(super) failure: Option<Box<Failure>>,
}

impl Exit {
    pub(super) fn failed(error: String, failure: Option<Box<Failure>>) -> Self {
        Self { outcome: BuildOutcome::Failed, error, failure }
    }
}

impl From<&Rejected> for Exit {
    fn from(rejected: &Rejected) -> Self {
        let (text, failure) = match rejected {
            Rejected::Reported => ("see the build's output".to_owned(), None),
            Rejected::Because(text) => (text.clone(), None),
            Rejected::Failed(text, failure) => (with_cause(text, failure), Some(failure.clone())),
        };
        Self::failed(text.chars().take(MAX_ERROR).collect(), failure)
    }
}

/// A build's error is also shown without its output, where a push has the cause in the lines above.
fn with_cause(text: &str, failure: &Failure) -> String {
    let summary = failure.summary.as_str();
    match text.strip_suffix(summary) {
        Some(BUILD_FAILED) => summary.to_owned(),
        _ if failure.lines.iter().any(|line| line.trim() == summary) && !text.contains(summary) => {
            format!("{text}: {summary}")
        }
        _ => text.to_owned(),
    }
}

impl From<BuildOutcome> for Exit {
    fn from(outcome: BuildOutcome) -> Self {
        Self { outcome, error: String::new(), failure: None }
    }
}

/// Returns when the result is reported or the claim is lost.
pub(super) async fn run(controller: &Client, claim: Claim<'_>, mut events: mpsc::Receiver<Event>) {
    let (mut position, mut artifact) = (claim.position, None);
    loop {
        let mut report =
            BuildReport { token: claim.token.to_owned(), position, artifact, ..Default::default() };
        collect(&mut report, &mut events).await;
        if !send(controller, claim.id, &report).await || report.outcome.is_some() {
            return;
        }
        position += i64::try_from(report.output.len()).unwrap_or_default();
        artifact = report.artifact;
    }
}

async fn collect(report: &mut BuildReport, events: &mut mpsc::Receiver<Event>) {
    let mut deadline = Instant::now() + HEARTBEAT;
    while report.outcome.is_none() && report.output.len() < BATCH_SIZE {
        match timeout_at(deadline, events.recv()).await {
            Err(_elapsed) => return,
            Ok(Some(Event::Line(line))) => report.output.push_str(&line),
            Ok(Some(Event::Fetched(commit))) => report.fetched = Some(commit),
            Ok(Some(Event::Built(artifact))) => report.artifact = Some(artifact),
            Ok(Some(Event::Ended(Exit { outcome, error, failure }))) => {
                (report.outcome, report.error, report.failure) = (Some(outcome), error, failure);
            }
            Ok(None) => report.outcome = Some(BuildOutcome::Interrupted),
        }
        deadline = deadline.min(Instant::now() + BATCH_TIME);
    }
}

/// False if the claim is lost.
async fn send(controller: &Client, build: &str, report: &BuildReport) -> bool {
    let deadline = Instant::now() + GIVE_UP;
    loop {
        let Err(error) = controller.report_build(build, report).await else { return true };
        if error.is_conflict() || error.is_not_found() || Instant::now() > deadline {
            tracing::info!(build, %error, "the claim of a build has ended");
            return false;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
