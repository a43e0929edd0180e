//! Gives jobs their shared volumes. This is the only place that creates one for a job.
//!
//! A new volume's record, with its ID and host, is committed first, and a unique index allows one record per name. Then
//! the host creates the volume, and the record becomes `created`. Anybody who finds a pending record repeats these two
//! steps, and no job gets a pending volume. So concurrent requests and crashes never give two volumes to one name.

use std::collections::BTreeMap;

use axum::extract::Path;
use controller_api::{
    ClaimedVolumes, EventType, MAX_SHARED_VOLUMES, META_APP, Release, Volume, VolumeClaim,
    VolumeName, VolumeReq, VolumeState, VolumeType,
};
use host_api::VolumeInfo;
use kit_http::{ApiError, ErrorCode, Json};
use kit_ids::{AppId, HostId, VolumeId};
use kit_pg::Pool;

use super::inventory::{Inventory, single_host};
use super::requests::not_in_group;
use crate::apps::host_call::from_host;
use crate::apps::release_lookup;
use crate::error::{Error, Result};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::state::hosts::Hosts;
use crate::store;
use crate::store::change::{Change, Op};

/// Requests for volumes, each with its process type.
pub(crate) type Requests<'a> = Vec<(&'a str, &'a VolumeReq)>;

/// `POST /apps/A/volumes/claim`
pub(crate) async fn for_scheduler(
    controller: Controller,
    Path(app): Path<String>,
    JsonBody(VolumeClaim { release, process_type, host }): JsonBody<VolumeClaim>,
) -> Result<Json<ClaimedVolumes>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let release = store::releases::find(&client, release.as_str()).await?;
    drop(client);
    let owner = controller.clone();
    let work = async move {
        let process = release.processes.get(&process_type);
        let process = process.ok_or_else(|| Error::field("type", "is not in the release"))?;
        let requests = process.volumes.iter().map(|it| (process_type.as_str(), it)).collect();
        claim(controller.pool(), controller.hosts(), (&app, &release), &requests, &host).await
    };
    owner.finish("volume claim", work).await.map(Json)
}

/// Finds or creates the shared volumes among `requests`.
pub(crate) async fn claim(
    pool: &Pool,
    hosts: &Hosts,
    (app, release): (&AppId, &Release),
    requests: &Requests<'_>,
    proposed: &HostId,
) -> Result<ClaimedVolumes> {
    let mut client = pool.client().await?;
    let mut inventory = Inventory::read(&client, app).await?;
    let missing = |inventory: &Inventory, (kind, request): &(&str, &VolumeReq)| {
        request.is_shared() && inventory.find(kind, request).is_none()
    };
    if requests.iter().any(|it| missing(&inventory, it)) {
        let change = Change::begin(&mut client).await?;
        store::volumes::shared::lock(&change, app).await?;
        inventory = Inventory::read(change.tx(), app).await?;
        inventory.convert(&change, release).await?;
        let of_group = inventory.shared.first().and_then(|volume| volume.host_id.clone());
        let host = inventory.host_of(release)?.or(of_group).unwrap_or_else(|| proposed.clone());
        for request in requests {
            if missing(&inventory, request) {
                // A one-off job or a formation can have a release that was replaced.
                let in_use = store::apps::find(change.tx(), app.as_str()).await?;
                if release.number
                    < release_lookup::current_or_empty(change.tx(), &in_use).await?.number
                {
                    super::removal::refuse_removed(change.tx(), app, &[*request]).await?;
                }
                let volume = reserve(&change, &inventory, release, request.1, &host).await?;
                inventory.shared.push(volume);
            }
        }
        change.commit().await?;
    }
    drop(client);
    let found =
        requests.iter().filter_map(|(kind, it)| Some((&it.path, inventory.find(kind, it)?)));
    let found: Vec<(&String, &Volume)> = found.collect();
    let host = single_host(found.iter().map(|(_, volume)| *volume))?;
    let is_pinned = inventory
        .shared
        .iter()
        .any(|it| it.host_id == host && it.state == Some(VolumeState::Created));
    let (mut volumes, mut failure) = (BTreeMap::new(), None);
    for (path, volume) in found {
        let id = volume.id.clone().ok_or(Error::NotFound)?;
        if volume.state == Some(VolumeState::Pending) {
            if failure.is_none() {
                failure = create(pool, hosts, &id, volume).await.err();
            }
            // The next request may then have another host or size. It waits for a host that the group needs anyway.
            let is_refused =
                matches!(&failure, Some(Error::Api(it)) if it.code == ErrorCode::Conflict);
            if is_refused || (failure.is_some() && !is_pinned) {
                store::volumes::shared::abandon(&pool.client().await?, &id).await?;
            }
        }
        volumes.insert(path.clone(), id);
    }
    let host = host.unwrap_or_else(|| proposed.clone());
    failure.map_or(Ok(ClaimedVolumes { host, volumes }), Err)
}

/// Records a new volume as pending.
async fn reserve(
    change: &Change<'_>,
    inventory: &Inventory,
    release: &Release,
    request: &VolumeReq,
    host: &HostId,
) -> Result<Volume> {
    let owner = inventory.peers.iter().find(|it| it.as_str() == request.owner(&inventory.app));
    let owner = owner.ok_or_else(|| not_in_group(request))?;
    let count = inventory.shared.iter().filter(|it| it.app.as_ref() == Some(owner)).count();
    if count >= MAX_SHARED_VOLUMES {
        return Err(Error::invalid(format!(
            "cannot create the volume {}: an app can have at most {MAX_SHARED_VOLUMES} shared volumes. Remove unused \
             ones with `flynn volume remove NAME`",
            request.name
        )));
    }
    // The size may be stated only by another process type, or only by the owner.
    let owning = store::apps::find(change.tx(), owner.as_str()).await?;
    let owning = release_lookup::current_or_empty(change.tx(), &owning).await?;
    let here = release.shared_volumes().filter(|(_, other)| other.app == request.app);
    let there =
        owning.shared_volumes().filter(|(_, it)| it.app.is_empty() && *owner != inventory.app);
    let sizes = here.chain(there).filter(|(_, it)| it.name == request.name).map(|(_, it)| it.size);
    let id = VolumeId::random();
    // With its place, it is also found by releases that have no name there, and after it has been given another.
    let place = VolumeName::split(&request.name).unwrap_or_else(|| VolumeName::new("", ""));
    let volume = Volume {
        job_type: place.process_type,
        path: place.path,
        id: Some(id.clone()),
        name: request.name.clone(),
        app: Some(owner.clone()),
        host_id: Some(host.clone()),
        kind: Some(VolumeType::Data),
        state: Some(VolumeState::Pending),
        size: sizes.max().unwrap_or_default(),
        ..Volume::default()
    };
    store::volumes::upsert(change, volume, &id).await
}

/// Creates a pending volume on its host, unless the host has it already.
async fn create(pool: &Pool, hosts: &Hosts, id: &VolumeId, volume: &Volume) -> Result<()> {
    let (host, app) = volume.host_id.as_ref().zip(volume.app.as_ref()).ok_or(Error::NotFound)?;
    let host = hosts.find(host).await?.ok_or_else(|| unavailable(host))?;
    let meta = [(META_APP, app.to_string()), ("flynn-controller.name", volume.name.clone())];
    let info = VolumeInfo {
        id: id.to_string(),
        kind: "data".to_owned(),
        meta: meta.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        size: volume.size.try_into().unwrap_or_default(),
        ..VolumeInfo::default()
    };
    let failure = format!("cannot create the volume {} on {}", volume.name, host.id);
    if let Err(error) = host.client.create_volume("default", &info).await
        && error.api_code() != Some(ErrorCode::ObjectExists)
    {
        return Err(from_host(&error, &failure));
    }
    let mut client = pool.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let Some(created) = store::volumes::shared::set_created(&change, id).await? else {
        let text = format!("{failure}: a concurrent attempt failed. Try again");
        return Err(ApiError::service_unavailable(text).into());
    };
    change.announce(Some(app), EventType::Volume, id, Op::Other, &created)?;
    Ok(change.commit().await?)
}

pub(crate) fn unavailable(host: &HostId) -> Error {
    let text = format!("the job's shared volumes are on host {host}, which is unavailable");
    ApiError::service_unavailable(text).into()
}
