//! Checks the job of a running attempt on its host.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::RunState;
use host_api::{ActiveJob, JobStatus};
use kit_http::ErrorCode;
use kit_ids::JobId;
use serde::de::IgnoredAny;
use timetable::{DEFAULT_TIME_LIMIT, START_WINDOW};

use super::Runner;
use super::due::UNAVAILABLE;
use super::start::{Sent, build, send};
use crate::apps::jobs::shared_volumes;
use crate::error::{Error, Result};
use crate::integrations::backup;
use crate::integrations::schedules::{job, output};
use crate::state::hosts::Host;
use crate::store::runs::Claimed;

/// The host keeps stopping the job after the request is dropped.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// How long a cancellation waits for an unreachable host, and how long a new host may be missing among the members.
const HOST_WAIT: Duration = Duration::from_secs(30);
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn check(runner: &Runner, claimed: &mut Claimed) -> Result<()> {
    let id = claimed.run.job.clone().ok_or(Error::NotFound)?;
    let age = claimed.age(claimed.sent_at.unwrap_or(claimed.now));
    match job::on_host(&runner.hosts, &id).await {
        Some((host, Some(active))) => observe(claimed, &host, &active).await,
        Some((_, None)) if claimed.canceled_at.is_some() => claimed.cancel(),
        Some((host, None)) if claimed.is_accepted => {
            claimed.fail(format!("host {} has lost the job", host.id));
        }
        Some((_, None)) if age >= START_WINDOW => miss(claimed, UNAVAILABLE),
        Some((host, None)) => resend(runner, claimed, &host, id).await?,
        None => wait_for_host(runner, claimed, &id, age).await,
    }
    Ok(())
}

async fn observe(claimed: &mut Claimed, host: &Host, active: &ActiveJob) {
    (claimed.is_accepted, claimed.run.error) = (true, None);
    // Stored times are the database's, because the host's clock may differ.
    claimed.run.started_at = claimed.sent_at.map(Into::into);
    if !active.status.has_ended() {
        if claimed.canceled_at.is_some() && !active.force_stop {
            // The next check repeats it if necessary.
            drop(tokio::time::timeout(STOP_WAIT, host.client.stop_job(&active.job.id)).await);
        }
        return;
    }
    claimed.output = Some(output::tail(&host.client, &claimed.app, active).await);
    claimed.run.exit_status = active.exit_status;
    let is_timed_out = active.exit_status == Some(host_api::TIME_LIMIT_STATUS);
    if active.status == JobStatus::Done && !active.force_stop {
        claimed.run.state = RunState::Succeeded;
    } else if claimed.canceled_at.is_some() {
        claimed.cancel();
    } else if active.force_stop && !is_timed_out {
        // A retry would undo `flynn kill`.
        claimed.finish(RunState::Failed, "stopped by `flynn kill`, or by a shutdown of its host");
    } else {
        let exited = || match active.exit_status.unwrap_or(1) {
            127 => format!("exited with status 127; {}", controller_api::PRUNED_COMMAND_HINT),
            status => format!("exited with status {status}"),
        };
        let reported =
            claimed.output.as_ref().and_then(|output| backup::job::failure(active, output));
        claimed.fail(active.error.clone().or(reported).unwrap_or_else(exited));
    }
}

/// Sends a job whose ID was committed, but which has not reached its host. The first request may still arrive, so
/// the job cannot go to another host, and a refusal is not retried.
async fn resend(runner: &Runner, claimed: &mut Claimed, host: &Host, id: JobId) -> Result<()> {
    let built = async {
        let spec = job::spec(&runner.pool.client().await?, claimed).await?;
        let mut job = build(&spec, id, host).await?;
        let (at, volumes) =
            shared_volumes::bindings_on(&runner.pool, &runner.hosts, &spec, &host.id).await?;
        if at != host.id {
            return Err(Error::invalid(format!("its shared volumes are now on host {at}")));
        }
        job.config.volumes.extend(volumes);
        Ok((spec.release.id.clone(), job))
    };
    let (release, job) = match built.await {
        Ok(built) => built,
        Err(Error::Api(error)) if error.code == ErrorCode::Validation => {
            miss(claimed, &error.message);
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    match send(host, &job).await {
        Sent::Accepted => (claimed.is_accepted, claimed.run.release) = (true, release),
        // A host also refuses a job that it already has.
        Sent::Refused(reason) => {
            if let Some((_, None)) = job::on_host(&runner.hosts, &job.id).await {
                miss(claimed, &format!("host {} refused the job: {reason}", host.id));
            }
        }
        Sent::Unknown => {}
    }
    Ok(())
}

fn miss(claimed: &mut Claimed, reason: &str) {
    (claimed.run.job, claimed.run.release) = (None, None);
    claimed.miss(reason);
}

/// The job may still be running, so the run stays active, and later runs do not overlap with it.
async fn wait_for_host(runner: &Runner, claimed: &mut Claimed, id: &JobId, age: Duration) {
    let host = id.host_part();
    let limit =
        Duration::from_secs(claimed.request.time_limit.unwrap_or(DEFAULT_TIME_LIMIT).into());
    let is_given_up = claimed.canceled_at.is_some_and(|at| claimed.age(at) >= HOST_WAIT);
    if is_given_up && !claimed.is_replaced {
        let reason = format!(
            "canceled on request; host {host} is unreachable, so the job may still be running"
        );
        claimed.finish(RunState::Canceled, reason);
    } else if timetable::is_lost(age, limit) || (age >= HOST_WAIT && is_removed(runner, host).await)
    {
        claimed.fail(format!("host {host} was lost, so the result is unknown"));
    } else {
        claimed.run.error = Some(format!("host {host} is unreachable"));
    }
}

/// Whether an operator has removed the host from the members that the schedulers list.
async fn is_removed(runner: &Runner, host: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Members {
        hosts: BTreeMap<String, IgnoredAny>,
    }
    let members = async {
        let meta = runner.discoverd.as_ref()?.meta("controller-scheduler").await.ok()??;
        meta.parse::<Members>().ok()
    };
    let members = tokio::time::timeout(MEMBERS_TIMEOUT, members).await.ok().flatten();
    members.is_some_and(|members| !members.hosts.is_empty() && !members.hosts.contains_key(host))
}
