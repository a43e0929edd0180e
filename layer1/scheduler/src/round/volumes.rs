//! Records the volumes of jobs that the scheduler did not start: those of a bootstrap, and those that their host
//! restarted. Otherwise the next release would get an empty or an outdated volume, possibly on another host.

use controller_api::{JobUuid, Volume, VolumeState, VolumeType};
use host_api::{ActiveJob, JobStatus, META_PREDECESSOR, VolumeBinding};

use super::Scheduler;
use crate::cluster::Cluster;
use crate::view::View;
use crate::{lineage, records};

impl<C: Cluster> Scheduler<C> {
    pub(super) async fn report_volumes(&self, view: &View) {
        for host in self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none()) {
            for active in host.report.jobs.iter().filter(|active| is_started_by_host(active)) {
                for binding in &active.job.config.volumes {
                    let Some(volume) = changed_record(view, active, binding) else { continue };
                    if let Err(error) = self.cluster.record_volume(&volume).await {
                        tracing::warn!(volume = binding.volume, %error, "cannot record a volume yet");
                    }
                }
            }
        }
    }
}

fn is_started_by_host(active: &ActiveJob) -> bool {
    let is_successor = active.job.meta(META_PREDECESSOR).is_some();
    active.awaits_restart()
        || (active.status == JobStatus::Running && (active.job.resurrect || is_successor))
}

fn changed_record(view: &View, active: &ActiveJob, binding: &VolumeBinding) -> Option<Volume> {
    let job = &active.job;
    let job_id = lineage::current_id(active);
    let key = records::key_of(view.recorded.get(job_id)?)?;
    let process = records::process_type(job);
    // What runs on every host gets new volumes with each release.
    if binding.delete_on_stop
        || binding.shared
        || view.desired.get(&key)?.processes.get(&process)?.omni
    {
        return None;
    }
    let id = Some(binding.volume.parse().ok()?);
    let user = JobUuid::try_from(job_id).ok();
    let known = view.volumes.iter().find(|volume| volume.id == id);
    if known.is_some_and(|known| known.job == user || known.decommissioned_at.is_some()) {
        return None;
    }
    Some(Volume {
        id,
        path: binding.target.clone(),
        host_id: job.id.host_part().parse().ok(),
        kind: Some(VolumeType::Data),
        state: Some(VolumeState::Created),
        app: Some(key.app),
        release: Some(key.release),
        job: user,
        job_type: process.to_string(),
        ..known.cloned().unwrap_or_default()
    })
}
