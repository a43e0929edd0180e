//! The calls to the hosts for each step of a move. All of them can be repeated, and a host refuses those that arrive
//! after the move has ended there. The hosts know each volume's move by the ID of its copy.

use controller_api::{Volume, VolumeMove};
use host_api::VolumeCopy;
use kit_http::{ClientError, ErrorCode};
use kit_ids::HostId;
use kit_units::Bytes;
use rollout::MoveStep as Step;

use super::{is_live, is_sealed};
use crate::apps::volumes::moves::{related::Related, target};
use crate::error::Result;
use crate::state::hosts::Host;
use crate::store::volume_moves::{self, Stored};
use crate::worker::Worker;

/// The result of an attempt, with a text for the user.
#[derive(Debug)]
pub(super) enum Attempt {
    Done(Option<String>),
    InProgress(Option<String>),
    Unavailable(String),
    Refused(String),
}

/// How many volumes the current step has copied. Another worker begins with the first again, and finds little to copy.
#[derive(Debug, Default)]
pub(super) struct Progress(usize);

/// The error is the attempt's result too, so that `?` ends it.
type Calls<T = Attempt> = std::result::Result<T, Attempt>;

pub(super) async fn attempt(
    worker: &Worker,
    step: Step,
    stored: &Stored,
    progress: &mut Progress,
) -> Result<Attempt> {
    let report = &stored.report;
    let calls = match step {
        Step::Copy => match copy(worker, report, false, progress).await {
            Ok(Attempt::Done(_)) => {
                let client = worker.client().await?;
                let related = match volume_moves::lock_volumes(&client, report).await?.first() {
                    Some(volume) => Related::read(&client, volume).await?,
                    None => Related::default(),
                };
                drop(client);
                check_target(worker, report, &related).await
            }
            other => other,
        },
        Step::Stop => seal(worker, report).await,
        Step::Sync => copy(worker, report, true, progress).await,
        Step::Switch => publish(worker, report).await,
        Step::Start => {
            let client = worker.client().await?;
            if !stored.has_stopped_jobs || volume_moves::has_started(&client, report).await? {
                Ok(Attempt::Done(None))
            } else {
                Ok(Attempt::InProgress(Some("waiting until one is up".to_owned())))
            }
        }
        Step::Undo => {
            let client = worker.client().await?;
            let mut sealed = volume_moves::lock_volumes(&client, report).await?;
            drop(client);
            sealed.retain(|it| is_live(it) && is_sealed(report, it));
            unseal(worker, stored, &sealed).await
        }
    };
    Ok(calls.unwrap_or_else(|failure| failure))
}

async fn find(worker: &Worker, id: &HostId) -> Calls<Host> {
    let host = worker.0.hosts.find(id).await.ok().flatten();
    host.ok_or_else(|| Attempt::Unavailable(format!("host {id} is unavailable")))
}

/// For `map_err`. An internal error may pass, for example while a host shuts down.
fn failure(host: &Host) -> impl Fn(ClientError) -> Attempt {
    let id = host.id.clone();
    move |error| match error.api() {
        Some(it) if it.code.status().is_server_error() || it.code == ErrorCode::RateLimited => {
            Attempt::Unavailable(format!("host {id}: {}", it.message))
        }
        Some(it) => Attempt::Refused(format!("host {id}: {}", it.message)),
        None => Attempt::Unavailable(format!("host {id} is not responding")),
    }
}

fn sources(report: &VolumeMove) -> Vec<&str> {
    report.volumes.iter().map(|it| it.source.as_str()).collect()
}

async fn copy(
    worker: &Worker,
    report: &VolumeMove,
    is_final: bool,
    progress: &mut Progress,
) -> Calls {
    let (source, target) = (find(worker, &report.from).await?, find(worker, &report.to).await?);
    let url = source.client.status().await.map_err(failure(&source))?.url;
    while let Some(volume) = report.volumes.get(progress.0) {
        let request =
            VolumeCopy { volume: volume.source.to_string(), source: url.clone(), is_final };
        let copied = target.client.copy_volume(volume.copy.as_str(), &request).await;
        let copied = copied.map_err(failure(&target))?;
        if !copied.is_done {
            let note = format!("{} of {} copied", Bytes(copied.bytes).rounded(), volume.label);
            return Ok(Attempt::InProgress(Some(note).filter(|_| copied.bytes > 0)));
        }
        progress.0 += 1;
    }
    Ok(Attempt::Done(None))
}

/// No job is stopped that could not start on the target, which may have changed during a long copy.
async fn check_target(worker: &Worker, report: &VolumeMove, related: &Related) -> Calls {
    let (source, to) = (find(worker, &report.from).await?, find(worker, &report.to).await?);
    let jobs = target::jobs_using(&source, &sources(report)).await.map_err(failure(&source))?;
    let status = to.client.status().await.map_err(failure(&to))?;
    Ok(match target::objection(&status, related, &jobs) {
        Some(objection) => Attempt::Refused(format!("{} {objection}", to.id)),
        None => Attempt::Done(None),
    })
}

/// Done once the sources are sealed and their jobs have exited.
async fn seal(worker: &Worker, report: &VolumeMove) -> Calls {
    let host = find(worker, &report.from).await?;
    for volume in &report.volumes {
        let sealed = host.client.seal_volume(volume.copy.as_str(), volume.source.as_str()).await;
        sealed.map_err(failure(&host))?;
    }
    let jobs = target::jobs_using(&host, &sources(report)).await.map_err(failure(&host))?;
    Ok(if jobs.is_empty() { Attempt::Done(None) } else { Attempt::InProgress(None) })
}

/// No scheduler knows the IDs of the copies yet, so no job gets them before the switch.
async fn publish(worker: &Worker, report: &VolumeMove) -> Calls {
    let host = find(worker, &report.to).await?;
    for volume in &report.volumes {
        let copy = volume.copy.as_str();
        host.client.publish_volume(copy, copy).await.map_err(failure(&host))?;
    }
    Ok(Attempt::Done(None))
}

async fn unseal(worker: &Worker, stored: &Stored, sealed: &[Volume]) -> Calls {
    if sealed.is_empty() {
        return Ok(Attempt::Done(None));
    }
    let host = find(worker, &stored.report.from).await?;
    for volume in sealed {
        let (Some(id), Some(copy)) = (&volume.id, &volume.sealed_for) else { continue };
        host.client.publish_volume(copy.as_str(), id.as_str()).await.map_err(failure(&host))?;
    }
    // A draining host would refuse the jobs that the move has stopped.
    if stored.has_stopped_jobs && host.client.status().await.map_err(failure(&host))?.draining {
        host.client.set_draining(false).await.map_err(failure(&host))?;
        let note = format!("{} is no longer draining, so that the jobs can start again", host.id);
        return Ok(Attempt::Done(Some(note)));
    }
    Ok(Attempt::Done(None))
}
