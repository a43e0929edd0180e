//! Runs the sources' streams. A stream that ends is restarted after a pause with jitter, for as long as it is
//! needed.

use std::sync::Arc;
use std::time::Duration;

use kit_backoff::Backoff;
use kit_tasks::Tasks;
use tokio::sync::mpsc;

use super::{BackendSettings, CoreEvent};
use crate::source::{BackendSource, RouteSource, SourceError};

const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Capacity of the queue between a source and the core.
const UPDATES: usize = 64;

pub(crate) async fn follow_routes(source: Arc<dyn RouteSource>, events: mpsc::Sender<CoreEvent>) {
    let mut pause = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE, rand::random());
    loop {
        let (sender, mut updates) = mpsc::channel(UPDATES);
        let mut stream = source.follow(sender);
        let ended = loop {
            tokio::select! {
                biased;
                Some(update) = updates.recv() => {
                    if pause.attempts() > 0 {
                        pause.reset();
                        drop(events.send(CoreEvent::RouteSource(Ok(()))).await);
                    }
                    if events.send(CoreEvent::Routes(update)).await.is_err() {
                        return;
                    }
                }
                ended = &mut stream => break ended,
            }
        };
        let reason = reason(ended);
        tracing::warn!(%reason, "route stream closed; keeping the current routes until it reconnects");
        drop(events.send(CoreEvent::RouteSource(Err(reason))).await);
        tokio::time::sleep(pause.next_delay()).await;
    }
}

/// Follows the backends of a service until the returned task is stopped.
pub(crate) fn follow_service(settings: &BackendSettings, name: &str) -> Tasks {
    let node = settings.tasks.child(&format!("service-{name}"));
    let (source, events, name) =
        (settings.source.clone(), settings.events.clone(), name.to_owned());
    node.spawn_until_stop("watch", follow_backends(source, events, name));
    node
}

async fn follow_backends(
    source: Arc<dyn BackendSource>,
    events: mpsc::Sender<CoreEvent>,
    name: String,
) {
    let mut pause = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE, rand::random());
    loop {
        let (sender, mut updates) = mpsc::channel(UPDATES);
        let mut stream = source.follow(name.clone(), sender);
        let ended = loop {
            tokio::select! {
                biased;
                Some(instances) = updates.recv() => {
                    pause.reset();
                    if events.send(CoreEvent::Instances(name.clone(), instances)).await.is_err() {
                        return;
                    }
                }
                ended = &mut stream => break ended,
            }
        };
        let reason = reason(ended);
        tracing::warn!(service = %name, %reason, "watch closed; keeping the current backends");
        tokio::time::sleep(pause.next_delay()).await;
    }
}

fn reason(ended: Result<(), SourceError>) -> String {
    ended
        .err()
        .map_or_else(|| "the stream ended".to_owned(), |error| kit_diagnostics::with_causes(&error))
}
