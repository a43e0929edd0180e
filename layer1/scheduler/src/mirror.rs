//! Copies of the controller's state and of each host's job list. They are updated by requesting the changes since a
//! cursor, so an updated copy equals a complete read, whatever events were lost.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{ExpandedFormation, Job, SchedulerChange, Volume};
use host_api::{ActiveJob, ChangedJobs};
use kit_clock::Mono;
use kit_ids::{AppId, JobId};
use placement::{FormationKey, Reservation};

use crate::cluster::Unavailable;
use crate::records;
use crate::scope::Scope;

/// How often all apps are read and planned. This finds what changes with time alone, such as a volume's expiry.
pub(crate) const FULL_READ_INTERVAL: Duration = Duration::from_secs(60);

/// The active formations, active jobs and volumes of one app.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AppRecords {
    pub(crate) formations: BTreeMap<FormationKey, ExpandedFormation>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) volumes: Vec<Volume>,
}

/// The controller's state. Only its responses change it: a round works on a copy of the apps that it covers.
#[derive(Clone, Debug, Default)]
pub(crate) struct ControllerMirror {
    /// A volume may have no app.
    pub(crate) apps: BTreeMap<Option<AppId>, AppRecords>,
    pub(crate) cursor: String,
    /// When all apps were last read.
    pub(crate) full_read_at: Option<Mono>,
}

impl ControllerMirror {
    pub(crate) fn is_full_read_due(&self, now: Mono) -> bool {
        self.full_read_at.is_none_or(|at| now.since(at) >= FULL_READ_INTERVAL)
    }

    pub(crate) fn has_formations(&self) -> bool {
        self.apps.values().any(|app| !app.formations.is_empty())
    }

    /// Applies the response to a request with this mirror's cursor, and returns the apps that it covers.
    pub(crate) fn apply(
        &mut self,
        changes: Vec<SchedulerChange>,
        now: Mono,
    ) -> Result<Scope, Unavailable> {
        let (Some(SchedulerChange::Scope(scope)), true) =
            (changes.first().cloned(), changes.iter().all(|change| self.can_apply(change)))
        else {
            self.cursor.clear();
            return Err(Unavailable("the controller's changes do not match the view".to_owned()));
        };
        let mut changed = BTreeMap::<Option<AppId>, AppRecords>::new();
        for change in changes {
            match change {
                SchedulerChange::Scope(_) => {}
                SchedulerChange::Formation(formation) => add_formation(&mut changed, *formation),
                SchedulerChange::KnownFormation(formation) => {
                    let known = self.take_formation(&formation).unwrap_or_default();
                    let ExpandedFormation { release, artifacts, .. } = known;
                    add_formation(
                        &mut changed,
                        ExpandedFormation { release, artifacts, ..*formation },
                    );
                }
                SchedulerChange::Job(job) => {
                    changed.entry(job.app.clone()).or_default().jobs.push(*job)
                }
                SchedulerChange::Volume(volume) => {
                    changed.entry(volume.app.clone()).or_default().volumes.push(*volume);
                }
            }
        }
        self.cursor = scope.cursor;
        let Some(apps) = scope.apps else {
            self.apps = changed;
            self.full_read_at = Some(now);
            return Ok(Scope::All);
        };
        for app in &apps {
            self.apps.remove(&Some(app.clone()));
        }
        self.apps.extend(changed);
        Ok(Scope::Apps(apps.into_iter().collect()))
    }

    fn can_apply(&self, change: &SchedulerChange) -> bool {
        let SchedulerChange::KnownFormation(formation) = change else { return true };
        records::formation_key(formation).is_some_and(|key| {
            let app = self.apps.get(&Some(key.app.clone()));
            app.is_some_and(|app| app.formations.contains_key(&key))
        })
    }

    fn take_formation(&mut self, formation: &ExpandedFormation) -> Option<ExpandedFormation> {
        let key = records::formation_key(formation)?;
        self.apps.get_mut(&Some(key.app.clone()))?.formations.remove(&key)
    }
}

fn add_formation(apps: &mut BTreeMap<Option<AppId>, AppRecords>, formation: ExpandedFormation) {
    if let Some(key) = records::formation_key(&formation) {
        apps.entry(Some(key.app.clone())).or_default().formations.insert(key, formation);
    }
}

/// A host's job list.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostMirror {
    jobs: BTreeMap<JobId, ListedJob>,
    pub(crate) cursor: String,
}

#[derive(Clone, Debug)]
struct ListedJob {
    app: Option<AppId>,
    /// Absent after its exit.
    reservation: Option<Reservation>,
    active: ActiveJob,
}

impl HostMirror {
    /// Applies the response to a request with this mirror's cursor, and returns the apps that it covers.
    pub(crate) fn apply(&mut self, changes: ChangedJobs) -> Scope {
        let mut scope = Scope::none();
        if changes.is_complete {
            self.jobs.clear();
            scope = Scope::All;
        }
        for id in &changes.removed {
            scope.extend(self.jobs.remove(id).and_then(|job| job.app));
        }
        for active in changes.jobs {
            let app = records::owner(&active.job).map(|key| key.app);
            let reservation =
                (!active.status.has_ended()).then(|| records::reservation(&active.job.resources));
            scope.extend(app.clone());
            self.jobs.insert(active.job.id.clone(), ListedJob { app, reservation, active });
        }
        self.cursor = changes.cursor;
        scope
    }

    /// The jobs in the scope, and the reservations of the others.
    pub(crate) fn select(&self, scope: &Scope) -> (Vec<ActiveJob>, Vec<Reservation>) {
        let mut selected = Vec::new();
        let mut omitted = Vec::new();
        for job in self.jobs.values() {
            if scope.covers(job.app.as_ref()) {
                selected.push(job.active.clone());
            } else {
                omitted.extend(job.reservation);
            }
        }
        (selected, omitted)
    }
}
