//! Which apps a round covers: those that have changed, and those that the last round left unsettled.
//!
//! Apps are planned independently, except that they share the hosts' capacity and may mount each other's volumes. So a
//! round sees either everything of an app, or only the reservations of its jobs.

use std::collections::BTreeSet;

use controller_api::{ExpandedFormation, JobState, VolumeState};
use host_api::{ActiveJob, JobStatus};
use kit_ids::{AppId, JobId};
use placement::{Plan, Snapshot};

use crate::cache::Cache;
use crate::records;
use crate::view::View;

/// A set of apps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    #[default]
    All,
    Apps(BTreeSet<AppId>),
}

impl Scope {
    pub(crate) fn none() -> Self {
        Self::Apps(BTreeSet::new())
    }

    /// Jobs and volumes without an app are in every scope.
    pub(crate) fn covers(&self, app: Option<&AppId>) -> bool {
        match self {
            Self::All => true,
            Self::Apps(apps) => app.is_none_or(|app| apps.contains(app)),
        }
    }

    pub(crate) fn extend(&mut self, more: impl IntoIterator<Item = AppId>) {
        if let Self::Apps(apps) = self {
            apps.extend(more);
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        match other {
            Self::All => *self = Self::All,
            Self::Apps(apps) => self.extend(apps),
        }
    }
}

/// Takes the scope of a round. If the round does not finish, the next one covers all apps.
pub(crate) fn take(cache: &mut Cache) -> Scope {
    let mut scope = std::mem::take(&mut cache.due);
    scope.extend(std::mem::take(&mut cache.revisits));
    let hosts = cache.hosts.values().map(|it| (it.info.clone(), it.unresponsive_since.is_none()));
    let hosts = Vec::from_iter(hosts);
    let may_lose_host =
        cache.hosts.values().any(|host| host.unresponsive_since.is_some() && !host.was_lost);
    let has_orders = cache.durable.as_ref().is_none_or(|durable| !durable.orders.is_empty());
    if hosts != cache.planned_hosts || may_lose_host || has_orders {
        scope = Scope::All;
    }
    cache.planned_hosts = hosts;
    if let Scope::Apps(apps) = &mut scope {
        let covered = apps.iter().filter_map(|app| cache.controller.apps.get(&Some(app.clone())));
        let formations = covered.flat_map(|app| app.formations.values());
        let owners = Vec::from_iter(formations.flat_map(volume_owners));
        apps.extend(owners);
    }
    scope
}

/// The other apps whose volumes a formation mounts.
fn volume_owners(formation: &ExpandedFormation) -> impl Iterator<Item = AppId> {
    let processes = formation.release.iter().flat_map(|release| release.processes.values());
    processes.flat_map(|process| &process.volumes).filter_map(|request| request.app.parse().ok())
}

/// The apps for which the next round may have work even if nothing changes.
pub(crate) fn unsettled(view: &View, cache: &Cache, snapshot: &Snapshot, plan: &Plan) -> Scope {
    let mut apps = BTreeSet::<&AppId>::new();
    let formations = view.formations.iter().filter(|(_, formation)| !is_steady(formation));
    apps.extend(formations.map(|(key, _)| &key.app));
    apps.extend(view.waiting.keys().map(|(key, _)| &key.app));
    let records = view.recorded.values().filter(|job| job.state != Some(JobState::Up));
    apps.extend(records.chain(&view.unrecorded).filter_map(|job| job.app.as_ref()));
    let volumes = view.volumes.iter().filter(|volume| {
        (volume.app_deleted || volume.sealed_for.is_some())
            && volume.state != Some(VolumeState::Destroyed)
    });
    apps.extend(volumes.filter_map(|volume| volume.app.as_ref()));

    apps.extend(plan.starts().map(|start| &start.formation.app));
    apps.extend(plan.unplaced.iter().map(|jobs| &jobs.formation.app));
    apps.extend(plan.protected.iter().map(|jobs| &jobs.formation.app));
    let stopped: BTreeSet<&JobId> = plan.stops().map(|stop| &stop.job).collect();
    let planned = snapshot.jobs.iter();
    let planned = planned
        .filter(|job| job.state != placement::JobState::Running || stopped.contains(&job.id));
    apps.extend(planned.filter_map(|job| Some(&job.formation.as_ref()?.app)));

    let listed = cache.hosts.values().flat_map(|host| &host.report.jobs);
    let listed = listed.filter(|active| !is_settled(active, view, cache));
    let listed = listed.filter_map(|active| Some(records::owner(&active.job)?.app));
    Scope::Apps(apps.into_iter().cloned().chain(listed).collect())
}

/// The platform and database servers also depend on discoverd and on the state of replication.
fn is_steady(formation: &ExpandedFormation) -> bool {
    let mut processes = formation.release.iter().flat_map(|release| release.processes.values());
    formation.pending_scale_request.is_none()
        && formation.restart_step.is_none()
        && formation.app.as_ref().is_some_and(|app| !app.is_system() && !app.is_critical())
        && !processes.any(|process| process.resurrect)
        && volume_owners(formation).next().is_none()
}

/// Whether a job is a healthy one of a known formation, or has exited and is recorded so.
fn is_settled(active: &ActiveJob, view: &View, cache: &Cache) -> bool {
    let reported = cache.reported.get(&active.job.id).copied();
    if active.status.has_ended() {
        return reported == Some(JobState::Down) && !active.awaits_restart();
    }
    reported == Some(JobState::Up)
        && active.status == JobStatus::Running
        && active.error.is_none()
        && !active.force_stop
        && records::is_formation_job(&active.job)
        && records::owner(&active.job).is_some_and(|key| view.formations.contains_key(&key))
}
