//! Keeps one instance registered: a PUT every few seconds, the DELETE at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kit_http::ErrorCode;
use kit_tasks::Tasks;
use rand::RngExt as _;
use tokio::sync::watch;

use crate::{Client, DiscoverdError, Instance, InstanceId, ServiceConfig};

/// The longest time between two heartbeats; up to [`JITTER`] is subtracted at random.
const INTERVAL: Duration = Duration::from_secs(5);
const JITTER: Duration = Duration::from_secs(2);
/// The shortest delay after a failure. Up to the same time is added at random.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Time limit for the DELETE at the end. Without it the instance expires later.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(3);

/// A registration that is kept alive. Dropping the handle keeps it alive too: it ends with
/// [`close`](Self::close) or with the tasks it was started on.
#[derive(Debug)]
pub struct Heartbeat {
    tasks: Tasks,
    id: InstanceId,
    wanted: watch::Sender<Instance>,
    registered: watch::Receiver<bool>,
    /// Whether the instance stays registered when the task ends.
    keep_registration: Arc<AtomicBool>,
}

impl Heartbeat {
    /// Starts the task. With `create`, a missing service is added.
    pub(crate) fn start(
        client: Client,
        tasks: &Tasks,
        service: &str,
        instance: Instance,
        create: Option<ServiceConfig>,
    ) -> Self {
        let tasks = tasks.child(&format!("heartbeat-{service}"));
        let id = instance.id.clone();
        let (wanted, changes) = watch::channel(instance);
        let (done, registered) = watch::channel(create.is_none());
        let service = service.to_owned();
        let (keep_registration, own) = (Arc::<AtomicBool>::default(), tasks.clone());
        let beat = HeartbeatTask {
            client,
            service,
            create,
            changes,
            done,
            keep_registration: keep_registration.clone(),
            tasks: own,
        };
        tasks.spawn("beat", beat.run());
        Self { tasks, id, wanted, registered, keep_registration }
    }

    pub fn id(&self) -> &InstanceId {
        &self.id
    }

    /// Waits until discoverd accepted the registration once.
    pub async fn registered(&self) {
        let mut registered = self.registered.clone();
        // This fails only when the task has ended. The instance will not be registered then.
        if registered.wait_for(|done| *done).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Changes the instance's metadata. Watchers get an update.
    pub fn set_meta(&self, meta: BTreeMap<String, String>) {
        self.wanted.send_if_modified(|instance| {
            let differs = instance.meta != meta;
            instance.meta = meta;
            differs
        });
    }

    /// Stops the heartbeats but keeps the registration, for another process that continues them.
    /// Watchers get no event.
    pub async fn hand_over(self) {
        self.keep_registration.store(true, Ordering::Relaxed);
        self.tasks.shutdown(DEREGISTER_TIMEOUT * 2).await;
    }

    /// Removes the registration, and waits until discoverd has done so.
    pub async fn close(self) {
        self.tasks.shutdown(DEREGISTER_TIMEOUT * 2).await;
    }
}

struct HeartbeatTask {
    client: Client,
    service: String,
    create: Option<ServiceConfig>,
    changes: watch::Receiver<Instance>,
    done: watch::Sender<bool>,
    keep_registration: Arc<AtomicBool>,
    tasks: Tasks,
}

impl HeartbeatTask {
    async fn run(mut self) {
        loop {
            let instance = self.changes.borrow_and_update().clone();
            let beat = tokio::select! {
                () = self.tasks.stopping() => break,
                beat = self.beat(&instance) => beat,
            };
            let pause = self.record_result(beat);
            tokio::select! {
                () = self.tasks.stopping() => break,
                () = tokio::time::sleep(pause) => {}
                Ok(()) = self.changes.changed() => {}
            }
        }
        if !self.keep_registration.load(Ordering::Relaxed) {
            self.deregister().await;
        }
    }

    async fn beat(&self, instance: &Instance) -> Result<(), DiscoverdError> {
        match (self.client.put_instance(&self.service, instance).await, self.create) {
            (Err(error), Some(config)) if error.code() == Some(ErrorCode::ObjectNotFound) => {
                self.client.ensure_service(&self.service, config).await?;
                self.client.put_instance(&self.service, instance).await
            }
            (result, _) => result,
        }
    }

    /// Records the result of a heartbeat, and returns the delay before the next one.
    fn record_result(&self, beat: Result<(), DiscoverdError>) -> Duration {
        let mut random = rand::rng();
        match beat {
            Ok(()) => {
                self.done.send_replace(true);
                INTERVAL - random.random_range(Duration::ZERO..JITTER)
            }
            Err(error) => {
                tracing::warn!(service = %self.service, %error, "cannot register the instance, trying again");
                RETRY_DELAY + random.random_range(Duration::ZERO..RETRY_DELAY)
            }
        }
    }

    async fn deregister(&self) {
        let id = self.changes.borrow().id.clone();
        let removal = self.client.remove_instance(&self.service, &id);
        match tokio::time::timeout(DEREGISTER_TIMEOUT, removal).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(service = %self.service, %error, "cannot deregister the instance: it stays until it expires");
            }
            Err(_) => {
                tracing::warn!(service = %self.service, "cannot deregister the instance: it stays until it expires");
            }
        }
    }
}
