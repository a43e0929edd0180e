//! What a scheduler remembers between rounds. All of it can be read again from controller, discoverd and
//! hosts; only back-off times start again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::JobState;
use host_job::Healer;
use kit_clock::Mono;
use kit_ids::{AppId, HostId, JobId};
use placement::{FormationKey, ProcessName, Refusal, Reservation, Retry};

use crate::cluster::{DurableState, HostInfo, HostReport};
use crate::mirror::{ControllerMirror, HostMirror};
use crate::scope::Scope;
use crate::view::View;

/// A host that registered once, or to which recorded jobs refer.
#[derive(Clone, Debug)]
pub(crate) struct KnownHost {
    pub(crate) info: HostInfo,
    pub(crate) mirror: HostMirror,
    /// Has only the jobs of the apps that the round covers.
    pub(crate) report: HostReport,
    /// The reservations of the other jobs.
    pub(crate) omitted: Vec<Reservation>,
    /// When it stopped answering.
    pub(crate) unresponsive_since: Option<Mono>,
    /// Whether it has been considered lost since its last response.
    pub(crate) was_lost: bool,
    /// Whether it is registered in discoverd.
    pub(crate) listed: bool,
}

impl KnownHost {
    /// A host that has not been asked yet.
    pub(crate) fn new(info: HostInfo) -> Self {
        Self {
            info,
            mirror: HostMirror::default(),
            report: HostReport::default(),
            omitted: Vec::new(),
            unresponsive_since: None,
            was_lost: false,
            listed: false,
        }
    }
}

/// A refusal, and how often the host has repeated it.
#[derive(Clone, Debug)]
pub(crate) struct RefusalHistory {
    pub(crate) refusal: Refusal,
    pub(crate) times: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Cache {
    /// Since when controller and a quorum of discoverd have answered without a long break.
    pub(crate) full_view: Option<Mono>,
    /// When they answered last.
    pub(crate) viewed: Option<Mono>,
    /// The state saved in discoverd; `None` before it was read.
    pub(crate) durable: Option<DurableState>,
    /// Whether this scheduler has saved a state. Earlier leaders cannot save theirs any more.
    pub(crate) has_saved: bool,
    /// Standby schedulers update it too.
    pub(crate) controller: ControllerMirror,
    /// The last round's view with the changes that it has reported, until the controller is read again.
    pub(crate) last_view: Option<View>,
    /// The apps that have changed, or that the last round left unsettled.
    pub(crate) due: Scope,
    /// Further apps for the next round.
    pub(crate) revisits: BTreeSet<AppId>,
    /// The hosts of the last round, and whether they responded.
    pub(crate) planned_hosts: Vec<(HostInfo, bool)>,
    pub(crate) hosts: BTreeMap<HostId, KnownHost>,
    /// The last state reported to the controller for each job that hosts list.
    pub(crate) reported: BTreeMap<JobId, JobState>,
    pub(crate) retries: Vec<Retry>,
    pub(crate) sent: crate::round::SentPolicies,
    /// Exited jobs that got their retry, and whose exit may have to be recorded again.
    pub(crate) retried: BTreeSet<JobId>,
    pub(crate) refusals: Vec<RefusalHistory>,
    /// The process types whose unhealthy jobs are restarted.
    pub(crate) healers: BTreeMap<(FormationKey, ProcessName), Healer>,
    /// When the next unhealthy job is due to be restarted.
    pub(crate) next_restart: Option<Mono>,
    /// The hosts whose stopping jobs reserve memory that a job of the latest plan waits for.
    pub(crate) crowded_hosts: BTreeSet<HostId>,
    /// Formations that were active lately: their last scale request may still be pending.
    pub(crate) watched: BTreeSet<FormationKey>,
    /// Formations with jobs that the controller does not have, and since when. The time is `None` if the
    /// formation was known before.
    pub(crate) missing: BTreeMap<FormationKey, Option<Mono>>,
    /// Apps with one-off jobs and without an active formation, and whether they exist.
    pub(crate) apps: BTreeMap<AppId, AppPresence>,
    pub(crate) generation: u64,
}

/// Whether the controller has an app.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppPresence {
    /// It existed at this time.
    Present(Mono),
    /// It has been missing since this time.
    Missing(Mono),
}

/// How long a host that refused a process type is not asked again. Each further refusal doubles the time.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);
const MAX_REFUSAL_PAUSE: Duration = Duration::from_secs(60);
/// How long ended jobs are remembered that were not replaced.
const RETRIES_KEPT_FOR: Duration = Duration::from_secs(300);
/// How long after the pause another refusal counts as a repetition.
const REFUSALS_KEPT_FOR: Duration = Duration::from_secs(120);

/// How long jobs of an unknown formation or app are left alone: it may be about to be created.
const CREATION_GRACE: Duration = Duration::from_secs(30);
/// How long the existence of an app is not checked again.
const APP_CACHED_FOR: Duration = Duration::from_secs(10);

impl Cache {
    /// Whether its host lists a job.
    pub(crate) fn lists(&self, job: &JobId) -> bool {
        let host = job.host_part().parse().ok().and_then(|host: HostId| self.hosts.get(&host));
        let mut jobs = host.into_iter().flat_map(|host| &host.report.jobs);
        jobs.any(|active| active.job.id == *job || crate::lineage::current_id(active) == job)
    }

    /// Makes the next round cover an app.
    pub(crate) fn revisit(&mut self, app: &AppId) {
        self.revisits.insert(app.clone());
    }

    /// Limits the hosts' reports to the apps of a round.
    pub(crate) fn select_jobs(&mut self, scope: &Scope) {
        for host in self.hosts.values_mut() {
            (host.report.jobs, host.omitted) = host.mirror.select(scope);
        }
    }

    /// All that is known of the controller's state, if it was ever read.
    pub(crate) fn take_complete_view(&mut self) -> Option<View> {
        self.controller.full_read_at?;
        let mut view = self.last_view.take().unwrap_or_else(View::empty);
        view.widen(&self.controller, Scope::All);
        Some(view)
    }

    /// The jobs that hosts list, and the successors that these await.
    pub(crate) fn listed_jobs(&self) -> BTreeSet<&JobId> {
        let jobs = self.hosts.values().flat_map(|host| &host.report.jobs);
        jobs.flat_map(|active| [&active.job.id, crate::lineage::current_id(active)]).collect()
    }

    /// Notes a refusal. The pause grows with each repetition.
    pub(crate) fn add_refusal(&mut self, mut refusal: Refusal, now: Mono) {
        let is_same = |known: &RefusalHistory| {
            known.refusal.host == refusal.host
                && known.refusal.formation == refusal.formation
                && known.refusal.process == refusal.process
        };
        let before = self.refusals.iter().position(is_same).map(|at| self.refusals.remove(at));
        refusal.since = before.as_ref().map_or(now, |before| before.refusal.since);
        // Refusals of several jobs at once count as one.
        let times = match before {
            Some(before) if before.refusal.until > now => before.times,
            Some(before) => before.times.saturating_add(1),
            None => 1,
        };
        let pause = REFUSAL_PAUSE.saturating_mul(1 << (times - 1).min(8));
        refusal.until = now + pause.min(MAX_REFUSAL_PAUSE);
        self.refusals.push(RefusalHistory { refusal, times });
    }

    /// Forgets a host's refusals of a process type, because it accepted a job.
    pub(crate) fn clear_refusals(
        &mut self,
        host: &HostId,
        key: &FormationKey,
        process: &ProcessName,
    ) {
        self.refusals.retain(|RefusalHistory { refusal, .. }| {
            refusal.host != *host || refusal.formation != *key || refusal.process != *process
        });
    }

    /// Removes expired refusals and retries.
    pub(crate) fn forget_old(&mut self, now: Mono) {
        self.refusals.retain(|known| now.since(known.refusal.until) < REFUSALS_KEPT_FOR);
        self.retries.retain(|retry| now.since(retry.not_before) < RETRIES_KEPT_FOR);
    }

    /// Whether the controller has to be asked for an app.
    pub(crate) fn needs_check(&self, app: &AppId, now: Mono) -> bool {
        match self.apps.get(app) {
            Some(AppPresence::Present(at)) => now.since(*at) >= APP_CACHED_FOR,
            Some(AppPresence::Missing(_)) | None => true,
        }
    }

    /// Notes whether the controller has an app. Returns whether the app has been missing for long enough to
    /// count as deleted.
    pub(crate) fn note_app(&mut self, app: &AppId, is_there: bool, now: Mono) -> bool {
        let since = match self.apps.get(app) {
            Some(AppPresence::Missing(since)) => *since,
            Some(AppPresence::Present(_)) | None => now,
        };
        let presence =
            if is_there { AppPresence::Present(now) } else { AppPresence::Missing(since) };
        self.apps.insert(app.clone(), presence);
        !is_there && now.since(since) >= CREATION_GRACE
    }

    /// Whether a formation that the controller does not have was deleted. An unknown one may be about to be
    /// created: the first jobs of a platform run before the controller has their apps.
    pub(crate) fn is_deleted(&mut self, key: &FormationKey, now: Mono) -> bool {
        let was_watched = self.watched.remove(key);
        let since = self.missing.entry(key.clone()).or_insert(Some(now));
        if was_watched {
            *since = None;
        }
        since.is_none_or(|since| now.since(since) >= CREATION_GRACE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusing_host_is_asked_less_often() {
        let id = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let key = FormationKey { app: id.parse().unwrap(), release: id.parse().unwrap() };
        let host: HostId = "a".parse().unwrap();
        let refusal = |host: &HostId| Refusal {
            host: host.clone(),
            formation: key.clone(),
            process: "web".into(),
            why: "no room".to_owned(),
            since: Mono::ZERO,
            until: Mono::ZERO,
        };
        let (mut cache, mut now, mut pauses) = (Cache::default(), Mono::ZERO, Vec::new());
        for _ in 0..6 {
            cache.add_refusal(refusal(&host), now);
            cache.add_refusal(refusal(&host), now);
            assert_eq!(cache.refusals.len(), 1, "two at once are one");
            assert_eq!(cache.refusals[0].refusal.since, Mono::ZERO);
            let until = cache.refusals[0].refusal.until;
            pauses.push(now.until(until).as_secs());
            now = until;
            cache.forget_old(now);
        }
        assert_eq!(pauses, [5, 10, 20, 40, 60, 60]);
        cache.clear_refusals(&host, &key, &"web".into());
        cache.add_refusal(refusal(&host), now);
        assert_eq!(now.until(cache.refusals[0].refusal.until).as_secs(), 5);
        assert_eq!(cache.refusals[0].refusal.since, now);
        cache.forget_old(now + Duration::from_secs(5) + REFUSALS_KEPT_FOR);
        assert!(cache.refusals.is_empty());
    }

    #[test]
    fn jobs_without_a_formation_are_kept_during_a_grace_period() {
        let id = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let key = FormationKey { app: id.parse().unwrap(), release: id.parse().unwrap() };
        let mut cache = Cache::default();
        let start = Mono::ZERO;
        assert!(!cache.is_deleted(&key, start));
        assert!(!cache.is_deleted(&key, start + Duration::from_secs(29)));
        assert!(cache.is_deleted(&key, start + CREATION_GRACE));
        let mut cache = Cache::default();
        cache.watched.insert(key.clone());
        assert!(cache.is_deleted(&key, start));
        assert!(cache.is_deleted(&key, start + Duration::from_secs(1)));
    }
}
