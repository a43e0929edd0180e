//! The volumes that an app's jobs can get, and the host to which they tie the jobs.

use controller_api::{Release, Volume, VolumeName, VolumeReq};
use kit_ids::{AppId, HostId};
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;

pub(super) struct Inventory {
    pub(super) app: AppId,
    /// The app and the members of its group.
    pub(super) peers: Vec<AppId>,
    /// The shared volumes of the peers, the oldest first.
    pub(super) shared: Vec<Volume>,
    per_job: Vec<Volume>,
}

impl Inventory {
    pub(super) async fn read(db: &impl GenericClient, app: &AppId) -> Result<Self> {
        let peers = store::volumes::shared::peers(db, app).await?;
        let shared = store::volumes::shared_of(db, &peers).await?;
        let per_job = store::volumes::shared::per_job(db, app).await?;
        Ok(Self { app: app.clone(), peers, shared, per_job })
    }

    pub(super) fn find(&self, process_type: &str, request: &VolumeReq) -> Option<&Volume> {
        request.find_shared(&self.app, process_type, &self.shared)
    }

    /// The volumes that single jobs of a type have at a path.
    pub(super) fn own_at<'a>(
        &'a self,
        process_type: &'a str,
        path: &'a str,
    ) -> impl Iterator<Item = &'a Volume> {
        self.per_job.iter().filter(move |it| it.job_type == process_type && it.path == path)
    }

    /// The volumes at the place of a request for a shared volume that it does not get, and that have no name from a user.
    pub(super) fn displaced_by(&self, process_type: &str, request: &VolumeReq) -> Vec<Volume> {
        let place = VolumeName::new(process_type, &request.path).to_string();
        let shared = self.shared.iter().filter(|volume| {
            volume.app.as_ref() == Some(&self.app)
                && volume.name == place
                && self.find(process_type, request) != Some(*volume)
        });
        self.own_at(process_type, &request.path).chain(shared).cloned().collect()
    }

    /// Gives each requested name that has no volume yet to the volume that is at its path, if there is exactly one.
    pub(super) async fn convert(&mut self, change: &Change<'_>, release: &Release) -> Result<()> {
        for (kind, request) in release.shared_volumes().filter(|(_, it)| it.app.is_empty()) {
            let own = self.displaced_by(kind, request);
            let ([volume], None) = (&own[..], self.find(kind, request)) else { continue };
            let id = volume.id.as_ref().ok_or(Error::NotFound)?;
            store::volumes::shared::set_name(change, id, &request.name).await?;
            self.per_job.retain(|other| other.id != volume.id);
            self.shared.retain(|other| other.id != volume.id);
            self.shared.push(Volume { name: request.name.clone(), ..volume.clone() });
        }
        Ok(())
    }

    /// The host that has the existing volumes of the process types with shared volumes. It must be a single one,
    /// because one-off jobs mount all of them.
    pub(super) fn host_of(&self, release: &Release) -> Result<Option<HostId>> {
        single_host(self.of_sharing_types(release).into_iter())
    }

    fn of_sharing_types<'a>(&'a self, release: &'a Release) -> Vec<&'a Volume> {
        let shared = release.shared_volumes().filter_map(|(kind, it)| self.find(kind, it));
        let sharing = release.processes.iter().filter(|(_, it)| it.shared_volumes().count() > 0);
        let own = sharing.flat_map(|(kind, process)| {
            process.per_job_volumes().flat_map(move |path| self.own_at(kind, path))
        });
        shared.chain(own).collect()
    }
}

/// Refuses a rollback whose jobs would need volumes of several hosts. `release` is `target` with the later volumes.
pub(crate) async fn check_kept_volumes(
    db: &impl GenericClient,
    app: &AppId,
    target: &Release,
    release: &Release,
) -> Result<()> {
    let inventory = Inventory::read(db, app).await?;
    let sharing = inventory.of_sharing_types(release).into_iter();
    let mut groups = vec![Vec::from_iter(sharing.map(|volume| vec![volume]))];
    for (kind, process) in &release.processes {
        let at_path = |path| Vec::from_iter(inventory.own_at(kind, path));
        groups.push(Vec::from_iter(process.per_job_volumes().map(at_path)));
    }
    let Some((first, other)) = groups.iter().find_map(|mounts| separated(mounts)) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "cannot roll back to {}: its volumes and those that were added since must be on the same host, but {} and {}. \
         Move one with `flynn volume move`, or remove the later one with `flynn volume remove`",
        target.label(),
        location(first),
        location(other)
    )))
}

/// A volume whose host has none for another mount, and one of that mount's volumes. A mount has a volume per job.
fn separated<'a>(mounts: &[Vec<&'a Volume>]) -> Option<(&'a Volume, &'a Volume)> {
    mounts.iter().flatten().find_map(|volume| {
        let mut elsewhere =
            mounts.iter().filter(|mount| mount.iter().all(|other| other.host_id != volume.host_id));
        elsewhere.find_map(|mount| mount.first()).map(|other| (*volume, *other))
    })
}

fn location(volume: &Volume) -> String {
    format!("{} is on {}", volume.label(), volume.host_id.as_ref().map_or("", HostId::as_str))
}

pub(super) fn single_host<'a>(
    mut volumes: impl Iterator<Item = &'a Volume>,
) -> Result<Option<HostId>> {
    let Some(first) = volumes.next() else { return Ok(None) };
    let Some(other) = volumes.find(|other| other.host_id != first.host_id) else {
        return Ok(first.host_id.clone());
    };
    Err(Error::invalid(format!(
        "the volumes of jobs that share one must be on the same host, but {} and {}. Copy the files of one to a new \
         volume with `flynn cp`",
        location(first),
        location(other)
    )))
}
