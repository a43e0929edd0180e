//! Carries an operator's limits, counts and tags of system apps over to the restored platform, as far as the new hosts
//! allow, and describes what is not carried over.

use std::collections::BTreeMap;

use controller_api::{
    CONTINUOUS_BACKUP_APP, Client, META_DATABASE_OF, META_PROVIDER, ProcessCounts, ProcessTags,
    ProcessType, ScaleRequest, reserved, with_defaults,
};
use host_api::HostStatus;
use kit_diagnostics::with_causes;
use kit_ids::HostId;

use super::super::controller::baseline::Baseline;
use super::{ActionError, Context, call};
use crate::backup::{OldApp, OldPlatform, RestoreProblems};
use crate::reservations::merge;
use crate::steps::{Action, Count, ProcessSpec};

/// The servers of an engine on at least as many hosts.
const SERVERS: u32 = 3;
/// The tags of the system apps in the controller's database, as JSON.
pub(super) const TAGS: &str = "SELECT coalesce(json_object_agg(name, formations.tags), '{}') FROM apps \
     JOIN formations ON app_id = apps.id AND formations.release_id = apps.release_id \
     WHERE apps.deleted_at IS NULL AND meta ->> 'flynn-system-app' = 'true' \
     AND jsonb_typeof(formations.tags) = 'object'";

type Tags = BTreeMap<String, String>;

/// One app's settings in the backup, and the hosts that they must fit.
pub(in crate::actions) struct Settings<'a> {
    old: &'a OldApp,
    /// What the backup's version planned for its process types.
    baseline: BTreeMap<String, ProcessType>,
    hosts: Vec<HostStatus>,
    was_singleton: bool,
    is_singleton: bool,
    pub(in crate::actions) warnings: Vec<String>,
}

/// How one process type runs on the new hosts.
pub(in crate::actions) struct Fitted {
    pub(in crate::actions) count: Count,
    pub(in crate::actions) tags: Tags,
    /// The hosts that have these tags.
    pub(in crate::actions) hosts: Vec<HostId>,
}

impl<'a> Settings<'a> {
    pub(in crate::actions) async fn load(
        old: &'a OldApp,
        context: &Context<'_>,
    ) -> Result<Self, ActionError> {
        let mut hosts = Vec::new();
        for host in context.hosts {
            let status = host.client.status().await;
            hosts.push(status.map_err(call(format!("querying host {}", host.id)))?);
        }
        let database = OldPlatform::app(context.record, "postgres")?;
        Ok(Self {
            old,
            baseline: Baseline::read(&old.release)?.map(|it| it.processes).unwrap_or_default(),
            hosts,
            was_singleton: database.is_some_and(|app| app.counts.get("postgres") == Some(&1)),
            is_singleton: context.options.is_singleton(),
            warnings: Vec::new(),
        })
    }

    /// Applies the operator's changes to `process`, which is as this version plans it.
    pub(in crate::actions) fn fit(
        &mut self,
        spec: &ProcessSpec,
        process: &mut ProcessType,
    ) -> Fitted {
        let (app, name) = (&self.old.app.name, spec.name);
        let mut count = self.count(spec);
        let is_engine_server = self.old.app.database_process() == Some(name);
        let jobs = match count {
            Count::Jobs { .. } if is_engine_server && self.host_count() >= SERVERS => SERVERS,
            Count::Jobs { .. } | Count::EveryHost => count.per_formation(self.is_singleton).max(1),
        };
        let all_tags = self.old.tags.as_ref().and_then(|tags| tags.get(name));
        let mut tags = all_tags.cloned().unwrap_or_default();
        let needed = if is_server(spec) || is_engine_server { jobs } else { 1 };
        if !tags.is_empty() && count_of(self.with_tags(&tags)) < needed {
            self.warnings.push(lost_tags(app, name, &tags, "too few of the new hosts have them"));
            tags.clear();
        }
        let changed = self.with_changes(name, process);
        if self.has_memory(&changed, &tags, jobs) {
            process.resources = changed.resources;
        } else if changed.resources != process.resources || count != spec.count {
            count = spec.count;
            self.warnings.push(format!(
                "the {name} jobs of {app} have their default count and limits, because the new hosts lack the memory \
                 for the former ones: see `flynn -a {app} limit` and `flynn -a {app} scale`"
            ));
        }
        process.env = changed.env;
        let mounts = self.old.release.processes.get(name).map(|old| &old.mounts);
        if mounts.is_some_and(|old| !old.is_empty() && *old != process.mounts)
            && app != CONTINUOUS_BACKUP_APP
        {
            self.warnings.push(format!(
                "the mounts of the {name} jobs of {app} were not restored: they were directories of the old hosts"
            ));
        }
        Fitted { count, hosts: self.with_tags(&tags).map(|host| host.id.clone()).collect(), tags }
    }

    /// A count that was the default for the old hosts becomes the default for the new ones.
    fn count(&mut self, spec: &ProcessSpec) -> Count {
        let default = spec.count.per_formation(self.is_singleton);
        let Some(&old) = self.old.counts.get(spec.name) else { return spec.count };
        // Engines start at first use. Other required jobs are at zero only during a deployment.
        if spec.count == Count::EveryHost
            || default == 0
            || old == spec.count.per_formation(self.was_singleton)
            || (old == 0 && !self.old.app.is_confined())
        {
            return spec.count;
        }
        if is_server(spec) && !(default..=self.host_count().max(default)).contains(&old) {
            self.warnings.push(lost_count(&self.old.app.name, spec.name, old, default));
            return spec.count;
        }
        Count::Jobs { singleton: old, cluster: old }
    }

    /// The process type with the limits and variables that differed from the plan of the backup's version.
    fn with_changes(&self, name: &str, process: &ProcessType) -> ProcessType {
        let mut changed = process.clone();
        let Some(old) = self.old.release.processes.get(name) else { return changed };
        let planned = self.baseline.get(name).cloned().unwrap_or_default();
        changed.resources = merge(&planned.resources, &old.resources, &process.resources);
        let env = old.env.iter().filter(|(key, old)| planned.env.get(*key) != Some(old));
        changed.env.extend(env.map(|(key, old)| (key.clone(), old.clone())));
        changed
    }

    fn has_memory(&self, process: &ProcessType, tags: &Tags, jobs: u32) -> bool {
        let (memory, _) = reserved(&with_defaults(process.resources.clone()));
        let places = self.with_tags(tags).map(|host| {
            let Some(resources) = &host.resources else { return u64::from(jobs) };
            resources.memory.total.saturating_sub(resources.memory.reserved) / memory.max(1)
        });
        // Jobs are spread evenly.
        let hosts = count_of(self.with_tags(tags)).max(1);
        places.min().is_some_and(|places| places >= jobs.div_ceil(hosts).into())
    }

    fn with_tags(&self, tags: &Tags) -> impl Iterator<Item = &HostStatus> {
        self.hosts
            .iter()
            .filter(|host| tags.iter().all(|(key, tag)| host.tags.get(key) == Some(tag)))
    }

    fn host_count(&self) -> u32 {
        count_of(self.hosts.iter())
    }
}

fn count_of<T>(items: impl Iterator<Item = T>) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

/// Whether each job needs a host of its own.
fn is_server(spec: &ProcessSpec) -> bool {
    spec.count != Count::EveryHost && spec.process.volumes.iter().any(|it| !it.delete_on_stop)
}

fn lost_count(app: &str, process: &str, old: u32, new: u32) -> String {
    format!(
        "{app} has {new} {process} job(s) instead of {old}, to match the number of hosts. To change that, run \
         `flynn -a {app} scale {process}=COUNT`"
    )
}

fn lost_tags(app: &str, process: &str, tags: &Tags, reason: &str) -> String {
    let tags: Vec<_> = tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!(
        "the tags of the {process} jobs of {app} were not restored, because {reason}. To set them, run \
         `flynn-host tags set` and `flynn -a {app} scale {process}=COUNT,{}`",
        tags.join(",")
    )
}

/// What a restore leaves out whatever the new hosts are. `tags` is the result of [`TAGS`].
pub(super) fn omissions(
    apps: &BTreeMap<String, OldApp>,
    tags: &BTreeMap<String, ProcessTags>,
    has_bucket: bool,
) -> Vec<String> {
    let steps = crate::steps::all();
    let is_planned = |name: &str| {
        steps.iter().any(|step| {
            matches!(&step.action, Action::RunApp(spec) | Action::DeployApp(spec) if spec.name == name)
        })
    };
    let mut warnings = Vec::new();
    for (name, old) in apps.iter().filter(|(_, old)| old.counts.values().any(|count| *count > 0)) {
        let is_resource = old.app.meta.contains_key(META_DATABASE_OF);
        if name == CONTINUOUS_BACKUP_APP {
            let text = "the continuous database backup is off: to resume it, run `flynn pg backups enable`";
            warnings.push(text.to_owned());
        } else if !is_planned(name) && !is_resource {
            warnings.push(format!(
                "the system app {name} was not started, because it is not part of the platform: deploy one of the \
                 releases in `flynn -a {name} release`, and scale it"
            ));
        }
        let reason = match old.tags {
            _ if is_resource => "its provider creates the servers",
            None => "the backup is from an earlier version",
            Some(_) => continue,
        };
        let lost = tags.get(name).into_iter().flatten().filter(|(_, tags)| !tags.is_empty());
        warnings.extend(lost.map(|(process, tags)| lost_tags(name, process, tags, reason)));
    }
    if has_bucket {
        let text = "the files that were in a bucket are in PostgreSQL now: to use a bucket again, run `flynn cluster blobs move`";
        warnings.push(text.to_owned());
    }
    warnings
}

/// Adds the jobs that an operator had added to the engines that are running again. Their data is complete without
/// them, so a failure is only a warning.
pub(super) async fn scale_engines(
    controller: &Client,
    context: &mut Context<'_>,
) -> Result<(), ActionError> {
    let hosts = count_of(context.hosts.iter());
    for (name, old) in OldPlatform::apps(context.record)? {
        if ![META_PROVIDER, META_DATABASE_OF].iter().any(|key| old.app.meta.contains_key(*key)) {
            continue;
        }
        let mut warnings = Vec::new();
        let scale = async {
            let Some(release) = controller.app(&name).await?.release else { return Ok(()) };
            let current =
                controller.formation(&name, &release).await?.processes.unwrap_or_default();
            let more = engine_counts(&old, &current, hosts, &mut warnings);
            if !more.is_empty() {
                let request = ScaleRequest::pending(Some(more), None);
                controller.put_scale(&name, &release, &request).await?;
            }
            Ok::<_, kit_http::ClientError>(())
        };
        if let Some(error) = scale.await.err().filter(|error| !error.is_not_found()) {
            warnings
                .push(format!("the counts of {name} were not restored: {}", with_causes(&error)));
        }
        RestoreProblems::note(context.record, &format!("{name} counts"), warnings)?;
    }
    Ok(())
}

/// The old counts that are above the current ones. Three servers were the default, not a choice.
fn engine_counts(
    old: &OldApp,
    current: &ProcessCounts,
    hosts: u32,
    warnings: &mut Vec<String>,
) -> ProcessCounts {
    let mut more = old.counts.clone();
    more.retain(|process, count| {
        let now = current.get(process).copied().unwrap_or(0);
        let is_more = now > 0 && *count > now;
        let lacks_hosts = old.app.database_process() == Some(process) && *count > hosts;
        if is_more && lacks_hosts && *count != SERVERS {
            warnings.push(lost_count(&old.app.name, process, *count, now));
        }
        is_more && !lacks_hosts
    });
    more
}

#[cfg(test)]
mod tests;
