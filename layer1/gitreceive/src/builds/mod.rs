//! Runs the builds that the controller has queued (docs/adr/0030-unattended-builds.md). Like a push, each one is a
//! process of its own (`process`). This module claims builds, starts those processes and passes their output to
//! `reporter`. A push passes its output to the same reporter through `push`.

pub(crate) mod process;
pub(crate) mod push;
mod reporter;

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use controller_api::{BuildClaim, BuildOutcome, BuildQueue, Client};
use kit_tasks::Tasks;
use rustix::process::Pid;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, Command};
use tokio::sync::{Semaphore, mpsc};
use uuid::Uuid;

use self::process::{Assignment, Message};
use self::reporter::{Claim, Event, Exit};
use crate::config::Config;
use crate::directories::Directories;
use crate::orphans::Pushes;
use crate::{push_context, session};

/// The pause after a failed request for a build.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// How often a reserved slot is offered while all others are in use.
const RESERVE_INTERVAL: Duration = Duration::from_secs(1);
/// A longer line is split.
const MAX_LINE: u64 = 16 << 10;
/// A message with the longest failure fits.
const MAX_MESSAGE: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct Builds {
    pub(crate) config: Config,
    pub(crate) directories: Directories,
    pub(crate) controller: Client,
    pub(crate) pushes: Pushes,
    pub(crate) tasks: Tasks,
}

impl Builds {
    /// Each queue has its own slots. Otherwise, projects could occupy all of them while they wait for the builds of
    /// their services.
    pub(crate) fn start(self) {
        let builds = Arc::new(self);
        for queue in BuildQueue::ALL {
            builds.tasks.spawn_until_stop("build claims", builds.clone().keep_claiming(*queue));
        }
    }

    /// One team can use all ordinary slots. Half as many again are reserved for teams without a running build.
    async fn keep_claiming(self: Arc<Self>, queue: BuildQueue) {
        let count = self.config.limits.builds;
        let [slots, reserve] = [count, count / 2].map(|count| Arc::new(Semaphore::new(count)));
        loop {
            let reserved = async {
                tokio::time::sleep(RESERVE_INTERVAL).await;
                reserve.clone().acquire_owned().await
            };
            let (slot, is_reserved) = tokio::select! {
                biased;
                slot = slots.clone().acquire_owned() => (slot, false),
                slot = reserved => (slot, true),
            };
            let claimed = match is_reserved {
                true => self.controller.claim_reserved_build(queue).await,
                false => self.controller.claim_build_from(queue).await,
            };
            match claimed {
                Ok(None) => {}
                Ok(Some(claim)) => {
                    let builds = self.clone();
                    self.tasks.spawn("build", async move {
                        builds.run(claim).await;
                        drop(slot);
                    });
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot claim a build");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn run(&self, claim: BuildClaim) {
        tracing::info!(app = %claim.app, build = claim.id, "starting a build");
        let (events, received) = mpsc::channel(reporter::QUEUE);
        let building = async {
            let exit = self.supervise(&claim, &events).await.unwrap_or_else(|error| {
                Exit::failed(format!("gitreceive cannot run the build: {error}"), None)
            });
            // The reporter is gone if the claim was lost.
            drop(events.send(Event::Ended(exit)).await);
        };
        let claim = Claim { id: &claim.id, token: &claim.token, position: claim.position };
        tokio::join!(building, reporter::run(&self.controller, claim, received));
    }

    /// Runs the build's process until it exits, the claim is lost or the server stops.
    async fn supervise(
        &self,
        claim: &BuildClaim,
        events: &mpsc::Sender<Event>,
    ) -> io::Result<Exit> {
        let (directory, push) = (self.directories.working_copy()?, Uuid::new_v4().to_string());
        let git = self.directories.git(directory.path());
        let (limit, repository_limit) =
            (self.config.limits.body.0, self.config.limits.repository.0);
        let assignment = Assignment { claim: claim.clone(), git, limit, repository_limit };
        let assignment = serde_json::to_vec(&assignment)?;
        let mut command = Command::new(&self.config.hook_program);
        command.arg0(process::NAME).env_clear().envs(self.config.settings.variables());
        command.env(push_context::PUSH, &push).process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let _active = self.pushes.enter(push);
        let mut child = command.spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        tokio::select! {
            ended = converse(&mut child, &assignment, events) => return ended,
            () = events.closed() => {}
            () = self.tasks.stopping() => {}
        }
        if let Some(group) = group {
            session::end(group, &mut child, self.config.limits.grace).await;
        }
        Ok(BuildOutcome::Interrupted.into())
    }
}

async fn converse(
    child: &mut Child,
    assignment: &[u8],
    events: &mpsc::Sender<Event>,
) -> io::Result<Exit> {
    let missing = || io::Error::other("a pipe is missing");
    let mut stdout = BufReader::new(child.stdout.take().ok_or_else(missing)?);
    let mut stderr = BufReader::new(child.stderr.take().ok_or_else(missing)?);
    child.stdin.take().ok_or_else(missing)?.write_all(assignment).await?;
    let output = async {
        while let Some(line) = next_line(&mut stdout, MAX_LINE).await {
            drop(events.send(Event::line(&line)).await);
        }
    };
    let messages = async {
        let mut failure = None;
        while let Some(line) = next_line(&mut stderr, MAX_MESSAGE).await {
            match serde_json::from_str(&line) {
                Ok(Message::Fetched(commit)) => drop(events.send(Event::Fetched(commit)).await),
                Ok(Message::Built(artifact)) => drop(events.send(Event::Built(artifact)).await),
                Ok(Message::Failed(error, cause)) => failure = Some(Exit::failed(error, cause)),
                Err(_) => tracing::warn!(line, "unexpected output of a build's process"),
            }
        }
        failure
    };
    let ((), failure) = tokio::join!(output, messages);
    Ok(match child.wait().await?.success() {
        true => BuildOutcome::Succeeded.into(),
        // A process that was killed sends no message.
        false => failure.unwrap_or_else(|| BuildOutcome::Interrupted.into()),
    })
}

async fn next_line(reader: &mut BufReader<impl AsyncRead + Unpin>, limit: u64) -> Option<String> {
    let mut line = Vec::new();
    let length = reader.take(limit).read_until(b'\n', &mut line).await.ok()?;
    (length > 0).then(|| String::from_utf8_lossy(&line).into_owned())
}
