//! The HTTP API of a host: routes, and the translation of errors into answers.

mod attach;
mod backups;
mod build_caches;
mod callers;
mod changed_jobs;
mod credential;
mod direct;
mod direct_output;
mod drains;
mod encryption;
pub(crate) mod exec;
mod floating_ip;
pub(crate) mod health;
pub(crate) mod jobs;
mod layers;
mod log_search;
mod logged;
mod master_keys;
mod package;
mod piped_input;
mod status;
mod volume_files;
mod volume_moves;
mod volumes;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{delete, get, post, put};
use kit_http::{ApiError, sse};
use kit_ids::JobId;
use serde::Serialize;
use tokio::sync::broadcast;

use crate::host::Host;
use crate::store::StoreError;
use crate::{from_0_6, join};

pub(crate) use status::overlay;

/// The routes of the API.
pub(crate) fn router(host: Arc<Host>) -> Router {
    let routes = Router::new()
        .route("/host/jobs", get(jobs::list))
        .route("/host/changed-jobs", changed_jobs::route())
        .route("/host/jobs/{id}", get(jobs::get).put(jobs::add).delete(jobs::stop))
        .route("/host/jobs/{id}/discoverd-deregister", put(jobs::deregister))
        .route("/host/jobs/{id}/signal/{signal}", put(jobs::signal))
        .route("/host/jobs/{id}/restart-policy", put(jobs::set_policy).delete(jobs::remove_policy))
        .route("/host/scheduler-heartbeat", put(jobs::heartbeat))
        .route("/host/jobs/{id}/exec", post(exec::exec))
        .route("/host/status", get(status::status))
        .route("/host/health", get(from_0_6::health))
        .route("/host/usage", get(crate::usage::get))
        .route("/host/network", post(status::network))
        .route("/host/network/conflicts", get(status::network_conflicts))
        .route("/host/discoverd", post(status::discoverd))
        .route("/host/tags", post(status::tags))
        .route("/host/members", post(status::members))
        .route("/host/join-tokens", post(join::create_token).delete(join::revoke_tokens))
        .route("/host/callers", get(callers::allowed))
        .route("/host/owners", get(callers::owners))
        .route("/host/owners/{ip}/refresh", post(callers::refresh_owners))
        .route(
            "/host/credential",
            get(credential::status).put(credential::take).post(credential::change),
        )
        .route("/host/credential/key", get(credential::key))
        .route("/host/master-keys", get(master_keys::get).put(master_keys::add))
        .route("/host/floating-ip", get(floating_ip::status).put(floating_ip::set))
        .route("/host/floating-ip/check", post(floating_ip::check))
        .route("/host/draining", post(status::draining))
        .route("/host/resource-check", post(status::resource_check))
        .route("/host/layers", get(layers::list))
        .route("/host/layers/{id}", get(layers::layer))
        .route("/host/layers/{id}/check", get(layers::check))
        .route("/host/images", get(layers::images))
        .route("/host/images/{id}", get(layers::manifest))
        .route("/host/build-caches/{app}", delete(build_caches::remove))
        .route("/host/package", get(package::status).put(package::put))
        .route("/host/logs/search", log_search::route())
        .route("/attach", post(attach::attach))
        .route("/storage/providers/{provider}/volumes", post(volumes::create))
        .route("/storage/space", get(volumes::space))
        .route("/storage/volumes", get(volumes::list))
        .route("/storage/volumes/{id}", get(volumes::get).delete(volumes::destroy))
        .route("/storage/volumes/{id}/files", get(volume_files::export).put(volume_files::import))
        .route("/storage/volumes/{id}/copies", get(volume_files::compare_copies))
        .route("/storage/volumes/{id}/size", put(volumes::resize))
        .route(
            "/host/drains",
            get(drains::statuses).put(drains::replace).layer(axum::Extension(drains::SET_LIMIT)),
        )
        .route("/host/logs", post(drains::append_lines))
        .merge(from_0_6::routes())
        .merge(volume_moves::routes())
        .merge(backups::routes(host.clone()))
        .merge(encryption::routes(host.clone()))
        .layer(from_fn_with_state(host.clone(), callers::check))
        .route(crate::floating_ip::CLAIM_PATH, post(floating_ip::claim));
    kit_http::finish(routes.with_state(host))
}

/// Parses a job id in a path; an invalid id is answered as an unknown job.
fn job_id(text: &str) -> Result<JobId, ApiError> {
    text.parse().map_err(|_| unknown_job())
}

fn unknown_job() -> ApiError {
    ApiError::object_not_found("host: unknown job")
}

/// Streams events from now on. A subscriber that is too slow gets an error and has to subscribe
/// again.
fn event_stream<T>(
    mut events: broadcast::Receiver<T>,
    wanted: impl Fn(&T) -> bool + Send + 'static,
) -> axum::response::Response
where
    T: Serialize + Clone + Send + 'static,
{
    let items = async_stream(move |out| async move {
        loop {
            let item = match events.recv().await {
                Ok(event) if wanted(&event) => sse::Event::json(&event),
                Ok(_) => continue,
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    sse::Event::error(format!("{missed} events were missed: subscribe again"))
                }
                Err(broadcast::error::RecvError::Closed) => return,
            };
            if out.send(item).await.is_err() {
                return;
            }
        }
    });
    sse::response(items)
}

/// A stream made of a loop that sends items. The loop runs only while the stream is read.
fn async_stream<F, Fut>(run: F) -> impl futures_util::Stream<Item = sse::Event> + Send + 'static
where
    F: FnOnce(tokio::sync::mpsc::Sender<sse::Event>) -> Fut,
    Fut: Future<Output = ()> + Send + 'static,
{
    // The producer runs while the reader polls, so one item of buffer is enough.
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let mut running = Some(Box::pin(run(sender)));
    futures_util::stream::poll_fn(move |cx| {
        if let Some(future) = &mut running
            && future.as_mut().poll(cx).is_ready()
        {
            running = None;
        }
        receiver.poll_recv(cx)
    })
}

/// The answer to a change that could not be stored. The cause is included, because operators can
/// make room on a full disk.
pub(crate) fn store_error(error: &StoreError) -> ApiError {
    if !error.is_of_the_disk() {
        return ApiError::internal(error);
    }
    let cause = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
    tracing::error!(%error, cause, "a change was refused");
    ApiError::service_unavailable(format!("{error}: {cause}"))
}
