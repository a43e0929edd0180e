//! The HTTP API of a peer, one port above its database.

use std::path::PathBuf;
use std::time::Duration;

use appliance_api::driver::{
    AloneRequest, ClusterState, DatabaseConfig, DatabaseStatus, DiskSpace, FailoverRequest,
    PeerStatus, Status as StatusBody,
};
use axum::Router;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use discoverd_api::Instance;
use kit_http::{ApiError, Json, Status, finish, status_router};
use kit_tasks::{Running, Tasks};
use sirenia::{PeerId, Request, Role, View};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use crate::disk;
use crate::driver::Asked;
use crate::engine::{Position, Report};
use crate::oom::OomKills;
use crate::server::Condition;
use crate::state::Instances;

/// Longer than a server may take for all ways of stopping.
const STOP_GRACE: Duration = Duration::from_secs(1000);

/// All that the API tells.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// The persistent id of this peer.
    pub id: String,
    pub view: Option<View>,
    /// The state of the cluster, with the registrations of its peers.
    pub stored: Option<ClusterState>,
    pub peers: Option<Vec<Instance>>,
    pub condition: Condition,
    pub position_text: Option<fn(Position) -> String>,
    pub position_unit: &'static str,
    /// The version of the database server's program.
    pub version: String,
}

/// What the handlers use.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub snapshot: watch::Receiver<Snapshot>,
    pub asked: mpsc::Sender<Asked>,
    /// The node of the tasks that a stop request ends.
    pub server: Tasks,
    /// See [`Engine::COMMAND`](crate::Engine::COMMAND).
    pub command: &'static str,
    pub volume: PathBuf,
    pub oom_kills: OomKills,
}

pub(crate) fn serve(
    tasks: &Tasks,
    listener: TcpListener,
    api: Api,
    version: &str,
) -> std::io::Result<Running> {
    let (for_health, command) = (api.snapshot.clone(), api.command);
    let health = move || {
        let snapshot = for_health.borrow().clone();
        async move { health(&snapshot, command) }
    };
    let router = Router::new()
        .route("/status", get(status))
        .route("/space", get(space))
        .route("/stop", post(stop))
        .route("/failover", post(failover))
        .route("/alone", post(alone))
        .with_state(api)
        .merge(status_router(version, health));
    kit_http::serve(tasks, listener, finish(router))
}

async fn status(State(api): State<Api>) -> Json<StatusBody> {
    let mut body = status_body(api.snapshot.borrow().clone(), api.command);
    body.database.oom_kill_age = api.oom_kills.seconds_ago();
    Json(body)
}

async fn space(State(api): State<Api>) -> Result<Json<DiskSpace>, ApiError> {
    let (free, size) =
        disk::free_and_size(&api.volume).map_err(|error| ApiError::internal(&error))?;
    Ok(Json(DiskSpace { usable: disk::usable(free, size), missing: disk::missing(free, size) }))
}

/// Stops the server and answers after its end.
async fn stop(State(api): State<Api>) -> impl IntoResponse {
    api.server.shutdown(STOP_GRACE).await;
}

async fn failover(
    State(api): State<Api>,
    Json(FailoverRequest { to }): Json<FailoverRequest>,
) -> Result<impl IntoResponse, ApiError> {
    api.ask(Request::Failover { to: to.map(PeerId::new) }).await
}

async fn alone(
    State(api): State<Api>,
    Json(AloneRequest { accept_loss }): Json<AloneRequest>,
) -> Result<impl IntoResponse, ApiError> {
    api.ask(Request::Alone { accept_loss }).await
}

impl Api {
    async fn ask(&self, request: Request) -> Result<(), ApiError> {
        let stopped = || ApiError::service_unavailable("this peer was stopped");
        let (reply, answer) = oneshot::channel();
        self.asked.send((request, reply)).await.map_err(|_| stopped())?;
        let answer = answer.await.map_err(|_| stopped())?;
        answer.map_err(|refusal| ApiError::conflict(advice(&refusal, self.command)))
    }
}

/// A message of `sirenia`, whose suggestions name the commands for PostgreSQL, with those of this engine.
fn advice(message: &impl ToString, command: &str) -> String {
    message.to_string().replace("`flynn pg ", &format!("`flynn {command} "))
}

fn health(snapshot: &Snapshot, command: &str) -> Status {
    let Some(view) = &snapshot.view else { return Status::unhealthy("starting") };
    let report = snapshot.condition.report.clone().unwrap_or_default();
    let well = report.is_answering && report.has_account;
    let is_healthy = match view.role {
        Role::Primary => well && report.is_writable && view.waiting.is_none(),
        Role::Sync | Role::Async(_) => well && report.is_following,
        Role::Unknown | Role::Unassigned | Role::Deposed => false,
    };
    if is_healthy {
        return Status::healthy();
    }
    let waiting = view.waiting.as_ref().map(|waiting| advice(waiting, command));
    let reason = snapshot.condition.problem.clone().or(waiting);
    Status::unhealthy(reason.unwrap_or_else(|| "starting".to_owned()))
}

fn status_body(snapshot: Snapshot, command: &str) -> StatusBody {
    let Snapshot { id, view, stored, peers, condition, position_text, position_unit, version } =
        snapshot;
    let config = view.as_ref().and_then(|view| database_config(view, stored.as_ref()));
    let downstream = config.as_ref().and_then(|config| config.downstream.clone());
    let is_synced = view.as_ref().is_some_and(|view| {
        let state = view.state.as_ref();
        let next = state.and_then(|state| state.downstream(view.role));
        next.is_some_and(|member| condition.copies.contains(&member.peer))
    });
    let report = condition.report.filter(|report| report.is_answering);
    let position = report.as_ref().map(|report| report.position);
    let database = DatabaseStatus {
        config,
        running: report.is_some(),
        synced_downstream: downstream.filter(|_| is_synced),
        xlog: position.zip(position_text).map(|(at, text)| text(at)).unwrap_or_default(),
        position: position.map(|at| at.0),
        position_unit: position_unit.to_owned(),
        caught_up: false,
        has_data: view.is_some().then_some(condition.has_data),
        version,
        newer_version: String::new(),
        settings: report.as_ref().map(|_| condition.settings).unwrap_or_default(),
        oom_kill_age: None,
        user_exists: report.as_ref().is_some_and(|report| report.has_account),
        read_write: report.as_ref().is_some_and(|report| report.is_writable),
    };
    let peer = PeerStatus {
        id,
        role: view.as_ref().map_or(Role::Unknown, |view| view.role).as_str().to_owned(),
        problem: condition.problem,
        waiting: view.and_then(|view| waiting_for(&view, report.as_ref(), command)),
        state: stored,
        peers,
    };
    StatusBody { peer, database }
}

/// Clients show a peer as healthy unless it has a problem or waits. `report` is that of a server that responds.
fn waiting_for(view: &View, report: Option<&Report>, command: &str) -> Option<String> {
    if let Some(waiting) = &view.waiting {
        return Some(advice(waiting, command));
    }
    let reason = match (view.role, report) {
        (Role::Primary, None) => "is starting",
        (Role::Sync | Role::Async(_), None) => "is starting or copying the data",
        (Role::Sync | Role::Async(_), Some(report)) if !report.is_following => "is not replicating",
        _ => return None,
    };
    Some(reason.to_owned())
}

/// `None` before the first decision.
fn database_config(view: &View, stored: Option<&ClusterState>) -> Option<DatabaseConfig> {
    view.configuration.as_ref()?;
    let known = stored.into_iter().flat_map(ClusterState::instances);
    let known: Instances = known.map(|one| (one.id.to_string(), one.clone())).collect();
    let registration = |member: Option<&sirenia::Member>| known.get(&member?.instance).cloned();
    let state = view.state.as_ref();
    Some(DatabaseConfig {
        role: match view.role {
            Role::Primary | Role::Sync | Role::Async(_) => view.role.as_str(),
            Role::Unknown | Role::Unassigned | Role::Deposed => "none",
        }
        .to_owned(),
        upstream: registration(state.and_then(|state| state.upstream(view.role))),
        downstream: registration(state.and_then(|state| state.downstream(view.role))),
        state: stored.cloned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_command_of_the_engine() {
        assert!(
            advice(&sirenia::Waiting::OtherPeer, "mysql")
                .ends_with("`flynn mysql failover --alone`")
        );
    }

    #[test]
    fn a_replica_is_healthy_only_while_it_follows() {
        for (is_answering, is_following, waiting) in [
            (false, false, Some("is starting or copying the data")),
            (true, false, Some("is not replicating")),
            (true, true, None),
        ] {
            let view = View {
                role: Role::Async(0),
                state: None,
                peers: None,
                configuration: None,
                waiting: None,
            };
            let report = Some(Report { is_answering, is_following, ..Report::default() });
            let condition = Condition { report, ..Condition::default() };
            let snapshot = Snapshot { view: Some(view), condition, ..Snapshot::default() };
            assert_eq!(status_body(snapshot, "pg").peer.waiting.as_deref(), waiting);
        }
    }

    #[test]
    fn before_the_first_decision_everything_is_unknown() {
        let text = serde_json::to_string(&status_body(Snapshot::default(), "pg")).unwrap();
        assert_eq!(
            text,
            r#"{"peer":{"id":"","role":"unknown","state":null,"peers":null},"database":{"config":null,"running":false,"synced_downstream":null,"xlog":"","user_exists":false,"read_write":false}}"#
        );
    }
}
