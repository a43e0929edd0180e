//! The build of a push: the process that runs the receiver also passes its output and result to `reporter`.
//!
//! If that process is killed, the claim expires, and the controller settles the build.

use std::pin::pin;
use std::time::Duration;

use controller_api::{BuildOutcome, Client, NewPush, PushClaim, Requester};
use futures_util::FutureExt as _;
use futures_util::future::FusedFuture as _;
use tokio::sync::mpsc::{self, Sender};
use tokio::time::timeout;

use super::reporter::{self, Claim, Event, Exit};
use crate::hook::{Rejected, refused};
use crate::receiver;
use crate::settings::Settings;
use crate::terminal::Terminal;

/// How long a push waits for the controller to add its build, and to accept its result.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a push waits for the controller to accept output. After that, lines are dropped until it does.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// The build of the running push.
#[derive(Clone, Debug)]
pub(crate) struct PushBuild {
    pub(crate) id: String,
    pub(crate) number: i64,
    events: Sender<Event>,
}

impl PushBuild {
    /// Whether the build was canceled, or its claim has expired.
    pub(crate) fn is_lost(&self) -> bool {
        self.events.is_closed()
    }

    pub(crate) async fn lost(&self) {
        self.events.closed().await;
    }
}

/// Takes a copy of each line that the terminal prints.
pub(crate) struct BuildLog {
    events: Sender<Event>,
    timeout: Duration,
    dropped: usize,
}

impl BuildLog {
    pub(crate) async fn append(&mut self, line: &str) {
        if self.dropped > 0 && self.events.try_send(self.gap()).is_ok() {
            self.dropped = 0;
        }
        if self.dropped > 0
            || self.events.send_timeout(Event::line(line), self.timeout).await.is_err()
        {
            self.dropped += 1;
        }
    }

    fn gap(&self) -> Event {
        Event::line(&format!("[{} lines of output were not kept]", self.dropped))
    }

    async fn finish(self, exit: Exit) {
        let gap = (self.dropped > 0).then(|| self.gap());
        for event in gap.into_iter().chain([Event::Ended(exit)]) {
            // The reporter is gone if the claim was lost.
            drop(self.events.send(event).await);
        }
    }
}

/// Runs `work` as a build of the app. If the controller adds none, `work` runs all the same.
pub(crate) async fn record(
    settings: &Settings,
    requester: Option<&Requester>,
    (app, push): (&str, NewPush),
    terminal: &mut Terminal,
    work: impl AsyncFnOnce(Option<PushBuild>, &mut Terminal) -> Result<(), Rejected>,
) -> Result<(), Rejected> {
    let platform = settings.controller().map_err(|error| refused(&error))?;
    let client = requester.map_or_else(|| platform.clone(), |it| platform.on_behalf_of(it));
    let Some(PushClaim { id, number, token }) = claim(&client, app, &push, terminal).await else {
        return work(None, terminal).await;
    };
    let (events, received) = mpsc::channel(reporter::QUEUE);
    let build = PushBuild { id: id.clone(), number, events: events.clone() };
    terminal.start_log(BuildLog { events, timeout: OUTPUT_TIMEOUT, dropped: 0 });
    let claim = Claim { id: &id, token: &token, position: 0 };
    let mut reporting = pin!(reporter::run(&platform, claim, received).fuse());
    let mut is_interrupted = false;
    let result = {
        let mut signal = pin!(receiver::shutdown().fuse());
        let mut working = pin!(work(Some(build), terminal));
        loop {
            tokio::select! {
                biased;
                () = &mut signal => is_interrupted = true,
                () = &mut reporting => {}
                result = &mut working => break result,
            }
        }
    };
    let exit = match &result {
        Ok(()) => BuildOutcome::Succeeded.into(),
        Err(_) if is_interrupted => BuildOutcome::Interrupted.into(),
        Err(rejected) => Exit::from(rejected),
    };
    let finishing = async {
        if let Some(log) = terminal.take_log().await {
            log.finish(exit).await;
        }
    };
    if reporting.is_terminated() {
        return result;
    }
    drop(timeout(REQUEST_TIMEOUT, async { tokio::join!(finishing, reporting) }).await);
    result
}

async fn claim(
    client: &Client,
    app: &str,
    push: &NewPush,
    terminal: &mut Terminal,
) -> Option<PushClaim> {
    let reason = match timeout(REQUEST_TIMEOUT, client.record_push(app, push)).await {
        Ok(Ok(claim)) => return claim,
        // The receiver reports the missing app.
        Ok(Err(error)) if error.is_not_found() => return None,
        Ok(Err(error)) => kit_diagnostics::with_causes(&error),
        Err(_) => "the controller did not respond".to_owned(),
    };
    let line = format!("-----> WARN: `flynn build` will not list this push: {reason}");
    terminal.print_line(&line).await;
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unavailable_controller_delays_output_once_and_the_gap_is_marked() {
        let (events, mut received) = mpsc::channel(2);
        let mut log = BuildLog { events, timeout: Duration::from_millis(1), dropped: 0 };
        for line in ["a", "b", "c"] {
            log.append(line).await;
        }
        for line in ["d", "e"] {
            assert!(log.append(line).now_or_never().is_some(), "{line} has waited");
        }
        let mut text = String::new();
        let mut read = || {
            while let Ok(Event::Line(line)) = received.try_recv() {
                text += &line;
            }
        };
        read();
        log.append("f").await;
        read();
        assert_eq!(text, "a\nb\n[3 lines of output were not kept]\nf\n");
    }
}
