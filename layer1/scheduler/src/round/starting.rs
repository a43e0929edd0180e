//! Starting jobs in a round: recorded jobs whose hosts may not have got the order, and new ones with their
//! volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{
    ExpandedFormation, Job, JobBuilder, JobState, JobUuid, META_NAME, VolumeClaim, VolumeType,
};
use futures_util::StreamExt as _;
use host_api::VolumeInfo;
use kit_clock::Mono;
use kit_ids::{HostId, JobId, VolumeId};
use parking_lot::Mutex;
use placement::{Plan, ProcessName, Refusal, Retry, Start, VolumeUse};
use tokio::time::Instant;

use super::Scheduler;
use crate::cluster::{Cluster, HostInfo, NotAdded, Unavailable, VolumeCreation};
use crate::records;
use crate::view::View;

/// How many jobs are started at a time.
pub(super) const CONCURRENT_STARTS: usize = 16;
/// A host that takes longer to answer an order gets no further one in this round.
const PROMPT_ANSWER: Duration = Duration::from_secs(1);

/// Hosts that did not answer an order in this round. They get no further orders, so that other jobs do not
/// wait.
#[derive(Debug, Default)]
pub(super) struct UnresponsiveHosts(Mutex<BTreeSet<HostId>>);

impl UnresponsiveHosts {
    fn has(&self, host: &HostId) -> bool {
        self.0.lock().contains(host)
    }

    fn note(&self, host: &HostId) {
        self.0.lock().insert(host.clone());
    }
}

impl<C: Cluster> Scheduler<C> {
    /// Sends orders concurrently and for a limited time, because unresponsive hosts become lost only in
    /// further rounds. The next round sends the rest.
    pub(super) async fn send_orders(&mut self, view: &mut View, plan: &Plan, now: Mono) {
        let unresponsive = UnresponsiveHosts::default();
        let until = Instant::now() + self.policy.lost_after / 4;
        self.resend_pending(view, plan, now, (&unresponsive, until)).await;
        self.start_all(view, plan, now, (&unresponsive, until)).await;
    }

    /// Sends recorded jobs again whose hosts do not list them. They keep their ids, so a host recognizes a
    /// job that it has already.
    async fn resend_pending(
        &mut self,
        view: &View,
        plan: &Plan,
        now: Mono,
        (unresponsive, until): (&UnresponsiveHosts, Instant),
    ) {
        let mut skipped = self.cache.listed_jobs();
        skipped.extend(plan.stops().map(|stop| &stop.job).chain(&plan.lost));
        let intents: Vec<(JobId, Job)> = view
            .recorded
            .iter()
            .filter(|(id, job)| job.state == Some(JobState::Pending) && !skipped.contains(id))
            .map(|(id, job)| (id.clone(), job.clone()))
            .collect();
        let scheduler = &*self;
        let sent: Vec<Started> = futures_util::stream::iter(intents)
            .map(|(id, job)| async move {
                let answer = scheduler.resend(view, &id, &job, unresponsive).await?;
                Some((job, answer))
            })
            .buffer_unordered(CONCURRENT_STARTS)
            .take_until(tokio::time::sleep_until(until))
            .filter_map(std::future::ready)
            .collect()
            .await;
        for (job, answer) in sent {
            self.note_answer(&job, answer, now).await;
        }
    }

    /// Sends a job again. It is recorded again first, which fails if another scheduler has taken over. `None`
    /// if the host does not answer or the job cannot be built.
    async fn resend(
        &self,
        view: &View,
        id: &JobId,
        job: &Job,
        unresponsive: &UnresponsiveHosts,
    ) -> Option<Result<(), NotAdded>> {
        let host = self.cache.hosts.get(&records::host_of(job)?)?;
        if host.unresponsive_since.is_some() || unresponsive.has(&host.info.id) {
            return None;
        }
        let built = build(view, id, job)?;
        if let Err(error) = self.cluster.record(job).await {
            tracing::warn!(job = %id, %error, "cannot resend the job: the controller is unavailable");
            return None;
        }
        Some(self.order(&host.info, &built, unresponsive).await)
    }

    /// Sends a host the order to start a job, unless the host did not answer another order.
    pub(super) async fn order(
        &self,
        host: &HostInfo,
        job: &host_api::Job,
        unresponsive: &UnresponsiveHosts,
    ) -> Result<(), NotAdded> {
        if unresponsive.has(&host.id) {
            return Err(NotAdded::Unavailable(Unavailable(
                "its host is not responding to requests".to_owned(),
            )));
        }
        let sent_at = Instant::now();
        let answer = self.cluster.add(host, job).await;
        if matches!(answer, Err(NotAdded::Unavailable(_))) && sent_at.elapsed() > PROMPT_ANSWER {
            unresponsive.note(&host.id);
        }
        answer
    }

    async fn start_all(
        &mut self,
        view: &mut View,
        plan: &Plan,
        now: Mono,
        (unresponsive, until): (&UnresponsiveHosts, Instant),
    ) {
        let fresh = || self.cluster.fresh_name().to_string().parse().ok();
        let named = plan.starts().filter_map(|start| {
            let waiting = view.take_waiting(&start.formation, &start.process);
            let name = waiting
                .is_none()
                .then(|| view.take_released_name(&start.formation, &start.process));
            Some((start.clone(), waiting.or_else(fresh)?, name.unwrap_or_default()))
        });
        let named: Vec<(Start, JobUuid, String)> = named.collect();
        let (scheduler, current) = (&*self, &*view);
        let started: Vec<(Start, Option<Started>)> = futures_util::stream::iter(named)
            .map(|(start, uuid, name)| async move {
                let started = scheduler.start(current, &start, uuid, name, unresponsive).await;
                (start, started)
            })
            .buffer_unordered(CONCURRENT_STARTS)
            .take_until(tokio::time::sleep_until(until))
            .collect()
            .await;
        for (start, started) in started {
            let Some((job, answer)) = started else { continue };
            let is_replaced = |retry: &Retry| {
                retry.formation == start.formation
                    && retry.process == start.process
                    && retry.restarts == start.restarts
            };
            if let Some(at) = self.cache.retries.iter().position(is_replaced) {
                self.cache.retries.remove(at);
            }
            if !matches!(answer, Err(NotAdded::Refused(_))) {
                view.recorded.extend(records::id_of(&job).map(|id| (id, job.clone())));
            }
            self.note_answer(&job, answer, now).await;
        }
    }

    /// Records the job, then sends the order to its host. `None` if it could not be recorded.
    async fn start(
        &self,
        view: &View,
        start: &Start,
        uuid: JobUuid,
        name: String,
        unresponsive: &UnresponsiveHosts,
    ) -> Option<Started> {
        let formation = view.formations.get(&start.formation)?;
        let host = self.host(&start.host).filter(|host| !unresponsive.has(&host.id))?;
        let id = uuid.on(&start.host).ok()?;
        let (key, process) = (&start.formation, &start.process);
        let mut job = records::intended(formation, key, process, (&uuid, &start.host));
        job.name = name;
        job.restarts = records::restart_count(start.restarts);
        match self.prepare_volumes(view, start, host, &uuid, unresponsive).await {
            Ok(volumes) => job.volumes = volumes?,
            Err(NotAdded::Unavailable(error)) => {
                tracing::warn!(job = %id, %error, "cannot create a volume, retrying");
                return None;
            }
            Err(refused) => return Some((job, Err(refused))),
        }
        let recorded = self.cluster.record(&job).await;
        job.name = recorded
            .inspect_err(|error| {
                tracing::warn!(job = %id, %error, "cannot start the job: the controller is unavailable");
            })
            .ok()?;
        tracing::info!(job = %id, process = %start.process, reason = %start.reason, "starting job");
        let Some(built) = build(view, &id, &job) else {
            return Some((job, Err(NotAdded::Refused("its release cannot be run".to_owned()))));
        };
        let answer = self.order(host, &built, unresponsive).await;
        Some((job, answer))
    }

    /// The job's volumes in the order of its release. `None` if its shared volumes are on another host, or if the
    /// plan is outdated: the next round plans the job again.
    async fn prepare_volumes(
        &self,
        view: &View,
        start: &Start,
        host: &HostInfo,
        job: &JobUuid,
        unresponsive: &UnresponsiveHosts,
    ) -> Result<Option<Vec<VolumeId>>, NotAdded> {
        let (key, process) = (&start.formation, &start.process);
        let Some(formation) = view.formations.get(key) else { return Ok(None) };
        let requests = records::process_of(formation, process).map_or(&[][..], |it| &it.volumes);
        let mut shared = BTreeMap::new();
        // The plan has the volumes that are not shared.
        if requests.len() > start.volumes.len() {
            let (release, process_type) = (key.release.clone(), process.to_string());
            let claim = VolumeClaim { release, process_type, host: host.id.clone() };
            let claimed = self.cluster.claim_volumes(&key.app, &claim).await?;
            if claimed.host != host.id
                || requests.len() != start.volumes.len() + claimed.volumes.len()
            {
                return Ok(None);
            }
            shared = claimed.volumes;
        }
        let (mut own, mut volumes) = (start.volumes.iter(), Vec::new());
        for request in requests {
            if let Some(volume) = shared.remove(&request.path) {
                volumes.push(volume);
                continue;
            }
            let Some(wanted) = own.next().filter(|it| it.path == request.path) else {
                return Ok(None);
            };
            let sized = (wanted, volume_size(view, formation, process, &wanted.path));
            volumes.push(self.prepare_volume(start, host, job, sized, unresponsive).await?);
        }
        Ok(Some(volumes))
    }

    /// Creates and records a new volume, or records one with data as the job's. If the host has lost the
    /// volume with its disk, an empty one is created under the same id, because the job could never start
    /// without it.
    async fn prepare_volume(
        &self,
        start: &Start,
        host: &HostInfo,
        job: &JobUuid,
        (wanted, size): (&VolumeUse, i64),
        unresponsive: &UnresponsiveHosts,
    ) -> Result<VolumeId, NotAdded> {
        let id = match &wanted.existing {
            Some(id) => id.to_string(),
            None => self.cluster.fresh_name().to_string(),
        };
        let meta = [
            ("flynn-controller.app", start.formation.app.to_string()),
            ("flynn-controller.release", start.formation.release.to_string()),
            ("flynn-controller.type", start.process.to_string()),
            ("flynn-controller.path", wanted.path.clone()),
            ("flynn-controller.delete_on_stop", wanted.delete_on_stop.to_string()),
        ];
        let meta = meta.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let info = VolumeInfo {
            id,
            kind: "data".to_owned(),
            meta,
            size: size.try_into().unwrap_or_default(),
            ..VolumeInfo::default()
        };
        let sent_at = Instant::now();
        let created = self.cluster.make_volume(host, &info).await;
        if matches!(created, Err(NotAdded::Unavailable(_))) && sent_at.elapsed() > PROMPT_ANSWER {
            unresponsive.note(&host.id);
        }
        let created = created?;
        let id: VolumeId = info
            .id
            .parse()
            .map_err(|error: kit_ids::ParseIdError| NotAdded::Refused(error.to_string()))?;
        if created == VolumeCreation::Created && wanted.existing.is_some() {
            tracing::warn!(
                volume = %id, host = %host.id, process = %start.process,
                "host has lost a volume with data: the job gets an empty one"
            );
        }
        let record = controller_api::Volume {
            path: wanted.path.clone(),
            delete_on_stop: wanted.delete_on_stop,
            size,
            id: Some(id.clone()),
            host_id: Some(host.id.clone()),
            kind: Some(VolumeType::Data),
            state: Some(controller_api::VolumeState::Created),
            app: Some(start.formation.app.clone()),
            release: Some(start.formation.release.clone()),
            job: Some(job.clone()),
            job_type: start.process.to_string(),
            ..controller_api::Volume::default()
        };
        self.cluster.record_volume(&record).await.map_err(NotAdded::Unavailable)?;
        Ok(id)
    }

    /// Handles a host's answer. A host that refused is not asked again for a while, and the job waits for
    /// another host.
    async fn note_answer(&mut self, job: &Job, answer: Result<(), NotAdded>, now: Mono) {
        let (Some(id), Some(host), Some(formation)) =
            (records::id_of(job), records::host_of(job), records::key_of(job))
        else {
            return;
        };
        let process = job.process_type.as_str().into();
        match answer {
            Ok(()) => self.cache.clear_refusals(&host, &formation, &process),
            Err(NotAdded::Unavailable(error)) => {
                tracing::warn!(job = %id, %error, "job may not have arrived, sending it again")
            }
            Err(NotAdded::Exited) => {
                let record = Job { state: Some(JobState::Down), ..job.clone() };
                if let Err(error) = self.cluster.record(&record).await {
                    tracing::warn!(job = %id, %error, "cannot record the job's exit, retrying");
                }
            }
            Err(NotAdded::Refused(why)) => {
                tracing::info!(job = %id, why, "host refused the job");
                let reason = Some(format!("{host} refused: {why}"));
                let record = Job { host_error: reason, ..records::without_host(job) };
                if let Err(error) = self.cluster.record(&record).await {
                    tracing::warn!(job = %id, %error, "cannot record the refusal, retrying");
                }
                let refusal = Refusal { host, formation, process, why, since: now, until: now };
                self.cache.add_refusal(refusal, now);
            }
        }
    }
}

type Started = (Job, Result<(), NotAdded>);

/// The size of a new volume: the release's, or more if the type's volumes were resized. 0 if the release states none.
fn volume_size(
    view: &View,
    formation: &ExpandedFormation,
    process: &ProcessName,
    path: &str,
) -> i64 {
    let volumes = records::process_of(formation, process).map(|process| &process.volumes);
    let need = volumes.into_iter().flatten().find(|need| need.path == path);
    let Some(need) = need.filter(|need| need.size > 0) else { return 0 };
    let app = formation.app.as_ref().and_then(|app| app.id.as_ref());
    let siblings = view.volumes.iter().filter(|volume| {
        (volume.app.as_ref(), volume.path.as_str()) == (app, path)
            && volume.job_type == process.to_string()
            && !volume.delete_on_stop
            && volume.kept_until.is_none()
            && volume.state != Some(controller_api::VolumeState::Destroyed)
    });
    siblings.map(|volume| volume.size).fold(need.size, i64::max)
}

/// The host's description of a job; `None` if its release was deleted or cannot be run.
pub(super) fn build(view: &View, id: &JobId, job: &Job) -> Option<host_api::Job> {
    let formation = view.formations.get(&records::key_of(job)?)?;
    let (app, release) = (formation.app.as_ref()?, formation.release.as_ref()?);
    let needs = &release.processes.get(&job.process_type)?.volumes;
    let bindings = job.volumes.iter().zip(needs).map(|(volume, need)| {
        let is_named = |known: &controller_api::Volume| {
            known.id.as_ref() == Some(volume) && !known.name.is_empty()
        };
        need.binding(volume, need.is_shared() || view.volumes.iter().any(is_named))
    });
    let built = JobBuilder::new(app, release, &formation.artifacts).and_then(|builder| {
        builder.formation_job(id.clone(), &job.process_type, bindings.collect())
    });
    let mut built =
        built.map_err(|error| tracing::warn!(job = %id, %error, "release cannot be run")).ok()?;
    if built.config.env.values().any(|value| controller_api::write_only::has_placeholder(value)) {
        tracing::warn!(job = %id, "release cannot be run: the controller sent no value for a write-only variable");
        return None;
    }
    let restarts = job.restarts.unwrap_or(0).unsigned_abs();
    built.restart = super::policies::restart_policy(formation, &job.process_type, restarts);
    if !job.name.is_empty() {
        built.metadata.insert(META_NAME.to_owned(), job.name.clone());
        built.config.env.insert("FLYNN_JOB_NAME".to_owned(), job.name.clone());
    }
    Some(built)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_job_starts_with_the_placeholder_of_a_write_only_value() {
        let id = "0c000000-0000-4000-8000-000000000001";
        let kind = "application/vnd.flynn.image.squashfs.v1";
        let layer = json!({"id": "aa", "type": kind, "length": 1, "hashes": {"sha512_256": "aa"}});
        let image = json!({
            "type": "flynn",
            "manifest": {
                "_type": "application/vnd.flynn.image.manifest.v1+json",
                "rootfs": [{"platform": {"architecture": "amd64", "os": "linux"}, "layers": [layer]}],
            },
            "layer_url_template": "http://h/{id}",
        });
        let job = json!({"app": id, "release": id, "type": "web"});
        let job: Job = serde_json::from_value(job).unwrap();
        let starts = |value: &str| {
            let release = json!({"id": id, "processes": {"web": {"env": {"KEY": value}}}});
            let formation = json!({"app": {"id": id}, "release": release, "artifacts": [image]});
            let mut view = View::default();
            view.formations
                .insert(records::key_of(&job).unwrap(), serde_json::from_value(formation).unwrap());
            build(&view, &format!("host0-{id}").parse().unwrap(), &job).is_some()
        };
        assert!(starts("value"));
        assert!(!starts(&controller_api::write_only::placeholder(id)));
    }
}
