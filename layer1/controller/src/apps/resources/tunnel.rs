//! Connects a client to the primary of an app's database.
//!
//! The request contains no address: it is that of the primary in the state of the resource's servers. The database
//! authenticates the client itself.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Path, Request};
use axum::response::Response;
use controller_api::Role;
use controller_api::tunnel::{MAX_CONNECTIONS, PROTOCOL, relay};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use http::header::UPGRADE;
use kit_http::{ApiError, accept_upgrade};
use kit_ids::AppId;
use kit_shares::{Full, Share, Shares};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::find_of_app;
use super::rights::Need;
use crate::apps::databases;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// The maximum number of connections of all apps. Each needs two open files.
const MAX_TOTAL: usize = 400;
const MAX_PER_TEAM: usize = 200;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check that a server is still the primary.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Counts the open connections of each app and of each team.
#[derive(Clone, Debug)]
pub struct Slots {
    apps: Shares,
    teams: Shares,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            apps: Shares::new(MAX_TOTAL, MAX_CONNECTIONS),
            teams: Shares::new(MAX_TOTAL, MAX_PER_TEAM),
        }
    }
}

impl Slots {
    /// The connection is counted until the result is dropped.
    pub fn take(&self, app: &AppId, team: &str) -> Result<[Share; 2], ApiError> {
        let take = |pool: &Shares, caller, owner| {
            pool.try_take(caller).map_err(|full| {
                let (owner, limit) = match full {
                    Full::Share(limit) => (owner, limit),
                    Full::Pool(limit) => ("the controller", limit),
                };
                ApiError::rate_limited(format!(
                    "{owner} has reached its limit of {limit} tunnel connections"
                ))
            })
        };
        Ok([take(&self.apps, app.as_str(), "the app")?, take(&self.teams, team, "the team")?])
    }
}

/// `POST /apps/A/resources/:id/tunnel`
pub(crate) async fn open(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
    Extension(slots): Extension<Slots>,
    mut request: Request,
) -> Result<Response> {
    let (app, _, resource) =
        find_of_app(&controller, &caller, &app, &id, Need::User(Role::Deployer)).await?;
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        return Err(Error::invalid(format!(
            "a tunnel requires the header `Upgrade: {PROTOCOL}`: check that no proxy removes it"
        )));
    }
    let external = || Error::invalid("this resource has no database servers in the cluster");
    let service = resource.database_service().ok_or_else(external)?.to_owned();
    let slot = slots.take(&store::apps::id(&app)?, app.team_name())?;
    let address = databases::primary_address(&controller, &service).await?;
    let server = connect(&address).await.map_err(|error| {
        ApiError::service_unavailable(format!("cannot connect to the database's primary: {error}"))
    })?;
    let (response, upgrading) = accept_upgrade(&mut request, PROTOCOL);
    tracing::info!(app = %app.name, resource = %id, "opening a tunnel connection");
    controller.tasks().clone().spawn_until_stop("tunnel", async move {
        let _slot = slot;
        let Ok(client) = upgrading.connection().await else { return };
        let replaced = controller.shared::<Watches>().join(&controller, (service, address));
        tokio::select! {
            () = relay(client, server) => {}
            () = caller.revoked(&controller) => {}
            () = replaced => {}
        }
    });
    Ok(response)
}

async fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The service of a database's servers, and the address of one of them.
type Primary = (String, String);

/// All connections to a server share one watch, so that a client's connection pool adds no load on discoverd.
#[derive(Default)]
struct Watches(Mutex<BTreeMap<Primary, WeakShared<BoxFuture<'static, ()>>>>);

impl Watches {
    fn join(&self, controller: &Controller, primary: Primary) -> Shared<BoxFuture<'static, ()>> {
        let mut watches = self.0.lock();
        watches.retain(|_, watch| watch.upgrade().is_some_and(|it| it.peek().is_none()));
        if let Some(watch) = watches.get(&primary).and_then(WeakShared::upgrade) {
            return watch;
        }
        let watch = until_replaced(controller.clone(), primary.clone()).boxed().shared();
        watches.extend(watch.downgrade().map(|weak| (primary, weak)));
        watch
    }
}

/// Returns when another server is the primary. A lost host does not close its connections, and neither does every
/// server that becomes a replica.
async fn until_replaced(controller: Controller, (service, address): Primary) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if databases::primary_address(&controller, &service).await.is_ok_and(|now| now != address) {
            return;
        }
    }
}
