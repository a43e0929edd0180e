//! The worker: runs the tasks in the controller's queue, above all deployments.
//!
//! Any number of workers may run. Each claims several tasks at a time and renews its claims while it works. A
//! worker that shuts down gives its tasks back; those of a killed one are claimed by others when the claims
//! expire. Tasks are level-triggered: a worker that takes one over reads the current state and continues from there.

pub(crate) mod ages;
mod autoscaling;
mod backup;
mod backup_setup;
pub(crate) mod chain;
mod cleanup;
mod compose;
pub(crate) mod config;
mod deferred_scaling;
mod deployment;
mod domain_migration;
mod encryption;
mod finish;
mod garbage;
mod growth;
pub(crate) mod master_keys;
pub(crate) mod messages;
mod observation;
mod operation;
mod probe;
mod queued_rotation;
pub(crate) mod requests;
pub(crate) mod restore;
mod runner;
mod status;
mod traffic;
mod view;
mod volume_move;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kit_pg::{Client, Listener, PgError, Pool};
use kit_rounds::Rounds;
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::apps::artifacts::layers;
use crate::apps::certificate_orders::{DnsRecords, Orders, arrivals, keep_ordering};
use crate::error::{Error, Result};
use crate::integrations::schedules::runner::Runner;
use crate::observability::alerts::Alerter;
use crate::state::hosts::{Hosts, http_client};
use crate::state::pacer::Pacer;
use crate::state::team_slots::TeamSlots;
use crate::state::{Backends, Controller, StartError};
use crate::store::due::{EVENTS, WORKER_CHANNELS, Work};
use crate::store::queue::{self, Claim, Task};
use crate::store::{self};

pub use config::Config;

/// Tasks that one worker runs at a time.
const MAX_CONCURRENT: usize = 16;
const MAX_PER_TEAM: usize = 10;
/// Database connections: one per task and some for claims.
const CONNECTIONS: usize = MAX_CONCURRENT + 4;
/// How often the queue is read while it has a due task and no notification comes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Starts a worker below `tasks`. Its status page is available when this returns; it waits for the database in the
/// background.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let tasks = tasks.child("worker");
    let addr = config.listen;
    let listener = TcpListener::bind(addr).await;
    let listener = listener.map_err(|source| StartError::Listen { addr, source })?;
    let pool = Pool::new(&config.database, CONNECTIONS).map_err(StartError::Pool)?;
    let blobs = layers::client(&config.key, config.discoverd.as_ref()).map_err(StartError::Http)?;
    let http = http_client(config.discoverd.as_ref()).map_err(StartError::Http)?;
    let (ready, is_ready) = watch::channel(false);
    let version = config.version.clone();
    let platform = status::PlatformStatus::new(&config, &tasks);
    let worker = Worker(Arc::new(Inner {
        controller: Controller::new(config.api.clone(), &tasks, is_ready.clone())?,
        hosts: Hosts::new(config.discoverd.clone()),
        tasks: tasks.clone(),
        config,
        pool,
        blobs,
        http,
        rounds: Rounds::default(),
    }));
    let for_health = worker.clone();
    let page = kit_http::status_router(&version, move || {
        let (worker, is_ready) = (for_health.clone(), *is_ready.borrow());
        async move {
            let status = store::health(&worker.0.pool, is_ready).await;
            worker.0.rounds.apply(status, Instant::now())
        }
    });
    tasks.spawn("work", worker.run(ready));
    let intercept = axum::middleware::from_fn_with_state(platform, status::intercept);
    let running = kit_http::serve(&tasks, listener, kit_http::finish(page).layer(intercept));
    let running = running.map_err(|source| StartError::Listen { addr, source })?;
    Ok(Running { addrs: running.addrs, tasks })
}

/// What all tasks share. Cheap to clone.
#[derive(Clone, Debug)]
struct Worker(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: Config,
    /// For the functions of the API server that operations call. It serves no requests.
    controller: Controller,
    pool: Pool,
    hosts: Hosts,
    blobs: kit_http::Client,
    /// The client for calls to providers.
    http: kit_http::Client,
    tasks: Tasks,
    rounds: Rounds,
}

impl Backends for Worker {
    fn pool(&self) -> &Pool {
        &self.0.pool
    }

    fn http(&self) -> &kit_http::Client {
        &self.0.http
    }

    fn hosts(&self) -> &Hosts {
        &self.0.hosts
    }
}

impl Worker {
    async fn client(&self) -> Result<Client, PgError> {
        self.0.pool.client().await
    }

    async fn run(self, ready: watch::Sender<bool>) {
        let tasks = self.0.tasks.clone();
        tokio::select! {
            () = tasks.stopping() => return,
            () = store::migrate(&self.0.config.database) => {}
        }
        ready.send_replace(true);
        tracing::info!("ready");
        let controller = &self.0.controller;
        controller.notifications().listen(&tasks, &self.0.config.database, WORKER_CHANNELS);
        // Without the keys, tasks would only use up their attempts.
        tokio::select! {
            () = tasks.stopping() => return,
            () = crate::state::data_keys::wait(controller) => {}
        }
        tasks.spawn_until_stop("encrypt rows", encryption::keep_sweeping(self.clone()));
        let mut notifications = controller.notifications().subscribe(EVENTS);
        tasks.spawn_until_stop("images", garbage::keep_collecting_images(self.clone()));
        tasks.spawn_until_stop("master keys", master_keys::keep_distributing(self.clone()));
        let (worker, listener) = (self.clone(), notifications.clone());
        let start = async move { worker.start_outside_tasks(&listener) };
        tasks
            .spawn_until_stop("hold", crate::apps::hold::after_release(self.0.pool.clone(), start));
        let slots = TeamSlots::new(MAX_CONCURRENT, MAX_PER_TEAM);
        let mut pacer = Pacer::new(controller, Work::Tasks, POLL_INTERVAL);
        while !tasks.is_stopping() {
            let vacancy = tokio::select! {
                () = tasks.stopping() => return,
                vacancy = slots.vacancy() => vacancy,
            };
            let claimed = self.claim(&vacancy.busy_teams).await;
            crate::state::rounds::record(&self.0.rounds, "read its queue", &claimed);
            let is_read = claimed.is_ok();
            match claimed {
                Ok(Some(claim)) => {
                    let slot = vacancy.fill(&claim.team);
                    let (worker, notifications) = (self.clone(), notifications.clone());
                    tasks.spawn("job", async move {
                        worker.work(&claim, notifications).await;
                        drop(slot);
                    });
                    continue;
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(?error, "cannot claim a task, retrying"),
            }
            tokio::select! {
                () = tasks.stopping() => {}
                () = notifications.woken() => {}
                () = slots.freed() => {}
                () = pacer.wait_after(is_read) => {}
            }
        }
    }

    /// Starts the tasks that run apps' jobs or contact other servers.
    fn start_outside_tasks(&self, notifications: &Listener) {
        let Inner { config, pool, tasks, rounds, .. } = &*self.0;
        self.order_certificates(tasks, notifications);
        let alerter = Alerter {
            pool: pool.clone(),
            controller: self.0.controller.clone(),
            urgent: Arc::default(),
            discoverd: config.discoverd.clone(),
            interval: config.alert_interval,
            rounds: rounds.clone(),
        };
        let urgent = alerter.urgent.clone();
        alerter.start(tasks);
        Runner::start(&self.0.controller, pool.clone(), config.discoverd.clone(), rounds.clone());
        if let Some(discoverd) = config.discoverd.clone() {
            tasks.spawn_until_stop("growth", Box::pin(growth::keep_growing(self.clone(), urgent)));
            // Long tasks can occupy the worker's own connections, and must not delay a wake.
            let (pool, events) = (self.0.controller.pool().clone(), notifications.clone());
            let scaler =
                autoscaling::Autoscaler { pool, discoverd, rounds: rounds.clone(), events };
            tasks.spawn_until_stop("autoscaling", Box::pin(scaler.run(tasks.clone())));
        }
    }

    /// Certificates have a queue of their own, since the CA may take minutes.
    fn order_certificates(&self, tasks: &Tasks, notifications: &Listener) {
        let Some(settings) = self.0.config.certificates.clone() else { return };
        let Inner { config, pool, hosts, .. } = &*self.0;
        let records =
            DnsRecords { pool: pool.clone(), hosts: hosts.clone(), resolver: config.api.resolver };
        let domain = config.api.default_route_domain.as_deref();
        match Orders::new(records, domain, config.discoverd.clone(), settings) {
            Ok(orders) => {
                tasks.spawn(
                    "certificates",
                    keep_ordering(orders, tasks.clone(), notifications.clone()),
                );
                let polling =
                    arrivals::keep_polling(self.0.controller.clone(), config.dns_interval);
                tasks.spawn_until_stop("arriving domains", polling);
            }
            Err(error) => {
                let error = kit_diagnostics::with_causes(&error);
                tracing::error!(%error, "automatic certificates are disabled");
            }
        }
    }

    async fn claim(&self, busy_teams: &[String]) -> Result<Option<Claim>> {
        queue::claim(&self.client().await?, self.0.config.lease, busy_teams).await
    }

    /// Runs one task, or gives it back to the queue.
    async fn work(&self, claim: &Claim, notifications: Listener) {
        tracing::info!(task = ?claim.task, failures = claim.failures, "working");
        let outcome = tokio::select! {
            done = self.perform(claim, notifications) => Some(done),
            () = self.keep(claim) => {
                tracing::warn!(task = ?claim.task, "another worker has claimed the task");
                return;
            }
            () = self.0.tasks.stopping() => None,
        };
        let released = match outcome {
            Some(Ok(())) => return,
            Some(Err(error)) => self.retry_later(claim, &error).await,
            None => self.release(claim).await,
        };
        if let Err(error) = released {
            tracing::warn!(task = ?claim.task, ?error, "cannot release the task: its claim will expire");
        }
    }

    async fn perform(&self, claim: &Claim, notifications: Listener) -> Result<()> {
        match &claim.task {
            Task::Deployment { id } => deployment::perform(self, claim, id, notifications).await,
            Task::AppGarbageCollection { app } => garbage::collect(self, claim, app).await,
            Task::BlobCleanup { files, deletion } => {
                cleanup::perform(self, claim, files, deletion.as_ref()).await
            }
            Task::DomainMigration => domain_migration::perform(self, claim).await,
            Task::Compose { id } => {
                Box::pin(runner::perform::<compose::Unfinished>(self, claim, id)).await
            }
            Task::Operation { id } if queued_rotation::postpone(self, claim, id).await? => Ok(()),
            Task::Operation { id } => {
                Box::pin(runner::perform::<operation::Unfinished>(self, claim, id)).await
            }
            Task::Restore { id } => {
                Box::pin(runner::perform::<restore::Unfinished>(self, claim, id)).await
            }
            Task::Backup { id } => {
                Box::pin(runner::perform::<backup::Unfinished>(self, claim, id)).await
            }
            Task::BackupSetup { id } => {
                Box::pin(runner::perform::<backup_setup::Unfinished>(self, claim, id)).await
            }
            Task::VolumeMove { id } => Box::pin(volume_move::perform(self, claim, id)).await,
        }
    }

    /// Renews the claim; returns when another worker has it.
    async fn keep(&self, claim: &Claim) {
        let lease = self.0.config.lease;
        loop {
            tokio::time::sleep(lease / 4).await;
            let renewed = async { claim.renew(&self.client().await?, lease).await };
            match renewed.await {
                Ok(true) => {}
                Ok(false) => return,
                // No other worker can claim it while the database is unavailable.
                Err(error) => tracing::debug!(?error, "cannot renew the claim, retrying"),
            }
        }
    }

    async fn release(&self, claim: &Claim) -> Result<()> {
        claim.release(&self.client().await?).await
    }

    async fn retry_later(&self, claim: &Claim, error: &Error) -> Result<()> {
        let exponent = u32::try_from(claim.failures.clamp(0, 8)).unwrap_or(0);
        let pause = Duration::from_secs(1) * 2_u32.pow(exponent);
        tracing::warn!(task = ?claim.task, ?error, ?pause, "task failed, retrying");
        claim.retry_after(&self.client().await?, pause, error.message()).await
    }
}
