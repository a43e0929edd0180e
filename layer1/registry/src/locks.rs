//! Locks by key. A lock is removed when it is no longer held.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use tokio::sync::OwnedMutexGuard;

type Known<K> = BTreeMap<K, Weak<tokio::sync::Mutex<()>>>;

/// Locks by name. Cheap to clone; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Locks<K>(Arc<Mutex<Known<K>>>);

impl<K> Default for Locks<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord + Clone> Locks<K> {
    /// Waits until nobody else holds the lock of `name`.
    pub(crate) async fn lock(&self, name: &K) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let known = locks.get(name).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let lock = Arc::default();
                locks.insert(name.clone(), Arc::downgrade(&lock));
                lock
            })
        };
        lock.lock_owned().await
    }
}
