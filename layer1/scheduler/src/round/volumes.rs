//! Records the volumes of jobs that the scheduler did not start: those of a bootstrap, and those that their host
//! restarted. Otherwise the next release would get an empty or an outdated volume, possibly on another host.

use controller_api::{JobUuid, Volume, VolumeState, VolumeType};
use host_api::{JobStatus, VolumeBinding};

use super::Scheduler;
use crate::cluster::Cluster;
use crate::records;
use crate::view::View;

impl<C: Cluster> Scheduler<C> {
    pub(super) async fn report_volumes(&self, view: &View) {
        for host in self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none()) {
            let running =
                host.report.jobs.iter().filter(|active| active.status == JobStatus::Running);
            for job in running.map(|active| &active.job).filter(|job| job.resurrect) {
                for binding in &job.config.volumes {
                    let Some(volume) = changed_record(view, job, binding) else { continue };
                    if let Err(error) = self.cluster.record_volume(&volume).await {
                        tracing::warn!(volume = binding.volume, %error, "cannot record a volume yet");
                    }
                }
            }
        }
    }
}

fn changed_record(view: &View, job: &host_api::Job, binding: &VolumeBinding) -> Option<Volume> {
    let key = records::key_of(view.recorded.get(&job.id)?)?;
    let process = records::process_type(job);
    // What runs on every host gets new volumes with each release.
    if binding.delete_on_stop
        || binding.shared
        || view.desired.get(&key)?.processes.get(&process)?.omni
    {
        return None;
    }
    let (id, user) = (Some(binding.volume.parse().ok()?), JobUuid::try_from(&job.id).ok());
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
