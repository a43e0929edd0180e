//! Everything that one iteration of a deployment decides by, read from the database each time.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{
    App, DEFAULT_TEAM, Deployment, ProcessCounts, ProcessTags, ProcessType, Release, Strategy,
};
use kit_artifact::STATIC_TYPES_META;
use kit_ids::{AppId, DeploymentId};
use kit_pg::GenericClient;
use rollout::{Counts, DesiredState, Owner};

use super::Worker;
use crate::error::{Result, optional};
use crate::store;
use crate::store::deployments::{Progress, Startup};

/// The state of a deployment.
#[derive(Debug)]
pub(super) struct DeploymentView {
    pub(super) id: DeploymentId,
    pub(super) app: AppId,
    pub(super) deployment: Deployment,
    /// The release that is replaced; none if no job ran, or if the current release is deployed again.
    pub(super) old: Option<Release>,
    pub(super) new: Release,
    /// No job ran before: when it fails, none runs afterwards.
    pub(super) from_nothing: bool,
    /// The current desired counts.
    pub(super) desired: DesiredState,
    pub(super) now: Counts,
    /// The tags that the new formation requests now.
    pub(super) tags_now: ProcessTags,
    /// Why it is rolled back, once that is recorded.
    pub(super) failure: Option<String>,
    /// Process types whose new jobs have shown that they stay up.
    pub(super) proven: BTreeSet<String>,
    /// Whether the app was deleted during the deployment.
    pub(super) app_deleted: bool,
    /// Whether the app's servers hold only the data of other apps, so that the deployment works while they are down.
    pub(super) is_app_database: bool,
    /// The app, if its jobs get the startup probe.
    pub(super) probed_app: Option<App>,
    /// The services whose old jobs responded to it; `None` until they have been probed.
    pub(super) responding: Option<Vec<String>>,
    /// Whether the app was asleep.
    pub(super) has_woken: bool,
    pub(super) owner: Owner,
    pub(super) startup: Option<Startup>,
    is_system_app: bool,
    is_in_default_network: bool,
    pub(super) meter: super::requests::RequestMeter,
}

impl DeploymentView {
    /// None when the deployment has finished or does not exist.
    pub(super) async fn load(db: &impl GenericClient, id: &DeploymentId) -> Result<Option<Self>> {
        let Some((deployment, progress)) = optional(store::deployments::find(db, id).await)? else {
            return Ok(None);
        };
        let (Some(app), Some(new), None) =
            (deployment.app.clone(), &deployment.new_release, &deployment.finished_at)
        else {
            return Ok(None);
        };
        let found = optional(store::apps::find(db, app.as_str()).await)?;
        let owner = found.as_ref().map_or(Owner::Client, |app| progress.owner_in(app));
        let Progress { from_nothing, proven, failure, has_woken, responding, startup, .. } =
            progress;
        let is_replaced = |old: &&_| !from_nothing && *old != new;
        let old = match deployment.old_release.as_ref().filter(is_replaced) {
            Some(old) => Some(store::releases::find_any(db, old.as_str()).await?),
            None => None,
        };
        let new = store::releases::find_any(db, new.as_str()).await?;
        let (old_counts, _) = formation_counts(db, &app, old.as_ref()).await?;
        let (new_counts, tags_now) = formation_counts(db, &app, Some(&new)).await?;
        Ok(Some(Self {
            id: id.clone(),
            desired: desired(&deployment.processes, old.as_ref(), &new),
            now: Counts { old: old_counts, new: new_counts },
            tags_now,
            app,
            old,
            new,
            from_nothing,
            failure,
            proven: proven.into_iter().collect(),
            deployment,
            probed_app: found.clone().filter(App::has_startup_probe),
            responding,
            has_woken,
            owner,
            startup,
            app_deleted: found.is_none(),
            is_system_app: found.as_ref().is_some_and(App::is_system),
            is_in_default_network: found
                .as_ref()
                .is_some_and(|app| app.network_team() == DEFAULT_TEAM),
            is_app_database: found.is_some_and(|app| app.database_process().is_some()),
            meter: super::requests::RequestMeter::default(),
        }))
    }

    /// Whether the release ran before the deployment: then a rollback keeps its formation.
    pub(super) fn ran_before(&self) -> bool {
        !self.from_nothing && self.deployment.old_release == self.deployment.new_release
    }

    /// The strategy, or why the deployment cannot proceed.
    pub(super) async fn strategy(
        &self,
        worker: &Worker,
    ) -> Result<Result<rollout::Strategy, String>> {
        if self.old.is_none() && self.deployment.restart.is_none() {
            return Ok(Ok(rollout::Strategy::AllAtOnce));
        }
        Ok(match self.deployment.strategy.unwrap_or(Strategy::AllAtOnce) {
            Strategy::AllAtOnce => Ok(rollout::Strategy::AllAtOnce),
            Strategy::OneByOne => Ok(rollout::Strategy::OneByOne),
            Strategy::OneDownOneUp => Ok(rollout::Strategy::OneDownOneUp),
            Strategy::InBatches => {
                let size = match self.deployment.deploy_batch_size {
                    Some(size) => size.unsigned_abs(),
                    None => u32::try_from(worker.0.hosts.count().await?).unwrap_or(1),
                };
                Ok(rollout::Strategy::InBatches { size })
            }
            Strategy::Sirenia => match &self.old {
                Some(old) => self.sirenia(old),
                None => Ok(rollout::Strategy::OneDownOneUp),
            },
            Strategy::DiscoverdMeta => self.discoverd_meta(),
        })
    }

    /// Only instances of a service could confirm a step.
    fn discoverd_meta(&self) -> Result<rollout::Strategy, String> {
        let confirms = |name: &&String| {
            self.new.processes.get(*name).is_some_and(|process| !process.service.is_empty())
        };
        match self.deployment.processes.keys().find(confirms) {
            None => Ok(rollout::Strategy::OneByOne),
            Some(name) => Err(format!(
                "strategy discoverd-meta is not supported for process types with a service, such as {name}"
            )),
        }
    }

    /// Whether a stopped job of this process type may finish long requests beside its replacement. The scheduler
    /// then gives it minutes, which no step waits for.
    pub(super) fn may_finish_requests(&self, release: &Release, name: &str) -> bool {
        let is_exclusive =
            matches!(self.deployment.strategy, Some(Strategy::OneDownOneUp | Strategy::Sirenia));
        let may_overlap = |process: &ProcessType| {
            process.service_names().next().is_some()
                && process.persistent_volumes().count() == 0
                && !process.host_network
                && !process.omni
        };
        !self.is_system_app && !is_exclusive && release.processes.get(name).is_some_and(may_overlap)
    }

    /// The desired tags of a release's process types.
    pub(super) fn tags_of(&self, release: &Release) -> Option<ProcessTags> {
        let kept = self.deployment.tags.iter();
        let kept = kept.filter(|(name, _)| release.processes.contains_key(*name));
        let kept: ProcessTags = kept.map(|(name, tags)| (name.clone(), tags.clone())).collect();
        (!kept.is_empty()).then_some(kept)
    }

    /// Whether new jobs run with other tags than desired.
    pub(super) fn has_other_tags(&self) -> bool {
        let wanted = self.tags_of(&self.new).unwrap_or_default();
        self.has_new_jobs()
            && wanted.iter().any(|(name, tags)| self.tags_now.get(name) != Some(tags))
    }

    pub(super) fn has_new_jobs(&self) -> bool {
        self.now.new.values().any(|count| *count > 0)
    }

    /// Process types with new jobs that have not shown yet that they stay up.
    pub(super) fn unproven_types(&self) -> BTreeSet<String> {
        let running = self.now.new.iter().filter(|(_, count)| **count > 0);
        let names = running.map(|(name, _)| name.clone());
        names.filter(|name| !self.proven.contains(name)).collect()
    }

    /// Whether the firewalls of all hosts let requests through to a new job as soon as it is up.
    pub(super) async fn is_reachable_at_once(&self, worker: &Worker) -> bool {
        self.is_in_default_network || worker.0.hosts.count().await.is_ok_and(|count| count == 1)
    }

    /// Process types that need no minimum uptime: those with an HTTP health check, and those that the platform's file
    /// server serves.
    ///
    /// System apps always need it, because a broken one can prevent its own rollback. So do other teams than the
    /// default one on several hosts, whose firewalls take some seconds to learn the addresses of new jobs.
    pub(super) async fn proven_when_up(
        &self,
        worker: &Worker,
        db: &impl GenericClient,
    ) -> Result<BTreeSet<String>> {
        if self.is_system_app || !self.is_reachable_at_once(worker).await {
            return Ok(BTreeSet::new());
        }
        let slug = match self.new.artifacts.last() {
            Some(id) => optional(store::artifacts::find(db, id).await)?,
            None => None,
        };
        let of_slug = slug.as_ref().and_then(|slug| slug.meta.get(STATIC_TYPES_META));
        let is_static = |name: &str, process: &ProcessType| {
            of_slug.is_some_and(|types| types.split(',').any(|listed| listed == name))
                && process.args == ["/runner/init", "start", name]
        };
        let proven = self.new.processes.iter().filter(|(name, process)| {
            let services = process.ports.iter().filter_map(|port| port.service.as_ref());
            // Hosts do not check a service without a name.
            let named = services.filter(|service| !service.name.is_empty());
            let mut checks = named.filter_map(|service| service.check.as_ref());
            checks.any(|check| {
                matches!(check.kind.as_str(), "http" | "https") || is_static(name, process)
            })
        });
        Ok(proven.map(|(name, _)| name.clone()).collect())
    }

    /// How long a step may take.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.deployment.deploy_timeout).unwrap_or(0))
    }
}

fn desired(wanted: &ProcessCounts, old: Option<&Release>, new: &Release) -> DesiredState {
    let of = |release: &Release| {
        let known = wanted.iter().filter(|(name, _)| release.processes.contains_key(*name));
        known.map(|(name, count)| (name.clone(), *count)).collect()
    };
    let keeps_data = |process: &ProcessType| {
        !process.omni && process.volumes.iter().any(|volume| !volume.delete_on_stop)
    };
    let with_data = old.into_iter().flat_map(|old| &old.processes).filter(|(name, process)| {
        keeps_data(process) && new.processes.get(*name).is_some_and(keeps_data)
    });
    let with_shared_data = with_data.clone().filter(|(name, process)| {
        process.shared_volumes().count() > 0 || new.shared_volumes().any(|(kind, _)| kind == *name)
    });
    DesiredState {
        with_shared_data: with_shared_data.map(|(name, _)| name.clone()).collect(),
        old: old.map(of).unwrap_or_default(),
        new: of(new),
        with_data: with_data.map(|(name, _)| name.clone()).collect(),
    }
}

/// The counts and tags of a release's formation; empty when there is none.
async fn formation_counts(
    db: &impl GenericClient,
    app: &AppId,
    release: Option<&Release>,
) -> Result<(ProcessCounts, ProcessTags)> {
    let Some(id) = release.and_then(|release| release.id.as_ref()) else {
        return Ok(Default::default());
    };
    let formation = store::formations::find(db, app, id.as_str()).await?.unwrap_or_default();
    Ok((formation.processes.unwrap_or_default(), formation.tags.unwrap_or_default()))
}
