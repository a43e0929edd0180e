//! The stages of a move between database servers (ADR 64).
//!
//! At most one copy accepts the app's writes. The target has a password that only the operation knows, until the
//! resource's record names it. The source is locked before it is dumped, and unlocked only by `undo`, which cannot follow
//! the switch. An interrupted copy starts again with an empty target, and its end is the same commit as the switch.
//!
//! A worker that has lost its claim may still send requests, so a stage calls `fence` before it changes a copy.

use std::time::Duration;

use appliance_api::provider::{Inventory, MoveStep, RecreateRequest};
use controller_api::{
    DatabaseCluster, EventType, Provider, Resource, ServerOptions, Timestamp, server_provider_url,
};
use kit_http::ClientError;
use kit_units::Bytes;
use tokio::time::Instant;

use super::call::{CallError, Effect};
use super::{
    Cancel, Definition, Failure, Next, PERSISTENT_RETRIES, RETRIES, Run, Step, Unfinished,
};
use crate::apps::databases;
use crate::apps::resources::provisioning::{self, Data};
use crate::apps::resources::relay::{self, Endpoint};
use crate::apps::resources::servers::size::Size;
use crate::apps::resources::servers::{self, Placement};
use crate::apps::resources::{is_unsupported, logins, moves};
use crate::error::{Error, Result};
use crate::store;
use crate::store::operations::{Move, Progress, Stage, Target};
use crate::worker::runner::stage;

/// The estimate of the pause. docs/benchmarks.md has the measurements.
const BASE_PAUSE_SECONDS: u64 = 10;
const SECONDS_PER_GB: u64 = 90;
const GB: u64 = 1_000_000_000;
/// A load also writes the data to the server's log.
const SPACE_FACTOR: u64 = 2;
/// Each repetition of the copy prolongs the pause.
const COPY_RETRIES: u32 = 2;
/// How many causes of a failure are named.
const MAX_CAUSES: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One of the two copies.
struct Side {
    /// Its URL is that of the copy's server, with a new fencing token.
    provider: Provider,
    endpoint: Endpoint,
}

impl Side {
    async fn step(&self, step: MoveStep) -> Result<Inventory, CallError> {
        let done = self.endpoint.client.move_step(&self.endpoint.resource, &step).await;
        done.map_err(|error| self.error(&error))
    }

    /// Creates the read-only login that `source` describes, if it has one.
    async fn add_reader(&self, source: &Inventory) -> Step<()> {
        if !source.has_read_only_login {
            return Ok(());
        }
        let Endpoint { client, resource } = &self.endpoint;
        match client.restore_read_only_login(resource, source.read_only_salt).await {
            Err(error) if source.read_only_salt != 0 && logins::is_salt_rejected(&error) => {
                let cause = "cannot move the database: the target server runs an older version, which cannot keep the \
                     password of the read-only login. Ask a cluster admin to run `flynn-host update --restart-database`";
                Err(Failure::Final(cause.to_owned()))
            }
            added => added.map_err(|error| after_call(self.error(&error))),
        }
    }

    async fn remove(&self, run: &Run<'_>, data: Data) -> Result<(), CallError> {
        let (http, id) = (&run.worker.0.http, &self.endpoint.resource.id);
        Ok(provisioning::remove(http, &self.provider, id, data).await?)
    }

    fn error(&self, error: &ClientError) -> CallError {
        let mut failed = CallError::new(&self.provider, error);
        if is_unsupported(error) {
            failed.cause +=
                ". If its server is not updated yet, run `flynn-host update --restart-database`";
        }
        failed
    }
}

/// For a short call. The database may be busy with a call of a worker that was killed.
fn after_call(CallError { effect, cause }: CallError) -> Failure {
    match effect {
        Effect::Refused => Failure::Final(cause),
        Effect::Busy => Failure::Temporary(cause, PERSISTENT_RETRIES),
        Effect::Unavailable | Effect::Unknown => Failure::Temporary(cause, RETRIES),
    }
}

/// For a call that reads or writes all data.
fn after_copy(CallError { effect, cause }: CallError) -> Failure {
    match effect {
        Effect::Refused | Effect::Busy => Failure::Final(cause),
        Effect::Unavailable | Effect::Unknown => Failure::Temporary(cause, COPY_RETRIES),
    }
}

/// For a call without which no copy accepts writes.
fn persistent(error: CallError) -> Failure {
    Failure::Temporary(error.cause, PERSISTENT_RETRIES)
}

fn refuse_any(what: &str, causes: &[String]) -> Step<()> {
    if causes.is_empty() {
        return Ok(());
    }
    let mut text = format!("{what}: {}", causes[..causes.len().min(MAX_CAUSES)].join("; "));
    if causes.len() > MAX_CAUSES {
        text += &format!("; and {} more", causes.len() - MAX_CAUSES);
    }
    Err(Failure::Final(text))
}

fn is_replicated(cluster: &DatabaseCluster, replicas: u32) -> bool {
    let in_chain =
        cluster.servers.iter().filter(|it| ["primary", "sync", "async"].contains(&&*it.role));
    cluster.synced && in_chain.filter(|it| it.problem.is_none()).count() >= replicas as usize
}

fn server_title(name: Option<&str>) -> String {
    name.map_or_else(|| "the shared server".to_owned(), |name| format!("server {name}"))
}

/// After the switch, which ends the stage `copy`, a move only goes forward.
pub(super) fn definition(progress: &Progress) -> Definition<Unfinished> {
    match progress.stage {
        // A move has neither of the last two.
        Stage::Provision | Stage::Deploy | Stage::Rotate => {
            stage!(plan_move, end_incomplete, Cancel::Undo)
        }
        Stage::Copy => stage!(copy_and_switch, start_undo, Cancel::Undo),
        Stage::Open => stage!(open_target, leave_target_locked, Cancel::TooLate),
        Stage::Propagate => stage!(propagate, leave_apps, Cancel::TooLate),
        Stage::Deprovision => stage!(retire_source, leave_source, Cancel::TooLate),
        Stage::Undo => stage!(undo_move, end_undo_of_move, Cancel::TooLate),
    }
}

impl Run<'_> {
    pub(super) fn is_move(&self) -> bool {
        self.operation.report.kind == controller_api::OperationKind::Move
    }

    fn leave_target_locked(&mut self, cause: &str) -> Next {
        self.warn("The database was moved, but refuses logins until you rotate its password.");
        self.operation.progress.error = Some(cause.to_owned());
        Next::Stage(Stage::Propagate)
    }

    fn leave_apps(&mut self, cause: &str) -> Next {
        self.warn("The database was moved, but apps may still have its old variables.");
        self.operation.progress.error.get_or_insert_with(|| cause.to_owned());
        Next::Stage(Stage::Deprovision)
    }

    fn leave_source(&mut self, cause: &str) -> Next {
        self.warn(format!("The old copy is locked, but will not expire: {cause}"));
        Next::Finish
    }

    fn end_undo_of_move(&mut self, cause: &str) -> Next {
        let plan = self.operation.progress.moving.as_ref();
        self.warn(match plan.is_some_and(|plan| plan.locked_at.is_some()) {
            true => format!("The database may still be locked: {cause}. Run the move again."),
            false => {
                format!("An incomplete copy stays on the other server until the next move: {cause}")
            }
        });
        Next::Finish
    }

    fn plan(&self) -> Result<Move> {
        self.operation.progress.moving.clone().ok_or(Error::NotFound)
    }

    /// The resource on a team's server, or on the shared one.
    async fn side(&self, server: Option<&str>, resource: &Resource) -> Result<Side> {
        let mut provider = self.provider(&self.worker.client().await?).await?;
        if let Some(server) = server {
            provider.url = server_provider_url(server);
        }
        // Only the instance that has registered a token accepts it.
        if provider.url.contains("-api.discoverd") {
            provider.url = provider.url.replacen("://", "://leader.", 1);
        }
        let separator = if provider.url.contains('?') { '&' } else { '?' };
        provider.url += &format!("{separator}fence={:032x}", rand::random::<u128>());
        let client = provisioning::client(self.worker, &provider).await?;
        Ok(Side { provider, endpoint: Endpoint { client, resource: resource.provisioned() } })
    }

    /// Makes the provider refuse the changes of all earlier workers, and saves the progress. Because that checks the
    /// claim, a worker uses only a token that was registered before its successor's.
    async fn fence(&mut self, side: &Side, failure: fn(CallError) -> Failure) -> Step<()> {
        let fenced = side.endpoint.client.fence(&side.endpoint.resource.id).await;
        fenced.map_err(|error| failure(side.error(&error)))?;
        Ok(self.save(Next::Continue).await.map(drop)?)
    }

    async fn current(&self) -> Result<Resource> {
        Ok(self.resource(&self.worker.client().await?).await?.resource)
    }

    /// Chooses and starts the target, and checks what can be known without a pause.
    async fn plan_move(&mut self) -> Step {
        let client = self.worker.client().await?;
        let ((_, app), provider) = (self.authorize(&client).await?, self.provider(&client).await?);
        let owned = self.resource(&client).await?;
        let (owner, resource) = (moves::owner(&client, &owned, &app).await?, owned.resource);
        let from = servers::locate(&client, &provider, &resource.external_id).await?;
        if let Placement::Team(source) = &from {
            // It has no resource after the switch, but the last stage still needs it.
            store::team_servers::touch(&client, &store::apps::id(&source.app)?).await?;
        }
        let like = servers::options_like(&client, &provider, &resource).await?;
        let is_own =
            matches!(&from, Placement::Team(it) if it.app.team_name() == owner.team_name());
        let options = inherit(self.operation.request.options.clone(), like, is_own);
        drop(client);
        let source = self.side(from.name(), &resource).await?;
        let inventory = source.step(MoveStep::Inspect).await.map_err(after_call)?;
        refuse_any("cannot move the database", &inventory.obstacles)?;
        let key = self.operation.report.id.clone();
        let to = match &options {
            Some(it) => {
                Some(servers::select(self.worker, &provider, &owner, it, key.as_str()).await?)
            }
            None => None,
        };
        let Some(to) = to.filter(|to| to.name() != from.name()) else {
            self.note(format!("The database is already on {}.", server_title(from.name())));
            return Ok(self.save(Next::Finish).await?);
        };
        self.note(format!("Checking {}...", server_title(to.name())));
        self.save(Next::Continue).await?;
        servers::start(self.worker, &provider, &to).await?;
        let (target, bytes) = (self.side(to.name(), &resource).await?, inventory.bytes);
        let checked = target.step(MoveStep::Check(inventory)).await.map_err(after_call)?;
        refuse_any("cannot move the database", &checked.obstacles)?;
        if let Placement::Team(server) = &to {
            let client = self.worker.client().await?;
            if self.operation.request.options.replicas != Some(1) {
                servers::size::check_keeps_replicas(&client, &resource, &server.app).await?;
            }
            let Size { disk, replicas, .. } =
                servers::size::of_server(&client, &server.app).await?;
            drop(client);
            // A server that still runs an earlier version has not checked its free space.
            let needed = checked.bytes.saturating_add(bytes.saturating_mul(SPACE_FACTOR));
            if disk > 0 && needed > disk {
                return Err(Failure::Final(format!(
                    "server {0} has a volume of {1}, but needs {2} during the move: enlarge it with `flynn resource \
                     resize {0} --disk SIZE`, or use --dedicated with --disk",
                    server.app.name,
                    Bytes(disk).rounded(),
                    Bytes(needed).rounded()
                )));
            }
            if replicas > 1 {
                self.wait_for_replicas(&server.app.name, replicas).await?;
            }
        }
        let seconds = BASE_PAUSE_SECONDS + bytes.saturating_mul(SECONDS_PER_GB) / GB;
        self.note(format!(
            "Moving {} from {}. Expect it to be unavailable for about {seconds} s.",
            Bytes(bytes).rounded(),
            server_title(from.name())
        ));
        self.operation.progress.moving = Some(Move {
            source: from.name().map(str::to_owned),
            target: to.name().map(str::to_owned),
            password: hex::encode(rand::random::<[u8; 16]>()),
            bytes,
            locked_at: None,
        });
        self.operation.progress.before = Some(resource);
        Ok(self.save(Next::Stage(Stage::Copy)).await?)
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

    async fn copy_and_switch(&mut self) -> Step {
        let (client, mut plan) = (self.worker.client().await?, self.plan()?);
        self.authorize(&client).await?;
        let (provider, resource) = (self.provider(&client).await?, self.resource(&client).await?);
        let to = servers::named(&client, plan.target.as_deref()).await?;
        drop(client);
        // A restored cluster has not started a server without databases.
        servers::start(self.worker, &provider, &to).await?;
        let (mut staged, (engine, _)) = (resource.resource, moves::engine(&provider.name)?);
        let source = self.side(plan.source.as_deref(), &staged).await?;
        staged.env.insert(engine.password_variable.to_owned(), plan.password.clone());
        let target = self.side(plan.target.as_deref(), &staged).await?;

        self.fence(&target, after_call).await?;
        target.remove(self, Data::Destroy).await.map_err(after_call)?;
        let empty = RecreateRequest { resource: staged.provisioned(), servers: 1 };
        let created = target.endpoint.client.recreate(&empty).await;
        created.map_err(|error| after_call(target.error(&error)))?;
        let unlocked = source.step(MoveStep::Inspect).await.map_err(after_call)?;
        target.add_reader(&unlocked).await?;

        plan.locked_at.get_or_insert(Timestamp(chrono::Utc::now()));
        self.operation.progress.moving = Some(plan);
        self.note("Locking the apps out and copying the data...");
        self.fence(&source, after_call).await?;
        source.step(MoveStep::Lock).await.map_err(after_call)?;
        let inventory = source.step(MoveStep::Inspect).await.map_err(after_call)?;
        refuse_any("cannot move the database", &inventory.obstacles)?;
        let skipped =
            "cannot copy the database exactly. Repair or drop these objects, and try again";
        let failed = |error: ClientError| after_copy(target.error(&error));
        let reader = |it: &Inventory| it.has_read_only_login.then_some(it.read_only_salt);
        if reader(&inventory) != reader(&unlocked) {
            return Err(Failure::Temporary(
                "the read-only login has changed".to_owned(),
                COPY_RETRIES,
            ));
        }
        let uploaded = relay::upload(&source.endpoint, &target.endpoint).await;
        let (warnings, restore) = uploaded.map_err(failed)?;
        refuse_any(skipped, &warnings)?;
        let warnings = restore.finish(|_| {}).await.map_err(failed)?;
        if !inventory.lists_all_objects {
            refuse_any(skipped, &warnings)?;
        }

        self.note("Comparing the copy with its source...");
        self.save(Next::Continue).await?;
        let copied = async {
            target.step(MoveStep::Finish(inventory)).await?;
            target.step(MoveStep::Checksum).await
        };
        let compared = tokio::try_join!(source.step(MoveStep::Checksum), copied);
        let (original, copy) = compared.map_err(after_copy)?;
        let mut differences = original.differences(&copy);
        if !differences.is_empty() {
            differences.extend(warnings);
        }
        refuse_any(skipped, &differences)?;
        // The commit may have succeeded despite an error, and the next stage must not be given up for that.
        let switched = self.switch().await;
        switched.map_err(|error| Failure::Temporary(error.message().to_owned(), COPY_RETRIES))
    }

    /// Stores the resource's new server, and selects the apps that follow it.
    async fn switch(&mut self) -> Result<super::Flow> {
        let Move { source, target, .. } = self.plan()?;
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let resource = self.resource(change.tx()).await?.resource;
        let before = self.operation.progress.before.as_ref().ok_or(Error::NotFound)?;
        let provider = &self.operation.report.provider;
        let env = moves::variables(provider, before, source.as_deref(), target.as_deref())?;
        store::former_teams::record_server(&change, &resource).await?;
        let resource = Resource { env, ..resource };
        let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
        store::resources::update_env(&change, &id, &resource).await?;
        store::resources::announce(&mut change, EventType::Resource, &resource)?;
        // They all lose the database otherwise, so the author needs no role on them.
        let apps = resource.apps.into_iter();
        self.operation.progress.targets =
            apps.map(|app| Target { app, deployment: None, failure: None }).collect();
        // Between the servers of teams, a database keeps its host name.
        self.operation.progress.has_unsettled_copies = source.is_some() != target.is_some();
        self.commit(change, Next::Stage(Stage::Open)).await
    }

    async fn open_target(&mut self) -> Step {
        let (plan, resource) = (self.plan()?, self.current().await?);
        let target = self.side(plan.target.as_deref(), &resource).await?;
        let published = servers::publish(self.worker, &resource).await;
        published.map_err(|it| Failure::Temporary(it.message().to_owned(), PERSISTENT_RETRIES))?;
        self.fence(&target, persistent).await?;
        target.step(MoveStep::Unlock).await.map_err(persistent)?;
        let pause = plan.locked_at.map(|at| chrono::Utc::now() - at.0).unwrap_or_default();
        let seconds = pause.to_std().unwrap_or_default().as_secs_f64();
        // The fixed part of the pause would distort the rate of a small database.
        let rate = match plan.bytes >= GB / 10 {
            true => format!(" ({:.0} s per GB)", seconds * GB as f64 / plan.bytes as f64),
            false => String::new(),
        };
        self.note(format!(
            "The database is now on {}. It was unavailable for {seconds:.1} s{rate}.",
            server_title(plan.target.as_deref())
        ));
        Ok(self.save(Next::Stage(Stage::Propagate)).await?)
    }

    /// The source becomes a removed database, which its provider deletes after the retention period.
    async fn retire_source(&mut self) -> Step {
        let (plan, resource) = (self.plan()?, self.current().await?);
        let source = self.side(plan.source.as_deref(), &resource).await?;
        self.fence(&source, persistent).await?;
        source.remove(self, Data::Keep).await.map_err(persistent)?;
        self.note("The old copy stays locked, and is deleted like a removed database.");
        Ok(self.save(Next::Finish).await?)
    }

    async fn undo_move(&mut self) -> Step {
        let (mut plan, resource) = (self.plan()?, self.operation.progress.before.clone());
        let resource = resource.ok_or(Error::NotFound)?;
        if plan.locked_at.take().is_some() {
            let source = self.side(plan.source.as_deref(), &resource).await?;
            self.fence(&source, persistent).await?;
            source.step(MoveStep::Unlock).await.map_err(persistent)?;
            self.operation.progress.moving = Some(plan);
            self.warn("The database was not moved, and is available again.");
            let mut client = self.worker.client().await?;
            let change = self.begin(&mut client).await?;
            // A switch whose commit seemed to fail may have arrived late. Its target was never opened.
            let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
            store::resources::update_env(&change, &id, &resource).await?;
            return Ok(self.commit(change, Next::Stage(Stage::Undo)).await?);
        }
        let target = self.side(plan.target.as_deref(), &resource).await?;
        self.fence(&target, after_call).await?;
        target.remove(self, Data::Destroy).await.map_err(after_call)?;
        Ok(self.save(Next::Finish).await?)
    }
}

/// Completes a request with the source's options: a database keeps its version and its dedicated server's size unless
/// the request says otherwise. `None` if the team's dedicated server would be replaced with an equal one.
fn inherit(request: ServerOptions, source: ServerOptions, is_own: bool) -> Option<ServerOptions> {
    if request.server.is_some() {
        return Some(request);
    }
    let source = ServerOptions { locale: None, ..source };
    let options = ServerOptions {
        dedicated: request.dedicated || source.dedicated,
        version: request.version.or(source.version.clone()),
        memory: request.memory.or(source.memory),
        disk: request.disk.or(source.disk),
        replicas: request.replicas.or(source.replicas),
        ..request
    };
    Some(options).filter(|options| !(is_own && source.dedicated && *options == source))
}
