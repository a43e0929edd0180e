//! An app has one push at a time. A push over HTTP that has to wait says so, and replaces the running one's deployment
//! if that is stuck.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use controller_api::{Client, Replacement};
use kit_ids::AppId;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::session::Output;
use crate::updates::Update;

/// How many pushes to one app may wait.
const MAX_WAITING: usize = 8;
/// How often a waiting push checks the deployment, and sends a packet that keeps its connection open.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Git's side bands for data, for messages, and for an error that ends the push.
const DATA: u8 = 1;
const MESSAGE: u8 = 2;
const ERROR: u8 = 3;

pub(crate) type PushLock = Arc<tokio::sync::Mutex<()>>;

#[derive(Debug, Default)]
pub(crate) struct PushLocks(Mutex<HashMap<AppId, Weak<tokio::sync::Mutex<()>>>>);

impl PushLocks {
    /// The app's lock, unless too many pushes wait for it.
    pub(crate) fn get(&self, app: &AppId) -> Option<PushLock> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let Some(lock) = locks.get(app).and_then(Weak::upgrade) else {
            let lock = PushLock::default();
            locks.insert(app.clone(), Arc::downgrade(&lock));
            return Some(lock);
        };
        // The running push and this one hold references too.
        (Arc::strong_count(&lock) <= MAX_WAITING + 1).then_some(lock)
    }
}

/// Waits for the lock. `controller` has the credentials of the person who pushes. Only a push that `deploys` replaces
/// a deployment.
pub(crate) async fn wait(
    lock: impl Future<Output = OwnedMutexGuard<()>>,
    controller: &Client,
    app: &AppId,
    deploys: bool,
    output: &Output,
) -> OwnedMutexGuard<()> {
    let mut lock = std::pin::pin!(lock);
    send(output, MESSAGE, "-----> Waiting for another push to this app to finish...\n").await;
    loop {
        if let Ok(guard) = tokio::time::timeout(POLL_INTERVAL, &mut lock).await {
            return guard;
        }
        send(output, DATA, "").await;
        if deploys {
            let mut replaced = None;
            let keep = |cancellation| replaced = Some(cancellation);
            // With this deadline it checks once. The push keeps waiting whatever the result is.
            let change = Some(Replacement::Change);
            drop(
                controller
                    .replace_running_deployment(app.as_str(), change, Instant::now(), keep)
                    .await,
            );
            if let Some(replaced) = replaced {
                send(output, MESSAGE, &format!("-----> {}\n", replaced.replacement_notice())).await;
            }
        }
    }
}

/// Ends a push whose response has begun.
pub(crate) async fn fail(output: &Output, text: &str) {
    send(output, ERROR, text).await;
}

async fn send(output: &Output, band: u8, text: &str) {
    let packet = format!("{:04x}{}{text}", text.len() + 5, char::from(band));
    // The caller notices a client that has disconnected.
    drop(output.send(Ok(Bytes::from(packet))).await);
}

/// The ref updates at the start of a push's request, each with the offset of its old value.
pub(crate) fn commands(head: &[u8]) -> Vec<(usize, Update)> {
    let mut found = Vec::new();
    let mut offset = 0;
    while let Some(length) = head.get(offset..offset + 4).and_then(packet_length)
        && let Some(line) = head.get(offset + 4..offset + length)
    {
        let command = line.split(|byte| *byte == 0 || *byte == b'\n').next().unwrap_or(line);
        let update = std::str::from_utf8(command).ok().and_then(Update::parse);
        found.extend(update.map(|update| (offset + 4, update)));
        offset += length;
    }
    found
}

fn packet_length(hex: &[u8]) -> Option<usize> {
    usize::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok().filter(|length| *length > 4)
}

/// A push that failed has its refs set back, but the client saw their new values and names them as the old ones. This
/// replaces them by the values that they were set back to.
pub(crate) fn rebase_commands(head: &mut [u8], reverted: &[Update]) {
    for (offset, command) in commands(head) {
        let is_base = |other: &&Update| {
            other.name == command.name
                && other.new == command.old
                && other.old.len() == command.old.len()
        };
        if let Some(base) = reverted.iter().find(is_base) {
            head[offset..offset + base.old.len()].copy_from_slice(base.old.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refs_that_were_set_back_get_another_old_value() {
        let update = |old: &str, new: &str, name: &str| Update {
            old: old.repeat(40),
            new: new.repeat(40),
            name: format!("refs/heads/{name}"),
        };
        let request = |old: &str| {
            let lines = [
                format!("shallow {}", "b".repeat(40)),
                format!("{}\0 side-band-64k", update(old, "c", "main")),
                update("b", "c", "other").to_string(),
            ];
            let packets = lines.map(|line| format!("{:04x}{line}", line.len() + 4));
            (packets.concat() + "0000PACK").into_bytes()
        };
        let mut head = request("b");
        rebase_commands(&mut head, &[update("a", "b", "main"), update("a", "d", "other")]);
        assert_eq!(head, request("a"));
        for length in 0..head.len() {
            assert!(commands(&head[..length]).len() <= 2);
        }
    }

    #[test]
    fn the_queue_of_an_app_is_bounded() {
        let locks = PushLocks::default();
        let app = AppId::random();
        let held = Vec::from_iter(std::iter::from_fn(|| locks.get(&app)).take(100));
        assert_eq!(held.len(), MAX_WAITING + 1);
        assert!(locks.get(&AppId::random()).is_some());
    }
}
