//! What only an update from 0.6.0 needs. Its controller and scheduler call the paths below, its `doctor` reads
//! `isolates_teams`, and its daemon has attached jobs that are still running.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::routing::{post, put};
use host_api::{HostHealth, Job};
use kit_http::{ApiError, Json};
use serde::Serialize;

use crate::host::{Host, confinement};
use crate::http::{exec, jobs};

pub(crate) fn routes() -> Router<Arc<Host>> {
    Router::new()
        .route("/host/database-jobs/{id}", put(jobs::add))
        .route("/host/team-jobs/{id}", put(jobs::add))
        .route("/host/timed-jobs/{id}", put(jobs::add))
        .route("/host/v2/jobs/{id}", put(jobs::add))
        .route("/host/jobs/{id}/exec-as", post(exec::exec))
}

#[derive(Debug, Serialize)]
pub(crate) struct Health {
    #[serde(flatten)]
    health: HostHealth,
    /// Without it, `doctor` reports that the jobs of teams are exposed.
    isolates_teams: bool,
}

pub(crate) async fn health(host: State<Arc<Host>>) -> Result<Json<Health>, ApiError> {
    let Json(health) = crate::http::health::health(host).await?;
    Ok(Json(Health { health, isolates_teams: true }))
}

/// Closes private networks to an adopted job that runs the code of a fork. `restore_confinement` has no other caller.
pub(crate) async fn confine(host: &Host, job: &Job) {
    if let Err(error) = host.network.restore_confinement(&job.id, &confinement(job)).await {
        tracing::error!(job = %job.id, %error, "cannot apply the firewall rules for confined jobs");
    }
}
