//! Shared volumes, which jobs request by name ([ADR 45](../../../../docs/adr/0045-shared-volumes.md)).

use std::collections::BTreeMap;

use host_api::VolumeBinding;
use kit_ids::{AppId, HostId, ReleaseId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::absent;
use crate::{ProcessType, Release, Volume, VolumeError, VolumeName, VolumeReq, VolumeState};

/// The most shared volumes that an app owns, and that a release mounts.
pub const MAX_SHARED_VOLUMES: usize = 64;
const MAX_NAME: usize = 128;
/// The limit of a name of the form `TYPE:PATH`.
const MAX_DEFAULT_NAME: usize = 1024;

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
/// If it is neither a name that Docker accepts nor `TYPE:PATH`, or it is too long.
pub fn check_volume_name(name: &str) -> Result<(), VolumeError> {
    if VolumeName::split(name).is_some()
        && name.len() <= MAX_DEFAULT_NAME
        && !name.contains(char::is_control)
    {
        return Ok(());
    }
    let has_start = name.starts_with(|it: char| it.is_ascii_alphanumeric());
    if has_start && name.len() <= MAX_NAME && name.chars().all(is_name_character) {
        return Ok(());
    }
    let message = format!(
        "invalid volume name {name:?}: expected up to {MAX_NAME} letters, digits, dots, dashes and underscores, \
         starting with a letter or digit"
    );
    Err(VolumeError { message, hint: None })
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_.-".contains(character)
}

impl VolumeReq {
    pub fn is_shared(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether it is persistent, and nobody has chosen whether jobs share it.
    pub fn is_undecided(&self) -> bool {
        !self.is_shared() && !self.per_job && !self.delete_on_stop
    }

    /// Whether the volume has the requested name. A request without a name, or with `TYPE:PATH` as its name, also means
    /// the volume that was created at that place and has been named since, so that a rollback keeps the data.
    pub fn refers_to(&self, process_type: &str, volume: &Volume) -> bool {
        if self.is_shared() {
            volume.name == self.name
                || VolumeName::split(&self.name).is_some_and(|name| name.is_of(volume))
        } else {
            !self.delete_on_stop && volume.job_type == process_type && volume.path == self.path
        }
    }

    /// The ID of the app that owns the volume, for a request in a stored release of `app`.
    pub fn owner<'a>(&'a self, app: &'a AppId) -> &'a str {
        if self.app.is_empty() { app.as_str() } else { &self.app }
    }

    /// The shared volume that a process type of `app` gets for this request, if it exists.
    pub fn find_shared<'a>(
        &self,
        app: &AppId,
        process_type: &str,
        volumes: impl IntoIterator<Item = &'a Volume>,
    ) -> Option<&'a Volume> {
        let found = volumes.into_iter().filter(|volume| {
            volume.is_shared()
                && volume.app.as_ref().is_some_and(|owner| owner.as_str() == self.owner(app))
                && self.refers_to(process_type, volume)
        });
        found.min_by_key(|volume| volume.name != self.name)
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

    /// The volumes that limit their process types to one job, and whose paths one-off jobs cannot write to.
    pub fn undecided_volumes(&self) -> impl Iterator<Item = VolumeName> {
        let placed = self.processes.iter().filter(|(_, process)| !process.omni);
        placed.flat_map(|(process_type, process)| {
            let undecided = process.volumes.iter().filter(|volume| volume.is_undecided());
            undecided.map(move |volume| VolumeName::new(process_type, &volume.path))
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
                    .chain(volume.name.chars().filter(|character| is_name_character(*character)))
                    .take(MAX_NAME)
                    .collect();
                detached.push(format!("{name}:{}", volume.path));
            }
        }
        detached
    }
}
