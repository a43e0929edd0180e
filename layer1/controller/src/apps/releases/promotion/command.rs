//! Runs the release command of a promoted build.

use controller_api::{App, META_RELEASE_COMMAND, NewJob, Partition, Release};
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use kit_diagnostics::with_causes;

use super::{Progress, PromotionEvent, build};
use crate::apps::jobs::run::attach_as_platform;
use crate::state::Controller;

const RELEASE_TYPE: &str = "release";
const SIGTERM: u32 = 15;

/// The job of the process type `release`, else that of the command in `app.json`.
pub fn job(release: &Release) -> Option<NewJob> {
    let process = release.processes.get(RELEASE_TYPE).cloned();
    let args = match &process {
        Some(process) => process.args.clone(),
        None => {
            let script = release.meta.get(META_RELEASE_COMMAND)?;
            let shell: &[&str] =
                if build::is_slug(release) { &["/runner/init", "bash"] } else { &["/bin/sh"] };
            shell.iter().copied().chain(["-c", script]).map(str::to_owned).collect()
        }
    };
    let process = process.unwrap_or_default();
    Some(NewJob {
        release: release.id.clone(),
        release_env: true,
        partition: Some(Partition::User),
        args,
        env: process.env,
        resources: process.resources,
        mounts_from: RELEASE_TYPE.to_owned(),
        ..NewJob::default()
    })
}

/// Relays the job's output until it exits. If the client disconnects, the job gets SIGTERM.
pub(super) async fn run(
    controller: &Controller,
    app: &App,
    job: &NewJob,
    progress: &Progress,
) -> Result<(), String> {
    let job = attach_as_platform(controller, app, job.clone()).await;
    let mut job = job.map_err(|error| error.message().to_owned())?;
    // An empty frame closes its stdin.
    job.send(&ClientFrame::Stdin(bytes::Bytes::new())).await;
    let (mut pending, mut reason) = (Vec::new(), String::new());
    loop {
        let frame = tokio::select! {
            biased;
            () = progress.0.closed() => {
                job.signal_and_detach(SIGTERM).await;
                return Err("the client disconnected".to_owned());
            }
            frame = job.next_frame() => frame.map_err(|error| with_causes(&error))?,
        };
        match frame.ok_or("the connection to its job was lost")? {
            ServerFrame::Data(Stream::Stdout | Stream::Stderr, bytes) => {
                pending.extend_from_slice(&bytes);
                let text = take_text(&mut pending);
                if !text.is_empty() {
                    progress.report(PromotionEvent::Output(text)).await;
                }
            }
            ServerFrame::Data(Stream::Init, bytes) => {
                String::from_utf8_lossy(&bytes).trim().clone_into(&mut reason);
            }
            ServerFrame::Exit(0) => return Ok(()),
            ServerFrame::Exit(127) if reason.is_empty() => {
                return Err(format!("exit status 127; {}", controller_api::PRUNED_COMMAND_HINT));
            }
            ServerFrame::Exit(status) if reason.is_empty() => {
                return Err(format!("exit status {status}"));
            }
            ServerFrame::Exit(status) => return Err(format!("exit status {status}: {reason}")),
            ServerFrame::Error(text) => return Err(text),
        }
    }
}

/// Takes the bytes as text, except for an incomplete character at their end.
pub fn take_text(bytes: &mut Vec<u8>) -> String {
    let incomplete = std::str::from_utf8(bytes).err().filter(|error| error.error_len().is_none());
    let rest = bytes.split_off(incomplete.map_or(bytes.len(), |error| error.valid_up_to()));
    String::from_utf8_lossy(&std::mem::replace(bytes, rest)).into_owned()
}
