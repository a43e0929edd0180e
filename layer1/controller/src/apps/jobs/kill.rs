//! Stops jobs at once, without waiting for replacements or for open requests.

use std::time::Duration;

use axum::extract::Path;
use controller_api::{Job, JobState};
use kit_http::ApiError;
use kit_pg::GenericClient;

use crate::apps::host_call::from_host;
use crate::apps::protection;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// How long the response waits for a job to exit. Its host keeps stopping a job with a longer stop timeout.
const EXIT_WAIT: Duration = Duration::from_secs(50);

/// `DELETE /apps/A/jobs/:id`: one job by its ID or name, or all running jobs of a process type.
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path((app, reference)): Path<(String, String)>,
) -> Result<()> {
    let client = controller.client().await?;
    let job = super::find(&client, &caller, &app, &reference).await?;
    let jobs = if job.process_type == reference {
        let app = store::apps::find(&client, &app).await?;
        if app.is_system() {
            return Err(Error::invalid(format!(
                "cannot kill all {reference} jobs of {}: it is part of the platform. Name one job",
                app.name
            )));
        }
        store::jobs::running(&client, &store::apps::id(&app)?, &reference).await?
    } else {
        protection::scaling::check_kill(&client, &job).await?;
        refuse_restarted(&client, &job).await?;
        vec![job]
    };
    drop(client);
    if jobs.is_empty() {
        return Err(ApiError::conflict(format!("no {reference} job is running")).into());
    }
    let stops = jobs.into_iter().map(|job| stop(&controller, job));
    futures_util::future::join_all(stops).await.into_iter().collect()
}

/// A host would stop the successor of an exited job, which the caller has not named.
async fn refuse_restarted(db: &impl GenericClient, job: &Job) -> Result<()> {
    let (Some(app), Some(release), Some(uuid)) = (&job.app, &job.release, &job.uuid) else {
        return Ok(());
    };
    if job.state.is_some_and(JobState::is_active) {
        return Ok(());
    }
    if store::jobs::with_successors(db, app, release, std::slice::from_ref(uuid)).await?.len() > 1 {
        let text = "cannot stop the job: it has already exited and was restarted. See `flynn ps`";
        return Err(ApiError::conflict(text).into());
    }
    Ok(())
}

async fn stop(controller: &Controller, job: Job) -> Result<()> {
    let (Some(id), Some(host)) = (job.id, job.host_id) else {
        return Err(Error::invalid("cannot kill a job which has not been placed on a host"));
    };
    let Some(host) = controller.hosts().find(&host).await? else {
        return Err(ApiError::conflict(format!("host {host} is not in the cluster")).into());
    };
    let stopped = match tokio::time::timeout(EXIT_WAIT, host.client.stop_job(&id)).await {
        Ok(stopped) => stopped,
        // A host that responds has received the request.
        Err(_) => host.client.job(&id).await.map(drop),
    };
    stopped.map_err(|error| from_host(&error, "cannot stop the job"))
}
