//! The requests for shared volumes in a new release: what they inherit, and who may make them.

use std::collections::BTreeSet;

use controller_api::{
    App, MAX_SHARED_VOLUMES, Release, Role, VolumeName, VolumeReq, check_volume_name,
};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::inventory::Inventory;
use crate::apps::release_lookup;
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// Replaces the names of owners by their IDs, and gives requests the current names of their volumes. Without one, the job
/// would get an empty volume of its own.
pub(crate) async fn complete(change: &Change<'_>, id: &AppId, release: &mut Release) -> Result<()> {
    if release.processes.values().all(|process| process.volumes.is_empty()) {
        return Ok(());
    }
    let db = change.tx();
    let current =
        release_lookup::current_or_empty(db, &store::apps::find(db, id.as_str()).await?).await?;
    let shared = store::volumes::shared_of(db, std::slice::from_ref(id)).await?;
    for (kind, process) in &mut release.processes {
        for request in &mut process.volumes {
            if request.is_shared() && !request.app.is_empty() {
                let owner = store::apps::find_id(db, &request.app).await;
                let owner = owner.map_err(|error| error.if_not_found(not_in_group(request)))?;
                let is_peer = store::volumes::shared::peers(db, id).await?.contains(&owner);
                if !is_peer {
                    return Err(not_in_group(request));
                }
                request.app = if owner == *id { String::new() } else { owner.to_string() };
            } else if !request.is_shared() && !request.delete_on_stop && request.app.is_empty() {
                let before = current
                    .shared_volumes()
                    .find(|(other, before)| other == kind && before.path == request.path);
                if let Some((_, before)) = before {
                    refuse_per_job(kind, request, &current)?;
                    *request = VolumeReq { size: request.size, ..before.clone() };
                } else if let Some(volume) = request.find_shared(id, kind, &shared) {
                    refuse_per_job(kind, request, &current)?;
                    request.name.clone_from(&volume.name);
                    request.per_job = false;
                }
            } else if let Some(volume) = request.find_shared(id, kind, &shared) {
                request.name.clone_from(&volume.name);
            }
        }
    }
    Ok(())
}

/// Refuses to hide a shared volume's files. The current release has such a request only after a rollback.
fn refuse_per_job(process_type: &str, request: &VolumeReq, current: &Release) -> Result<()> {
    let name = VolumeName::new(process_type, &request.path);
    if !request.per_job || name.request_in(current).is_some_and(|before| before.per_job) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot give each job its own volume at {name}: a shared volume is there. Copy what you need with `flynn cp`, and \
         remove it first: `flynn volume remove {name}`"
    )))
}

/// The same for an app that does not exist and for a hidden one.
pub(super) fn not_in_group(request: &VolumeReq) -> Error {
    Error::invalid(format!(
        "cannot mount the volume {} of {}: only apps in the same group can share volumes (`flynn group`)",
        request.name, request.app
    ))
}

/// Refuses invalid requests, and those that would hide data or that no host could serve. A job's own volume at the
/// path of a new request becomes the shared one.
pub(crate) async fn accept(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    current: &Release,
) -> Result<()> {
    check_form(app, release)?;
    let is_new = |(kind, request): &(&str, &VolumeReq)| {
        !current.shared_volumes().any(|(other, before)| {
            (other, &before.path, &before.name, &before.app)
                == (*kind, &request.path, &request.name, &request.app)
        })
    };
    let added: Vec<(&str, &VolumeReq)> = release.shared_volumes().filter(is_new).collect();
    check_rights(change.tx(), Some(caller), app, release, current).await?;
    if release.shared_volumes().next().is_none() || same_volumes(release, current) {
        return Ok(());
    }
    let mut inventory = Inventory::read(change.tx(), &store::apps::id(app)?).await?;
    inventory.convert(change, release).await?;
    for (kind, request) in added {
        refuse_separate(&inventory, kind, request, [release, current])?;
        let hidden = inventory.displaced_by(kind, request);
        let at = format!("{kind}:{}", request.path);
        let problem = match hidden.len() {
            0 => continue,
            1 => format!(
                "it would hide the files of the volume {at}. Copy what you need with `flynn cp`, and remove that \
                 volume first: `flynn volume remove {at}`"
            ),
            count => format!(
                "{count} jobs have had their own volumes there. Copy their files out with `flynn cp`, scale {kind} to 1, \
                 copy the files to its job, and abandon the volumes that it does not use (`flynn volume`, \
                 `flynn volume decommission ID`)"
            ),
        };
        let name = &request.name;
        return Err(Error::invalid(format!("cannot mount the volume {name} at {at}: {problem}")));
    }
    inventory.host_of(release).map(drop)
}

/// Refuses a new volume at a path where another process type has files that it would not get.
fn refuse_separate(
    inventory: &Inventory,
    process_type: &str,
    request: &VolumeReq,
    [release, current]: [&Release; 2],
) -> Result<()> {
    let name = VolumeName::new(process_type, &request.path);
    let is_new = request.name == name.to_string()
        && !name.is_in(current)
        && inventory.find(process_type, request).is_none();
    let other =
        release.undecided_volumes().find(|other| other.path == name.path && other.is_in(current));
    match other.filter(|_| is_new) {
        Some(other) => Err(Error::invalid(format!(
            "cannot add the volume {name}: it would lack the files of {other}, which is not shared. Share that first with \
             `flynn volume add {other}`, or give {name} a name to keep them separate"
        ))),
        None => Ok(()),
    }
}

fn same_volumes(release: &Release, current: &Release) -> bool {
    release.processes.iter().all(|(kind, process)| {
        current.processes.get(kind).is_some_and(|before| before.volumes == process.volumes)
    })
}

fn check_form(app: &App, release: &Release) -> Result<()> {
    for (kind, process) in &release.processes {
        for request in &process.volumes {
            let path = &request.path;
            let is_plain = |part: &str| !["", ".", ".."].contains(&part) && !part.contains('\0');
            let problem = if !request.is_shared() {
                (request.read_only || !request.app.is_empty())
                    .then_some("app and read_only need a name")
            } else if app.is_system() {
                Some("system apps cannot have shared volumes")
            } else if process.omni {
                Some("a shared volume is on one host, so an omni process type cannot mount it")
            } else if request.delete_on_stop {
                Some("a shared volume cannot have delete_on_stop")
            } else if request.per_job {
                Some("a shared volume cannot have per_job")
            } else if request.size < 0 {
                Some("the size must not be negative")
            } else if !path
                .strip_prefix('/')
                .is_some_and(|it| it.trim_end_matches('/').split('/').all(is_plain))
            {
                Some("the path must be absolute, below /, and must not contain . or ..")
            } else if process.volumes.iter().filter(|other| other.path == *path).count() > 1 {
                Some("another volume has the same path")
            } else {
                check_volume_name(&request.name).map_err(|error| Error::invalid(error.message))?;
                None
            };
            if let Some(problem) = problem {
                return Err(Error::invalid(format!("invalid volume {kind}:{path}: {problem}")));
            }
        }
    }
    let volumes: BTreeSet<_> =
        release.shared_volumes().map(|(_, it)| (&it.app, &it.name)).collect();
    if volumes.len() > MAX_SHARED_VOLUMES {
        return Err(Error::invalid(format!(
            "the release mounts {} shared volumes, and the limit is {MAX_SHARED_VOLUMES}",
            volumes.len()
        )));
    }
    Ok(())
}

/// Refuses a release that has more access to other apps' volumes than the current one, unless the caller may
/// read and change the data of those apps anyway.
pub(crate) async fn check_rights(
    db: &impl GenericClient,
    caller: Option<&Caller>,
    app: &App,
    release: &Release,
    current: &Release,
) -> Result<()> {
    for (_, request) in release.shared_volumes().filter(|(_, request)| !request.app.is_empty()) {
        let is_granted = current.shared_volumes().any(|(_, before)| {
            (&before.app, &before.name) == (&request.app, &request.name)
                && (request.read_only || !before.read_only)
        });
        if is_granted {
            continue;
        }
        let owner = optional(store::apps::find(db, &request.app).await)?;
        let owner = owner.filter(|it| it.group_id().is_some() && it.group_id() == app.group_id());
        let owner = owner.ok_or_else(|| not_in_group(request))?;
        let name = &request.name;
        let Some(caller) = caller else {
            return Err(Error::invalid(format!(
                "{} has more access to the volume {name} of another app than the current release: run the current one",
                release.label()
            )));
        };
        if !caller.can(&owner, Role::Deployer) {
            let text = format!(
                "mounting the volume {name} requires the role deployer on the app that owns it"
            );
            return Err(ApiError::forbidden(text).into());
        }
    }
    Ok(())
}

/// Refuses a new mount of a volume that the other app neither has nor requests, which is probably a typing error. Whole
/// releases may have such a mount, because the apps of a group can be deployed in any order.
pub(crate) async fn check_offered(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    current: &Release,
) -> Result<()> {
    let (db, id, mut release) = (change.tx(), store::apps::id(app)?, release.clone());
    complete(change, &id, &mut release).await?;
    check_rights(db, Some(caller), app, &release, current).await?;
    let inventory = Inventory::read(db, &id).await?;
    for (kind, request) in release.shared_volumes() {
        let is_known = current.shared_volumes().any(|(_, before)| before == request);
        if is_known || request.app.is_empty() || inventory.find(kind, request).is_some() {
            continue;
        }
        let owner = store::apps::find(db, &request.app).await?;
        let theirs = release_lookup::current_or_empty(db, &owner).await?;
        if !theirs.shared_volumes().any(|(_, it)| it.app.is_empty() && it.name == request.name) {
            return Err(Error::invalid(format!(
                "{0} has no shared volume {1}: list its volumes with `flynn -a {0} volume`",
                owner.name, request.name
            )));
        }
    }
    Ok(())
}
