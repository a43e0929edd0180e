//! The jobs of this host with their state and reservations. Every change is stored before it is
//! reported. Nothing is started or stopped here.

mod lineage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use host_api::{ActiveJob, Event, EventKind, Job, JobStatus, META_PREDECESSOR, Timestamp};
use host_job::{
    Change, EndedJob, JobState, KEPT_PER_APP, KEPT_PER_HOST, Ledger, NotEnoughMemory, Reservation,
    Status, evictions, expired_jobs,
};
use kit_clock::{Clock, Wall};
use kit_ids::{HostId, JobId};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, broadcast, watch};

use crate::store::{self, JOBS, OLD_JOBS, Store, StoreError};
use crate::volumes::Volumes;

use lineage::Lineage;
pub(crate) use lineage::{ExitCircumstances, PolicyError, StopTarget};

/// How many events a slow subscriber may miss before its stream ends with an error.
const EVENT_QUEUE: usize = 1024;

/// How long an ended job stays in the list at least. Schedulers learn of a crash only from the list, but they have
/// recorded a stop before they request it.
const LISTED_AFTER_STOP: Duration = Duration::from_secs(60);
const LISTED_AFTER_EXIT: Duration = Duration::from_secs(3600);
/// How often the list is checked for expired jobs, and how many leave it at a time: each one is a write to disk.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
const EXPIRED_AT_ONCE: usize = 100;

/// How long jobs that left the list are stored.
const HISTORY_MAX_AGE: Duration = Duration::from_secs(30 * 24 * 3600);
/// How often old jobs are removed; the first time is soon after the start.
const HISTORY_SWEEP_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The phase of a job; others wait for it to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Its container is being made.
    Preparing,
    /// Its program waits for pending attaches.
    Ready,
    Running,
    Ended,
    /// Its resources are released.
    Cleaned,
}

/// Environment variable with the job's app.
const ENV_APP: &str = "FLYNN_APP_ID";

/// The stored record of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// What the API shows.
    pub(crate) active: ActiveJob,
    /// Number of predecessors that ended soon after their start.
    #[serde(default)]
    pub(crate) quick_ends: u32,
    /// All its resources are released.
    #[serde(default)]
    pub(crate) cleaned: bool,
    #[serde(default)]
    pub(crate) lineage: Lineage,
}

impl Record {
    /// How long its program ran.
    pub(crate) fn ran_for(&self) -> Duration {
        match (self.active.started_at.wall(), self.active.ended_at.wall()) {
            (Some(start), Some(end)) => end.since_epoch().saturating_sub(start.since_epoch()),
            (None, _) | (_, None) => Duration::ZERO,
        }
    }

    /// Drops the contents of files, which are secret, as soon as no start needs them.
    fn trimmed(mut self) -> Self {
        if !self.needs_file_contents() {
            self.active = without_file_contents(&self.active);
        }
        self
    }

    /// A job that awaits its restart is stored as not cleaned up. So the next daemon adopts it.
    fn to_write(&self) -> Result<store::Change, StoreError> {
        let cleaned = self.cleaned && !self.active.awaits_restart();
        store::Change::put(JOBS, self.active.job.id.as_str(), &Self { cleaned, ..self.clone() })
    }
}

#[derive(Debug)]
struct Entry {
    record: Arc<Record>,
    phase: watch::Sender<Phase>,
}

#[derive(Debug)]
struct Inner {
    jobs: BTreeMap<JobId, Entry>,
    ledger: Ledger,
    /// When old jobs were removed last.
    history_swept: Wall,
}

impl Inner {
    fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.jobs.values().map(|entry| &entry.record)
    }
}

/// All jobs of the host.
#[derive(Debug)]
pub(crate) struct Jobs {
    inner: Mutex<Inner>,
    store: Store,
    host: HostId,
    clock: Arc<dyn Clock>,
    events: broadcast::Sender<Event>,
    /// Counts changes, so that others can wait for the next one.
    changed: watch::Sender<u64>,
}

/// Why a job is not added.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddError {
    #[error("job already exists")]
    Exists,
    #[error("volumes in use: {0}")]
    VolumesInUse(String),
    #[error(transparent)]
    NoCapacity(#[from] NotEnoughMemory),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Jobs {
    /// Reads the records of an earlier daemon. Nothing is reserved yet: see [`adopt`](Self::adopt).
    pub(crate) fn open(
        store: Store,
        host: HostId,
        capacity: Reservation,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StoreError> {
        let mut jobs = BTreeMap::new();
        for (id, record) in store.all::<Record>(JOBS)? {
            let Ok(id) = id.parse::<JobId>() else { continue };
            let phase = watch::Sender::new(phase_of(&record));
            jobs.insert(id, Entry { record: Arc::new(record), phase });
        }
        let inner =
            Mutex::new(Inner { jobs, ledger: Ledger::new(capacity), history_swept: Wall::EPOCH });
        let (events, changed) = (broadcast::Sender::new(EVENT_QUEUE), watch::Sender::new(0));
        Ok(Self { inner, store, host, clock, events, changed })
    }

    /// Adds a job: reserves its resources, stores its record, emits the event.
    pub(crate) async fn add(
        &self,
        job: Job,
        wanted: Reservation,
        quick_ends: u32,
    ) -> Result<(), AddError> {
        self.add_locked(&mut *self.inner.lock().await, job, wanted, quick_ends).await
    }

    /// Adds the job that `describe` makes of one that awaits its restart. Returns its ID, or `None` if the restart has
    /// happened or was cancelled.
    pub(crate) async fn add_successor(
        &self,
        predecessor: &JobId,
        describe: impl FnOnce(&Record, JobId) -> (Job, Reservation) + Send,
    ) -> Result<Option<JobId>, AddError> {
        let mut inner = self.inner.lock().await;
        let Some(record) = inner.jobs.get(predecessor).map(|entry| &entry.record) else {
            return Ok(None);
        };
        let pending = record.active.successor.clone().filter(|_| record.active.awaits_restart());
        let Some(id) = pending else { return Ok(None) };
        let (job, wanted) = describe(record, id.clone());
        self.add_locked(&mut inner, job, wanted, 0).await?;
        Ok(Some(id))
    }

    async fn add_locked(
        &self,
        inner: &mut Inner,
        mut job: Job,
        wanted: Reservation,
        quick_ends: u32,
    ) -> Result<(), AddError> {
        let id = job.id.clone();
        if inner.jobs.contains_key(&id)
            || self.store.get::<Record>(OLD_JOBS, id.as_str())?.is_some()
        {
            return Err(AddError::Exists);
        }
        let conflicts = volume_conflicts(inner, &job);
        if !conflicts.is_empty() {
            return Err(AddError::VolumesInUse(conflicts.join(", ")));
        }
        let predecessor = inner.awaiting(&id).map(|record| {
            job.metadata.insert(META_PREDECESSOR.to_owned(), record.active.job.id.to_string());
            let mut record = Record::clone(record);
            record.active.restart_at = None;
            record.trimmed()
        });
        let lineage = predecessor.as_ref().map(Record::lineage_of_successor).unwrap_or_default();
        let active = new_job(job, &self.host, self.now());
        let record = Record { active, quick_ends, cleaned: false, lineage };
        let writes = predecessor.iter().chain([&record]).map(Record::to_write);
        let writes = writes.collect::<Result<_, _>>()?;
        // A successor takes over its predecessor's reservation.
        match predecessor {
            Some(_) => inner.ledger.adopt(&id, wanted),
            None => inner.ledger.reserve(&id, wanted)?,
        }
        if let Err(error) = self.store.write(writes).await {
            inner.ledger.release(&id);
            return Err(error.into());
        }
        self.emit(EventKind::Create, &record.active);
        let (record, phase) = (Arc::new(record), watch::Sender::new(Phase::Preparing));
        inner.jobs.insert(id, Entry { record, phase });
        if let Some(predecessor) = predecessor {
            self.publish(inner, predecessor, None);
        }
        self.changed.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Records the reservation of a job that already runs, after a restart of the daemon.
    pub(crate) async fn adopt(&self, id: &JobId, has: Reservation) {
        self.inner.lock().await.ledger.adopt(id, has);
    }

    /// Applies an event to a job: stores the new state, then emits it. Does nothing if nothing
    /// changes.
    pub(crate) async fn apply(
        &self,
        id: &JobId,
        event: host_job::Event,
    ) -> Result<Change, StoreError> {
        self.apply_locked(&mut *self.inner.lock().await, id, event, None).await
    }

    /// Applies the event that ends a job. With `circumstances`, the same write records the restart that its policy asks
    /// for.
    pub(crate) async fn apply_exit(
        &self,
        id: &JobId,
        event: host_job::Event,
        circumstances: Option<ExitCircumstances>,
    ) -> Result<(), StoreError> {
        self.apply_locked(&mut *self.inner.lock().await, id, event, circumstances).await.map(drop)
    }

    async fn apply_locked(
        &self,
        inner: &mut Inner,
        id: &JobId,
        event: host_job::Event,
        circumstances: Option<ExitCircumstances>,
    ) -> Result<Change, StoreError> {
        let Some(entry) = inner.jobs.get(id) else { return Ok(Change::Nothing) };
        let mut state = state_of(&entry.record.active);
        let now = self.clock.wall();
        let change = state.handle(event, now);
        let kind = match change {
            Change::Nothing => return Ok(change),
            Change::StopRecorded => None,
            Change::Started => Some(EventKind::Start),
            Change::Stopped => Some(EventKind::Stop),
            Change::ReasonChanged => Some(EventKind::Note),
            Change::Failed => Some(EventKind::Error),
        };
        let mut record = Record::clone(&entry.record);
        write_state(&mut record.active, &state);
        if let Some(circumstances) = circumstances.filter(|_| state.status.has_ended()) {
            record.plan_restart(&self.host, circumstances, now);
        }
        self.commit(inner, record, kind).await?;
        Ok(change)
    }

    /// Changes what the API shows of a job, such as its address.
    pub(crate) async fn update(
        &self,
        id: &JobId,
        change: impl FnOnce(&mut ActiveJob) + Send,
    ) -> Result<(), StoreError> {
        self.change(id, |record| change(&mut record.active)).await.map(drop)
    }

    /// Changes the record of a job. Returns the result of `change`, or `None` if the job is not listed.
    pub(crate) async fn change<T: Send>(
        &self,
        id: &JobId,
        change: impl FnOnce(&mut Record) -> T + Send,
    ) -> Result<Option<T>, StoreError> {
        let mut inner = self.inner.lock().await;
        let Some(entry) = inner.jobs.get(id) else { return Ok(None) };
        let mut record = Record::clone(&entry.record);
        let result = change(&mut record);
        self.commit(&mut inner, record, None).await?;
        Ok(Some(result))
    }

    /// Stores and publishes the record of a listed job, if it differs.
    async fn commit(
        &self,
        inner: &mut Inner,
        record: Record,
        kind: Option<EventKind>,
    ) -> Result<(), StoreError> {
        let record = record.trimmed();
        if inner.jobs.get(&record.active.job.id).is_some_and(|entry| *entry.record != record) {
            self.store.write(vec![record.to_write()?]).await?;
            self.publish(inner, record, kind);
        }
        Ok(())
    }

    /// Replaces a listed record with one that is stored.
    fn publish(&self, inner: &mut Inner, record: Record, kind: Option<EventKind>) {
        let id = &record.active.job.id;
        if !record.is_current() {
            inner.ledger.release(id);
        }
        let Some(entry) = inner.jobs.get_mut(id) else { return };
        // The scheduler has to replace the job now.
        let is_cancelled =
            entry.record.active.awaits_restart() && record.active.successor.is_none();
        if let Some(kind) = kind.or(is_cancelled.then_some(EventKind::Note)) {
            self.emit(kind, &record.active);
        }
        advance(&entry.phase, phase_of(&record));
        entry.record = Arc::new(record);
        self.changed.send_modify(|count| *count += 1);
    }

    /// Marks the job as ready: its program waits to be started.
    pub(crate) async fn ready(&self, id: &JobId) {
        if let Some(entry) = self.inner.lock().await.jobs.get(id) {
            advance(&entry.phase, Phase::Ready);
        }
    }

    /// Marks the job as cleaned up and emits the event unless `silent`. Old jobs of its app leave
    /// the list.
    pub(crate) async fn cleaned(&self, id: &JobId, silent: bool) -> Result<(), StoreError> {
        let mut inner = self.inner.lock().await;
        if let Some(entry) = inner.jobs.get(id) {
            let record = Record { cleaned: true, ..Record::clone(&entry.record) };
            self.commit(&mut inner, record, (!silent).then_some(EventKind::Cleanup)).await?;
        }
        let displaced = evictions(&ended_jobs(&inner, |_| true), KEPT_PER_APP);
        self.evict(&mut inner, displaced).await?;
        let now = self.clock.wall();
        let is_due = now.since_epoch().saturating_sub(inner.history_swept.since_epoch())
            >= HISTORY_SWEEP_INTERVAL;
        if is_due {
            inner.history_swept = now;
        }
        drop(inner);
        if is_due { self.sweep_history(now).await } else { Ok(()) }
    }

    /// Removes old records, and the environment from the others.
    async fn sweep_history(&self, now: Wall) -> Result<(), StoreError> {
        for (id, record) in self.store.all::<Record>(OLD_JOBS)? {
            let ended = record.active.ended_at.wall().unwrap_or_default();
            let kept = without_environment(&record);
            if now.since_epoch().saturating_sub(ended.since_epoch()) >= HISTORY_MAX_AGE {
                self.store.delete(OLD_JOBS, &id).await?;
            } else if kept.active.job != record.active.job {
                self.store.put(OLD_JOBS, &id, &kept).await?;
            }
        }
        Ok(())
    }

    /// Removes expired jobs from the list, for as long as the daemon runs.
    pub(crate) async fn keep_expiring(&self, volumes: &Volumes) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let existing = volumes.list().await.into_iter().map(|volume| volume.id).collect();
            if let Err(error) = self.expire(&existing).await {
                tracing::warn!(%error, "cannot remove old jobs from the list, retrying");
            }
        }
    }

    async fn expire(&self, volumes: &BTreeSet<String>) -> Result<(), StoreError> {
        let ended = ended_jobs(&*self.inner.lock().await, |id| volumes.contains(id));
        let expired = expired_jobs(&ended, KEPT_PER_HOST, self.clock.wall());
        // One at a time, so that requests wait for at most one write.
        for id in expired.into_iter().take(EXPIRED_AT_ONCE) {
            self.evict(&mut *self.inner.lock().await, vec![id]).await?;
        }
        Ok(())
    }

    async fn evict(&self, inner: &mut Inner, jobs: Vec<JobId>) -> Result<(), StoreError> {
        for id in jobs {
            if let Some(entry) = inner.jobs.get(&id) {
                // The restart of a job needs its complete record.
                let record = if is_restarted(&entry.record.active) {
                    Record::clone(&entry.record)
                } else {
                    without_environment(&entry.record)
                };
                self.store.move_to((JOBS, OLD_JOBS), id.as_str(), &record).await?;
                inner.jobs.remove(&id);
            }
        }
        Ok(())
    }

    /// The record of a job, also of one that left the list.
    pub(crate) async fn get(&self, id: &JobId) -> Result<Option<Record>, StoreError> {
        if let Some(entry) = self.inner.lock().await.jobs.get(id) {
            return Ok(Some(Record::clone(&entry.record)));
        }
        self.store.get(OLD_JOBS, id.as_str())
    }

    pub(crate) async fn list(&self) -> Vec<Arc<Record>> {
        self.inner.lock().await.jobs.values().map(|entry| entry.record.clone()).collect()
    }

    /// The phase of a listed job, to watch.
    pub(crate) async fn phase(&self, id: &JobId) -> Option<watch::Receiver<Phase>> {
        self.inner.lock().await.jobs.get(id).map(|entry| entry.phase.subscribe())
    }

    /// The capacity, what is reserved of it, and the generation.
    pub(crate) async fn reservations(&self) -> (Reservation, Reservation, u64) {
        let inner = self.inner.lock().await;
        (inner.ledger.capacity(), inner.ledger.reserved(), inner.ledger.generation())
    }

    /// Events from now on.
    pub(crate) fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    /// Changes when a job is added or changes its state.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Returns when a stop of the job is requested.
    pub(crate) async fn stop_requested(&self, id: &JobId) {
        let mut changes = self.changes();
        loop {
            let asked = self
                .inner
                .lock()
                .await
                .jobs
                .get(id)
                .is_none_or(|entry| entry.record.active.force_stop);
            if asked || changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp::from(self.clock.wall())
    }

    fn emit(&self, event: EventKind, active: &ActiveJob) {
        let event = Event {
            event,
            job_id: active.job.id.clone(),
            job: Some(without_file_contents(active)),
        };
        // Fails only when nobody has subscribed.
        drop(self.events.send(event));
    }
}

/// The jobs that can leave the list. Those that a host or a scheduler may start again from their record never expire.
/// Neither do those whose data volume exists, because `flynn-host disk` reads its owner from the list.
fn ended_jobs(inner: &Inner, volume_exists: impl Fn(&str) -> bool) -> Vec<EndedJob> {
    let all = || inner.records();
    let replaced: BTreeSet<&str> =
        all().filter_map(|record| record.active.job.meta(META_PREDECESSOR)).collect();
    let restarted = all().filter(|record| is_restarted(&record.active));
    let restarted: BTreeSet<&str> = restarted.map(|record| record.active.job.id.as_str()).collect();
    let ended = all().filter(|record| record.cleaned && !record.is_current()).map(|record| {
        let ActiveJob { job, force_stop, ended_at, .. } = &record.active;
        let at = ended_at.wall().unwrap_or_default();
        let listed_for = if *force_stop { LISTED_AFTER_STOP } else { LISTED_AFTER_EXIT };
        // A schedule may start a one-off job with a shared volume every minute.
        let has_type = job.meta("flynn-controller.type").is_some();
        let mut volumes = job.config.volumes.iter();
        let has_data = volumes
            .any(|it| !it.delete_on_stop && (has_type || !it.shared) && volume_exists(&it.volume));
        let is_due = is_restarted(&record.active) && !replaced.contains(job.id.as_str());
        // A job leaves after its predecessor, which would otherwise be restarted a second time.
        let is_successor = job.meta(META_PREDECESSOR).is_some_and(|id| restarted.contains(id));
        let expires = job.partition != "system" && !has_data && !is_due && !is_successor;
        EndedJob {
            job: job.id.clone(),
            app: job.config.env.get(ENV_APP).cloned().unwrap_or_default(),
            at,
            listed_until: expires.then(|| Wall::from_epoch(at.since_epoch() + listed_for)),
        }
    });
    ended.collect()
}

/// Whether the host starts a successor when the job exits.
fn is_restarted(active: &ActiveJob) -> bool {
    active.job.resurrect && !active.force_stop
}

/// Moves to a later phase; never back.
fn advance(phase: &watch::Sender<Phase>, to: Phase) {
    phase.send_if_modified(|phase| {
        let grows = to > *phase;
        *phase = to.max(*phase);
        grows
    });
}

fn phase_of(record: &Record) -> Phase {
    match record.active.status {
        JobStatus::Starting => Phase::Preparing,
        JobStatus::Running => Phase::Running,
        JobStatus::Done | JobStatus::Crashed | JobStatus::Failed if record.cleaned => {
            Phase::Cleaned
        }
        JobStatus::Done | JobStatus::Crashed | JobStatus::Failed => Phase::Ended,
    }
}

/// The record of a job that left the list, without its environment, which contains passwords.
fn without_environment(record: &Record) -> Record {
    let old = &record.active.job;
    let mut job = Job::new(old.id.clone());
    job.metadata = old.metadata.clone();
    job.partition.clone_from(&old.partition);
    job.config.tty = old.config.tty;
    job.config.disable_log = old.config.disable_log;
    let app = old.config.env.get_key_value(ENV_APP);
    job.config.env = app.map(|(key, app)| (key.clone(), app.clone())).into_iter().collect();
    Record { active: ActiveJob { job, ..record.active.clone() }, ..record.clone() }
}

/// The job as the API shows it. The contents of files are secret and large.
pub(crate) fn without_file_contents(active: &ActiveJob) -> ActiveJob {
    let mut active = active.clone();
    active.job.config.files.iter_mut().for_each(|file| file.content = Vec::new());
    active
}

/// The job's volumes that it needs for itself and that another job uses. A job that awaits its restart keeps its
/// volumes from other formation jobs. A one-off job may use them meanwhile, and the restart then waits.
fn volume_conflicts(inner: &Inner, job: &Job) -> Vec<String> {
    let is_one_off =
        job.restart.is_none() && job.meta("flynn-controller.formation") != Some("true");
    let keeps_volumes = |other: &ActiveJob| {
        let awaits_other = other.awaits_restart() && other.successor.as_ref() != Some(&job.id);
        !other.status.has_ended() || (awaits_other && !is_one_off)
    };
    let taken = |volume: &str| {
        let mut others =
            inner.records().map(|record| &record.active).filter(|it| keeps_volumes(it));
        others.any(|other| other.job.config.volumes.iter().any(|binding| binding.volume == volume))
    };
    let own = job.config.volumes.iter().filter(|binding| !binding.shared);
    own.map(|binding| &binding.volume).filter(|volume| taken(volume)).cloned().collect()
}

fn new_job(job: Job, host: &HostId, now: Timestamp) -> ActiveJob {
    ActiveJob {
        job,
        host_id: host.to_string(),
        internal_ip: None,
        pid: None,
        force_stop: false,
        restart_at: None,
        successor: None,
        status: JobStatus::Starting,
        created_at: now,
        started_at: Timestamp::default(),
        ended_at: Timestamp::default(),
        exit_status: None,
        error: None,
    }
}

fn state_of(active: &ActiveJob) -> JobState {
    JobState {
        status: match active.status {
            JobStatus::Starting => Status::Starting,
            JobStatus::Running => Status::Running,
            JobStatus::Done => Status::Done,
            JobStatus::Crashed => Status::Crashed,
            JobStatus::Failed => Status::Failed,
        },
        stop_requested: active.force_stop,
        started_at: active.started_at.wall(),
        ended_at: active.ended_at.wall(),
        exit_status: active.exit_status,
        error: active.error.clone(),
    }
}

fn write_state(active: &mut ActiveJob, state: &JobState) {
    active.status = match state.status {
        Status::Starting => JobStatus::Starting,
        Status::Running => JobStatus::Running,
        Status::Done => JobStatus::Done,
        Status::Crashed => JobStatus::Crashed,
        Status::Failed => JobStatus::Failed,
    };
    active.force_stop = state.stop_requested;
    active.started_at = state.started_at.map(Timestamp::from).unwrap_or_default();
    active.ended_at = state.ended_at.map(Timestamp::from).unwrap_or_default();
    active.exit_status = state.exit_status;
    active.error.clone_from(&state.error);
    if state.status.has_ended() {
        active.pid = None;
    }
}

#[cfg(test)]
mod tests;
