//! The first stage of a move: it chooses and starts the target, and checks what can be known without a copy.

use std::time::Duration;

use appliance_api::provider::{Inventory, MoveStep};
use controller_api::{App, DatabaseCluster, Resource, ServerOptions};
use kit_http::ErrorCode;
use kit_units::Bytes;
use tokio::time::Instant;

use super::side::{Side, after_call};
use super::{refuse_any, server_title};
use crate::apps::databases;
use crate::apps::resources::moves;
use crate::apps::resources::servers::{self, Placement, growth, size};
use crate::error::{Error, Result};
use crate::store::operations::{Move, Stage};
use crate::worker::operation::{Failure, Next, Run, Step};

/// A load also writes the data to the server's log, which is reused or truncated after about this size.
const MAX_LOG: Bytes = Bytes::gib(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Run<'_> {
    pub(super) async fn plan_move(&mut self) -> Step {
        let client = self.worker.client().await?;
        let (_, app) = self.authorize(&client).await?;
        let provider = self.provider(&client).await?;
        let owned = self.resource(&client).await?;
        let owner = moves::owner(&client, &owned, &app).await?;
        let resource = owned.resource;
        let like = servers::options_like(&client, &provider, &resource).await?;
        drop(client);
        // It has no resource after the switch, but the last stage still needs it.
        let from = servers::select_former(self.worker, &provider, &resource.external_id).await?;
        let is_own = from.app().is_some_and(|it| it.team_name() == owner.team_name());
        let options = inherit(self.operation.request.options.clone(), like, is_own);
        let source = self.side(from.name(), &resource).await?;
        let inventory = source.step(MoveStep::Inspect).await.map_err(after_call)?;
        refuse_any("cannot move the database", &inventory.obstacles)?;
        let mut to = None;
        if let Some(options) = &options {
            let key = self.operation.report.id.as_str();
            let selected =
                servers::select_target(self.worker, &provider, &owner, options, key, &resource);
            to = Some(selected.await?);
        }
        let Some(to) = to.filter(|to| to.name() != from.name()) else {
            self.note(format!("The database is already on {}.", server_title(from.name())));
            return Ok(self.save(Next::Finish).await?);
        };
        self.note(format!("Checking {}...", server_title(to.name())));
        self.save(Next::Continue).await?;
        servers::start(self.worker, &provider, &to).await?;
        let target = self.side(to.name(), &resource).await?;
        self.check_kept_copy(&target, &to).await?;
        // A volume cannot shrink, so it grows only after all other checks.
        let bytes = inventory.bytes;
        let without_size = MoveStep::Check(Inventory { bytes: 0, ..inventory });
        let checked = target.step(without_size).await.map_err(after_call)?;
        refuse_any("cannot move the database", &checked.obstacles)?;
        if let Some(server) = to.app() {
            self.check_server(&resource, from.app(), server).await?;
        }
        self.require_space(&to, &target, bytes).await?;
        if let Some(server) = to.app() {
            let replicas = size::of_server(&self.worker.client().await?, server).await?.replicas;
            if replicas > 1 {
                self.wait_for_replicas(&server.name, replicas).await?;
            }
        }
        self.operation.progress.moving = Some(Move::new(from.name(), to.name(), bytes));
        self.operation.progress.before = Some(resource);
        Ok(self.save(Next::Stage(Stage::Rehearse)).await?)
    }

    /// A server has one copy of a database, so a move to a former server would destroy the old one before it has succeeded.
    async fn check_kept_copy(&mut self, target: &Side, to: &Placement) -> Step<()> {
        if target.kept(self).await?.is_none() {
            return Ok(());
        }
        let flag = to.name().map(|name| format!(" --server {name}")).unwrap_or_default();
        Err(Failure::Final(format!(
            "the move would replace the old copy of this database that {} keeps: move it to a new server with \
             --dedicated, or delete that copy with `flynn resource purge {} {}{flag}`",
            server_title(to.name()),
            self.operation.report.provider,
            target.endpoint.resource.id
        )))
    }

    async fn check_server(
        &mut self,
        resource: &Resource,
        source: Option<&App>,
        target: &App,
    ) -> Step<()> {
        let client = self.worker.client().await?;
        if self.operation.request.options.replicas != Some(1) {
            size::check_keeps_replicas(&client, resource, target).await?;
        }
        let after = size::of_server(&client, target).await?;
        let Some(source) = source.filter(|_| !self.has_created(target)) else { return Ok(()) };
        let before = size::of_server(&client, source).await?;
        let mut smaller = Vec::new();
        let mut compare = |what: &str, after: u64, before: u64| {
            if after < before {
                let [after, before] = [after, before].map(|it| Bytes(it).rounded());
                smaller.push(format!("{after} of {what} instead of {before}"));
            }
        };
        compare("memory", after.memory, before.memory);
        if !target.disk_grows() {
            compare("disk", after.disk, before.disk);
        }
        if after.replicas < before.replicas {
            smaller.push(format!("{} of {} replicas", after.replicas, before.replicas));
        }
        if !smaller.is_empty() {
            self.warn(format!(
                "Server {0} is smaller than the database's current one: it has {1}. To enlarge it, run `flynn \
                 resource resize {0}`.",
                target.name,
                smaller.join(", and ")
            ));
        }
        Ok(())
    }

    /// The usable space that the load of a database of this size requires.
    fn space_needed(&self, bytes: u64) -> u64 {
        // After the first stage, the rehearsal has already filled the log.
        let is_first_load = self.operation.progress.stage == Stage::Provision;
        let log = if is_first_load { bytes.min(MAX_LOG.0) } else { 0 };
        bytes.saturating_add(log.max(bytes / 10))
    }

    /// Grows the target until a database of `bytes` fits, or fails.
    pub(super) async fn require_space(
        &self,
        to: &Placement,
        target: &Side,
        bytes: u64,
    ) -> Step<()> {
        let needed = self.space_needed(bytes);
        if let Some(server) = to.app() {
            let is_fixed_and_new = self.has_created(server) && !server.disk_grows();
            match growth::ensure_space(self.controller(), server, needed).await {
                Err(Error::Api(error))
                    if error.code == ErrorCode::Validation && is_fixed_and_new =>
                {
                    return Err(self.too_small(server, needed));
                }
                grown => grown?,
            }
        }
        target.endpoint.client.check_space(bytes).await.map_err(|error| match to.app() {
            Some(server) => self.too_small(server, needed),
            None => Failure::Final(target.error(&error).cause),
        })
    }

    fn too_small(&self, server: &App, needed: u64) -> Failure {
        let name = &server.name;
        let needed = Bytes(needed).rounded();
        // A new server is removed with the failure, so it cannot be resized.
        Failure::Final(match self.has_created(server) {
            true => format!(
                "the database does not fit on the new server, where the move needs {needed} of usable space: choose \
                 a larger volume with --disk"
            ),
            false => format!(
                "the database does not fit on server {name}, where the move needs {needed} of usable space: enlarge \
                 it with `flynn resource resize {name} --disk SIZE`, or move with --dedicated"
            ),
        })
    }

    /// A new server accepts writes before its replicas have started. Their first copies block it for seconds, which would
    /// prolong the pause, and until then it cannot fail over.
    async fn wait_for_replicas(&mut self, server: &str, replicas: u32) -> Result<()> {
        let config = &self.worker.0.config;
        let Some(discoverd) = &config.discoverd else { return Ok(()) };
        let deadline = Instant::now() + config.replica_timeout;
        let is_ready = || async {
            let cluster = databases::describe(discoverd, server).await;
            cluster.is_some_and(|cluster| is_replicated(&cluster, replicas))
        };
        if is_ready().await {
            return Ok(());
        }
        self.note(format!("Waiting for the replicas of server {server}..."));
        self.save(Next::Continue).await?;
        while !is_ready().await {
            if Instant::now() >= deadline {
                self.warn(format!(
                    "Not all replicas of server {server} are ready, so it may be unable to fail over. Moving anyway."
                ));
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn is_replicated(cluster: &DatabaseCluster, replicas: u32) -> bool {
    let in_chain =
        cluster.servers.iter().filter(|it| ["primary", "sync", "async"].contains(&&*it.role));
    cluster.synced && in_chain.filter(|it| it.problem.is_none()).count() >= replicas as usize
}

/// Completes a request with the source's version and kind of server. `None` if the team's dedicated server would be
/// replaced with an equal one.
fn inherit(request: ServerOptions, source: ServerOptions, is_own: bool) -> Option<ServerOptions> {
    if request.server.is_some() {
        return Some(request);
    }
    let is_equal = request.version.as_ref().is_none_or(|it| Some(it) == source.version.as_ref())
        && request.memory.is_none_or(|it| Some(it) == source.memory)
        && request.disk.is_none_or(|it| Some(it) == source.disk)
        && request.replicas.is_none_or(|it| Some(it) == source.replicas)
        && request.grow.is_none_or(|it| Some(it) == source.grow);
    if is_own && source.dedicated && is_equal {
        return None;
    }
    let dedicated = request.dedicated || source.dedicated;
    Some(ServerOptions { dedicated, version: request.version.or(source.version), ..request })
}
