//! Shared volumes, which jobs request by name ([ADR 45](../../../../docs/adr/0045-shared-volumes.md)).

use std::collections::BTreeMap;

use host_api::VolumeBinding;
use kit_ids::{AppId, HostId, ReleaseId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::absent;
use crate::{ProcessType, Release, Volume, VolumeError, VolumeReq, VolumeState};

/// The most shared volumes that an app owns, and that a release mounts.
pub const MAX_SHARED_VOLUMES: usize = 64;
const MAX_NAME: usize = 128;

/// A shared volume that a process type is to mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SharedVolume {
    #[schemars(extend("x-required" = true))]
    pub name: String,
    /// The app in the same group that owns it, if it is not this one.
    #[serde(skip_serializing_if = "absent")]
    pub app: String,
    /// The size in bytes if the volume is new. With 0, the host's disk is the limit.
    #[serde(skip_serializing_if = "absent")]
    pub size: i64,
    /// Jobs of the process type cannot write to it.
    #[serde(skip_serializing_if = "absent")]
    pub read_only: bool,
}

/// A request for the shared volumes of a job that is about to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VolumeClaim {
    pub release: ReleaseId,
    #[serde(rename = "type")]
    pub process_type: String,
    /// The host for new volumes, unless other volumes determine it.
    pub host: HostId,
}

/// The shared volumes of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimedVolumes {
    /// The host that has them, and on which the job must run.
    pub host: HostId,
    /// The volumes by their paths in the job.
    pub volumes: BTreeMap<String, VolumeId>,
}

/// Validates the name of a shared volume.
///
/// # Errors
/// If Docker would not accept it either, or it is too long.
pub fn check_volume_name(name: &str) -> Result<(), VolumeError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
    let has_start = name.starts_with(|it: char| it.is_ascii_alphanumeric());
    if has_start && name.len() <= MAX_NAME && name.chars().all(is_allowed) {
        return Ok(());
    }
    let message = format!(
        "invalid volume name {name:?}: expected up to {MAX_NAME} letters, digits, dots, dashes and underscores, \
         starting with a letter or digit"
    );
    Err(VolumeError { message, hint: None })
}

impl VolumeReq {
    pub fn is_shared(&self) -> bool {
        !self.name.is_empty()
    }

    /// The ID of the app that owns the volume, for a request in a stored release of `app`.
    pub fn owner<'a>(&'a self, app: &'a AppId) -> &'a str {
        if self.app.is_empty() { app.as_str() } else { &self.app }
    }

    /// The shared volume that a process type of `app` gets for this request, if it exists. A request without a name gets
    /// the volume that was the type's own before it was shared, so that a rollback keeps the data.
    pub fn find_shared<'a>(
        &self,
        app: &AppId,
        process_type: &str,
        volumes: impl IntoIterator<Item = &'a Volume>,
    ) -> Option<&'a Volume> {
        volumes.into_iter().find(|volume| {
            let is_meant = if self.is_shared() {
                volume.name == self.name
            } else {
                !self.delete_on_stop && volume.job_type == process_type && volume.path == self.path
            };
            is_meant
                && volume.is_shared()
                && volume.app.as_ref().is_some_and(|owner| owner.as_str() == self.owner(app))
        })
    }

    /// How a host mounts `volume` for this request.
    pub fn binding(&self, volume: &VolumeId, shared: bool) -> VolumeBinding {
        VolumeBinding {
            target: self.path.clone(),
            volume: volume.to_string(),
            writeable: !self.read_only,
            delete_on_stop: self.delete_on_stop,
            shared,
        }
    }
}

impl Volume {
    /// Whether jobs that request its name get it: it has one, and is neither removed nor destroyed.
    pub fn is_shared(&self) -> bool {
        !self.name.is_empty()
            && self.decommissioned_at.is_none()
            && self.state != Some(VolumeState::Destroyed)
    }
}

impl ProcessType {
    pub fn shared_volumes(&self) -> impl Iterator<Item = &VolumeReq> {
        self.volumes.iter().filter(|volume| volume.is_shared())
    }

    /// The paths of the persistent volumes of which each job has its own.
    pub fn per_job_volumes(&self) -> impl Iterator<Item = &str> {
        let own = self.volumes.iter().filter(|it| !it.delete_on_stop && !it.is_shared());
        own.map(|volume| volume.path.as_str())
    }
}

impl Release {
    /// Its requests for shared volumes, each with its process type.
    pub fn shared_volumes(&self) -> impl Iterator<Item = (&str, &VolumeReq)> {
        self.processes.iter().flat_map(|(name, process)| {
            process.shared_volumes().map(move |volume| (name.as_str(), volume))
        })
    }

    /// Turns requests for other apps' volumes into requests for volumes of this app, for a copy of the app that is not
    /// in their group. Returns their paths as `TYPE:PATH`.
    pub fn detach_foreign_volumes(&mut self) -> Vec<String> {
        let mut detached = Vec::new();
        for (name, process) in &mut self.processes {
            for volume in process.volumes.iter_mut().filter(|volume| !volume.app.is_empty()) {
                // The owner's ID keeps it apart from an own volume with the same name.
                let owner = std::mem::take(&mut volume.app);
                volume.name = owner
                    .chars()
                    .take(8)
                    .chain(['-'])
                    .chain(volume.name.chars())
                    .take(MAX_NAME)
                    .collect();
                detached.push(format!("{name}:{}", volume.path));
            }
        }
        detached
    }
}
