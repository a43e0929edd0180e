//! Drains: receivers outside the platform. The log files are their only queue, so a slow receiver delays nobody. A drain
//! gets a task when its app first writes a line on this host. ADR 26 explains the design.

mod batch;
mod cursor;
mod format;
mod http;
mod sender;
mod source;
mod state;
mod syslog;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use host_api::{Drain, DrainSet, DrainStatus, Timestamp};
use kit_clock::Clock;
use kit_egress::Policy;
use kit_ids::{AppId, HostId};
use kit_tasks::Tasks;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use crate::logs::Logs;
use crate::store::{Change, DRAIN_CURSORS, DRAINS, Store, StoreError};

use cursor::Cursor;
use state::{Saved, State};

/// The only key of the table `DRAINS`.
const SET_KEY: &str = "set";
/// How often drains are woken while lines are written.
const WAKE_INTERVAL: Duration = Duration::from_millis(200);
/// How often cursors are stored. After a crash, the lines of this time are sent again.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// What all drains share.
#[derive(Debug)]
struct Context {
    host: HostId,
    store: Store,
    logs: Arc<Logs>,
    clock: Arc<dyn Clock>,
    app_names: RwLock<BTreeMap<AppId, String>>,
    policy: watch::Sender<Policy>,
    /// Notified when a cursor has moved, or a drain has failed.
    unsaved: Notify,
}

impl Context {
    fn now(&self) -> Timestamp {
        self.clock.wall().into()
    }
}

/// All drains of the host.
#[derive(Debug)]
pub(crate) struct Drains {
    context: Arc<Context>,
    tasks: Tasks,
    /// Locked while the store is written, so that no cursor is stored after its drain was removed.
    set: tokio::sync::Mutex<DrainSet>,
    /// By app ID; the drains of all apps have the empty ID.
    entries: Mutex<BTreeMap<String, Vec<Entry>>>,
}

#[derive(Debug)]
struct Entry {
    state: Arc<State>,
    sender: Option<Tasks>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(sender) = &self.sender {
            sender.stop();
        }
    }
}

impl Drains {
    /// Resumes the stored drains.
    pub(crate) fn open(
        host: HostId,
        store: Store,
        logs: Arc<Logs>,
        clock: Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Result<Arc<Self>, StoreError> {
        let set: DrainSet = store.get(DRAINS, SET_KEY)?.unwrap_or_default();
        let mut cursors: BTreeMap<_, Saved> = store.all(DRAIN_CURSORS)?.into_iter().collect();
        cursors.values_mut().for_each(|saved| saved.cursor.fit_to(&logs));
        let (app_names, unsaved) = (RwLock::default(), Notify::new());
        let policy = watch::Sender::default();
        let drains = Arc::new(Self {
            context: Arc::new(Context { host, store, logs, clock, app_names, policy, unsaved }),
            tasks: tasks.child("drains"),
            set: set.clone().into(),
            entries: Mutex::default(),
        });
        drains.apply(&set, cursors);
        drains.tasks.spawn_until_stop("wake", drains.clone().keep_waking());
        drains.tasks.spawn("save cursors", drains.clone().keep_saving());
        Ok(drains)
    }

    /// Replaces the set of drains. A drain that keeps its ID keeps its cursor. Of several drains with one ID, the first
    /// counts.
    pub(crate) async fn replace(&self, mut set: DrainSet) -> Result<(), StoreError> {
        let mut current = self.set.lock().await;
        set.drains.sort_by(|a, b| a.id.cmp(&b.id));
        set.drains.dedup_by(|a, b| a.id == b.id);
        if set == *current {
            return Ok(());
        }
        let ids = |set: &DrainSet| -> BTreeSet<String> {
            set.drains.iter().map(|drain| drain.id.clone()).collect()
        };
        let (before, after) = (ids(&current), ids(&set));
        let added: Vec<_> =
            set.drains.iter().filter(|drain| !before.contains(&drain.id)).cloned().collect();
        let logs = self.context.logs.clone();
        let start =
            move |drain: Drain| (drain.id.clone(), Saved::from(Cursor::start(&logs, &drain)));
        let cursors = tokio::task::spawn_blocking(move || added.into_iter().map(start).collect());
        let cursors: BTreeMap<_, _> = cursors.await.map_err(|_| StoreError::Interrupted)?;

        let mut changes = vec![Change::put(DRAINS, SET_KEY, &set)?];
        changes.extend(before.difference(&after).map(|id| Change::delete(DRAIN_CURSORS, id)));
        for (id, cursor) in &cursors {
            changes.push(Change::put(DRAIN_CURSORS, id, cursor)?);
        }
        self.context.store.write(changes).await?;
        self.apply(&set, cursors);
        *current = set;
        Ok(())
    }

    /// The status of the drains that had lines on this host. Blocks while it reads log files.
    pub(crate) fn statuses(&self) -> Vec<DrainStatus> {
        let statuses = self.states().into_iter().map(|state| state.status());
        statuses.filter(|it| it.sent_lines + it.dropped_lines + it.lag_lines > 0).collect()
    }

    fn states(&self) -> Vec<Arc<State>> {
        self.entries.lock().values().flatten().map(|entry| entry.state.clone()).collect()
    }

    /// Replaces the entries. Drains keep running unless they changed.
    fn apply(&self, set: &DrainSet, mut cursors: BTreeMap<String, Saved>) {
        self.context.app_names.write().clone_from(&set.app_names);
        let replace =
            |policy: &mut Policy| std::mem::replace(policy, set.egress.clone()) != set.egress;
        self.context.policy.send_if_modified(replace);
        let mut entries = self.entries.lock();
        let old = std::mem::take(&mut *entries).into_values().flatten();
        let mut old: BTreeMap<_, _> = old.map(|it| (it.state.drain.id.clone(), it)).collect();
        for drain in &set.drains {
            let new = |cursor| {
                let state = State::new(self.context.clone(), drain.clone(), cursor);
                Entry { state: Arc::new(state), sender: None }
            };
            let entry = match old.remove(&drain.id) {
                Some(entry) if entry.state.drain == *drain => entry,
                Some(entry) => new(entry.state.confirmed().into()),
                None => new(cursors.remove(&drain.id).unwrap_or_default()),
            };
            let app = drain.app.as_ref().map(ToString::to_string).unwrap_or_default();
            entries.entry(app).or_default().push(entry);
        }
        drop((entries, old));
        self.wake();
    }

    async fn keep_waking(self: Arc<Self>) {
        let mut written = self.context.logs.watch();
        loop {
            self.wake();
            tokio::time::sleep(WAKE_INTERVAL).await;
            if written.changed().await.is_err() {
                return;
            }
        }
    }

    /// Wakes or starts the drains that have lines to send. It visits only the apps that have logs on this host.
    fn wake(&self) {
        let mut by_app = self.entries.lock();
        if by_app.is_empty() {
            return;
        }
        let apps = self.context.logs.last_marks().into_keys();
        for app in apps.chain([String::new()]) {
            let entries = by_app.get_mut(crate::logs::app_of_stem(&app)).into_iter().flatten();
            for Entry { state, sender } in entries.filter(|entry| entry.state.has_lines()) {
                state.wake();
                if sender.is_none() {
                    let run = sender::run(state.clone());
                    sender.insert(self.tasks.child(&state.drain.id)).spawn_until_stop("send", run);
                }
            }
        }
    }

    /// Also saves when the daemon stops.
    async fn keep_saving(self: Arc<Self>) {
        let mut is_failing = false;
        loop {
            let due = async {
                self.context.unsaved.notified().await;
                tokio::time::sleep(SAVE_INTERVAL).await;
            };
            let is_last = tokio::select! {
                () = due => false,
                () = self.tasks.stopping() => true,
            };
            let result = self.save().await;
            if let Err(error) = &result {
                self.context.unsaved.notify_one();
                if !is_failing {
                    tracing::warn!(%error, "cannot store the cursors of drains, retrying");
                }
            }
            is_failing = result.is_err();
            if is_last {
                return;
            }
        }
    }

    async fn save(&self) -> Result<(), StoreError> {
        let _set = self.set.lock().await;
        let states = self.states().into_iter();
        let unsaved: Vec<_> = states.filter_map(|state| Some((state.unsaved()?, state))).collect();
        if unsaved.is_empty() {
            return Ok(());
        }
        let changes = unsaved
            .iter()
            .map(|(cursor, state)| Change::put(DRAIN_CURSORS, &state.drain.id, cursor));
        let changes = changes.collect::<Result<_, _>>()?;
        self.context.store.write(changes).await?;
        for (cursor, state) in unsaved {
            state.set_saved(cursor);
        }
        Ok(())
    }
}
