//! Which volumes have to move together, and which cannot move at all.

use std::collections::BTreeSet;

use controller_api::{Strategy, Volume, VolumeReq, VolumeState};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::apps::release_lookup;
use crate::error::{Error, Result};
use crate::store;
use crate::store::volumes::shared;

/// The app of the database in which the controller records a move.
const OWN_DATABASE: &str = "postgres";

/// A volume and those that must be on the same host. A job would get an empty volume in place of one that stayed behind.
#[derive(Debug, Default)]
pub(crate) struct Related {
    /// Empty if jobs cannot get the volume.
    pub(crate) volumes: Vec<Volume>,
    /// The apps whose jobs may use them, in the order in which they are locked.
    pub(crate) apps: Vec<AppId>,
    /// The tags that their process types require of a host.
    pub(super) tags: BTreeSet<(String, String)>,
}

impl Related {
    pub(crate) async fn read(db: &impl GenericClient, volume: &Volume) -> Result<Self> {
        let Some(app) = &volume.app else { return Ok(Self::default()) };
        let peers = shared::peers(db, app).await?;
        let mut volumes = shared::shared_of(db, &peers).await?;
        volumes.retain(|it| it.host_id == volume.host_id);
        let (mut types, mut own) = (BTreeSet::new(), Vec::<Volume>::new());
        for peer in &peers {
            own.extend(shared::per_job(db, peer).await?);
            for release in shared::releases_in_use(db, peer).await? {
                for (kind, process) in release.processes {
                    let is_here = |it: &VolumeReq| it.find_shared(peer, &kind, &volumes).is_some();
                    if process.volumes.iter().any(is_here) {
                        types.insert((peer.clone(), kind));
                    }
                }
            }
        }
        // One-off jobs mount all shared volumes, and the next release may mount any of the group's.
        let own_type = (app.clone(), volume.job_type.clone());
        let is_shared = volumes.iter().any(|it| it.id == volume.id) || types.contains(&own_type);
        let mut apps = peers;
        if !is_shared {
            (volumes, types, apps) = (Vec::new(), BTreeSet::from([own_type]), vec![app.clone()]);
        }
        own.retain(|it| {
            let is_of = |(app, kind): &(AppId, String)| {
                it.app.as_ref() == Some(app) && it.job_type == *kind
            };
            it.host_id == volume.host_id && types.iter().any(is_of)
        });
        // Jobs with a single volume do not depend on each other.
        if !is_shared && own.iter().all(|it| it.path == volume.path) {
            own.retain(|it| it.id == volume.id);
        }
        volumes.extend(own);
        if volumes.iter().all(|it| it.id != volume.id) {
            return Ok(Self::default());
        }
        let mut tags = BTreeSet::new();
        for (app, kind) in &types {
            let app = store::apps::find(db, app.as_str()).await?;
            let (mut wanted, _) = store::desired::of_app(db, &app).await?;
            tags.extend(wanted.tags.remove(kind).into_iter().flatten());
        }
        apps.sort();
        Ok(Self { volumes, apps, tags })
    }

    pub(super) async fn check_movable(
        &self,
        db: &impl GenericClient,
        volume: &Volume,
    ) -> Result<()> {
        let Some(id) = volume.app.as_ref().filter(|_| !self.volumes.is_empty()) else {
            return Err(Error::invalid("it was removed, or is deleted when its job exits"));
        };
        for other in &self.volumes {
            let problem = match &other.move_target {
                Some(target) => format!("is already moving to {target}: see `flynn volume moves`"),
                None if other.state == Some(VolumeState::Created) => continue,
                None => "is still being created".to_owned(),
            };
            return Err(ApiError::conflict(format!("{} {problem}", other.label())).into());
        }
        let app = store::apps::find(db, id.as_str()).await?;
        let release = release_lookup::current_or_empty(db, &app).await?;
        let process = release.processes.get(&volume.job_type);
        let problem = if process.is_some_and(|it| it.omni) {
            "its process type runs on every host, each with its own volume"
        } else if app.is_system() && app.name == OWN_DATABASE {
            "the controller needs PostgreSQL during a move. With three hosts, its servers replace each other"
        } else if !process.is_some_and(|it| it.resurrect) {
            return Ok(());
        } else if app.strategy != Some(Strategy::Sirenia) {
            "its jobs start with an empty volume when a host is lost, so they must copy their data themselves"
        } else {
            let (wanted, _) = store::desired::of_app(db, &app).await?;
            if wanted.processes.get(&volume.job_type).is_some_and(|count| *count > 1) {
                "the database is replicated, and a new server copies the data from the others"
            } else if shared::per_job(db, id).await?.len() > self.volumes.len() {
                "the database has other volumes. Decommission those that its server does not use (`flynn volume`)"
            } else {
                return Ok(());
            }
        };
        Err(Error::invalid(problem))
    }
}
