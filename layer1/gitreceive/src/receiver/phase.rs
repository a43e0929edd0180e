//! Commands that run once in a job of the new release: the release command before any of its processes start,
//! and the script `postdeploy` of `app.json` after the app's first deployment.

use std::pin::Pin;
use std::time::Duration;

use controller_api::{Client, NewJob, Partition, Release, SLUG_INIT};
use host_api::frame::ClientFrame;
use kit_diagnostics::with_causes;
use kit_ids::ReleaseId;
use registry_api::build::shell;
use registry_api::postdeploy::risk;
use tokio::time::timeout;

use super::attached::{TERM, listen, send};
use super::{ReceiveError, StageContext, Target};
use crate::terminal::Terminal;

/// The process type that is a command and never runs for long.
pub(super) const RELEASE_TYPE: &str = "release";
/// How long the command has to end once it was asked to.
const GRACE: Duration = Duration::from_secs(10);

/// Runs the release command to its end: that of the Procfile, else that of `app.json`. When it fails, nothing is
/// deployed.
pub(super) async fn run(
    context: &StageContext<'_>,
    (id, release): (&ReleaseId, &Release),
    terminal: &mut Terminal,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), ReceiveError> {
    let process = release.processes.get(RELEASE_TYPE).cloned();
    let args = match (&process, &context.app_json.release) {
        (Some(process), _) => process.args.clone(),
        (None, Some(script)) => shell(release, script),
        (None, None) => return Ok(()),
    };
    terminal.print_line("-----> Running release command...").await;
    warn_about_volumes(release, "the release command", terminal).await;
    let process = process.unwrap_or_default();
    let request = NewJob {
        args,
        env: process.env,
        resources: process.resources,
        mounts_from: RELEASE_TYPE.to_owned(),
        ..job_of(id)
    };
    let exit = command(context, &request, terminal, shutdown).await;
    exit.map_err(|error| super::failure::from_command(error, release))
}

/// False only if the app is new, and is known to have no resource and no volume.
pub(super) async fn may_have_storage(controller: &Client, target: &Target) -> bool {
    let app = target.id.as_str();
    !(target.is_new()
        && controller.app_resources(app).await.is_ok_and(|all| all.is_empty())
        && controller.app_volumes(app).await.is_ok_and(|all| all.is_empty()))
}

/// The command line with which a user runs `postdeploy`, if the app has that script.
pub(super) fn postdeploy_command(context: &StageContext<'_>, release: &Release) -> Option<String> {
    let script = context.app_json.postdeploy.as_ref()?;
    let script = script.replace(|char: char| char.is_control() && !char.is_whitespace(), "");
    let mut words = shell(release, &controller_api::command_text::quote(&script));
    words.retain(|word| word != SLUG_INIT);
    Some(format!("flynn -a {} run {}", context.target.app.name, words.join(" ")))
}

/// Runs the script that sets up a new app, unless it could erase data. The app is deployed already, so the script's
/// failure is only reported.
pub(super) async fn postdeploy(
    context: &StageContext<'_>,
    (id, release): (&ReleaseId, &Release),
    terminal: &mut Terminal,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) {
    let Some(script) = &context.app_json.postdeploy else { return };
    let by_hand = postdeploy_command(context, release).unwrap_or_default();
    if let Some(risk) = risk(release, context.had_storage, &context.addons) {
        let line =
            format!("-----> WARN: skipping the postdeploy script from app.json, because {risk}");
        terminal.print_line(&line).await;
        terminal.print_line(&format!("       To run it: {by_hand}")).await;
        return;
    }
    terminal.print_line("-----> Running the postdeploy script from app.json...").await;
    warn_about_volumes(release, "the script", terminal).await;
    let request = NewJob { args: shell(release, script), ..job_of(id) };
    if let Err(error) = command(context, &request, terminal, shutdown).await {
        let reason = if let ReceiveError::Command(ended) = &error {
            with_causes(ended)
        } else {
            with_causes(&error)
        };
        terminal
            .print_line(&format!(
                "-----> WARN: the script failed: {reason}. To run it again: {by_hand}"
            ))
            .await;
    }
}

/// A volume that is not shared belongs to one job at a time, and the running release has it.
async fn warn_about_volumes(release: &Release, command: &str, terminal: &mut Terminal) {
    if let Some(warning) = controller_api::read_only_volumes_note(release, command) {
        terminal.print_line(&format!("-----> WARN: {warning}")).await;
    }
}

fn job_of(release: &ReleaseId) -> NewJob {
    NewJob {
        release: Some(release.clone()),
        release_env: true,
        partition: Some(Partition::User),
        ..NewJob::default()
    }
}

/// Runs a job to its end, or asks it to end when `shutdown` resolves.
async fn command(
    context: &StageContext<'_>,
    request: &NewJob,
    terminal: &mut Terminal,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), ReceiveError> {
    let connection = tokio::select! {
        () = &mut shutdown => return Err(ReceiveError::Cancelled),
        started = context.controller.run_job_attached(context.target.id.as_str(), request) => started,
    };
    let (reader, mut writer) = tokio::io::split(connection.map_err(ReceiveError::StartCommand)?);
    // There is nothing to read for it.
    let nothing = ClientFrame::Stdin(bytes::Bytes::new());
    send(&mut writer, &nothing).await.map_err(|error| ReceiveError::Command(error.into()))?;
    let ended = {
        let mut running = std::pin::pin!(listen(reader, terminal));
        tokio::select! {
            ended = &mut running => ended.map_err(ReceiveError::Command),
            () = &mut shutdown => {
                // A migration that is cut off harms more than one that ends by itself.
                drop(send(&mut writer, &ClientFrame::Signal(TERM)).await);
                drop(timeout(GRACE, running).await);
                Err(ReceiveError::Cancelled)
            }
        }
    };
    terminal.end_line().await;
    ended
}
