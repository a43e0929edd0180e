//! Changes of an app's limits and volumes. Each request creates a release and starts its deployment.

use axum::extract::Path;
use controller_api::{
    Deployment, DeploymentStatus, LimitsChange, Release, ReleaseChange, Timestamp, VolumeError,
    VolumeName, VolumesChange, parse_volume_size,
};
use kit_http::Json;

use super::Author;
use super::edit::{Edit, Edited};
use crate::apps::volumes;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The process type that holds the limits of builds.
const BUILDER: &str = "slugbuilder";

/// `PATCH /apps/A/processes/:type/limits`. The process type need not exist yet.
pub(crate) async fn limits(
    controller: Controller,
    caller: Caller,
    Path((app, name)): Path<(String, String)>,
    author: Author,
    JsonBody(request): JsonBody<LimitsChange>,
) -> Result<Json<ReleaseChange>> {
    if request == LimitsChange::default() {
        return Err(Error::invalid(
            "the request names no limit: use memory, cpu, temp_disk or max_fd",
        ));
    }
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let mut edit = Edit::propose(&change, &id).await?;
    let mut warnings = Vec::new();
    if name != BUILDER && !edit.base.processes.contains_key(&name) {
        warnings.push(format!("{name:?} is not an existing process type, setting anyway"));
    }
    let resources = &mut edit.release.processes.entry(name.clone()).or_default().resources;
    for (kind, limit) in request.limits() {
        if limit < 1 {
            return Err(Error::field(kind.as_str(), "must be greater than 0"));
        }
        // A memory request below the limit is a reservation, which a new limit does not change.
        let old = resources.get(kind);
        let is_reserved = kind == host_api::ResourceKind::Memory && old.request < old.limit;
        let request = old.request.filter(|_| is_reserved).map_or(limit, |it| it.min(limit));
        resources.set(kind, Some(request), Some(limit));
    }
    let part = |release: &Release| {
        let process = release.processes.get(&name)?;
        Some(Vec::from_iter(request.limits().map(|(kind, _)| process.resources.get(kind).limit)))
    };
    deploy(change, edit, part, (&caller, &author), warnings).await
}

/// `PATCH /apps/A/processes/:type/volumes`
pub(crate) async fn volumes(
    controller: Controller,
    caller: Caller,
    Path((app, process_type)): Path<(String, String)>,
    author: Author,
    JsonBody(request): JsonBody<VolumesChange>,
) -> Result<Json<ReleaseChange>> {
    if request == VolumesChange::default() {
        return Err(Error::invalid(
            "the request names no volume: use add, per_job, attach, share, resize or remove",
        ));
    }
    // The hosts are queried before the app is locked, because they may be slow.
    let id = store::apps::find_id(&controller.client().await?, &app).await?;
    let mut requested = Release::default();
    let sizes =
        request.add.iter().chain(&request.per_job).chain(&request.attach).chain(&request.resize);
    requested.processes.entry(process_type.clone()).or_default().volumes = sizes
        .map(|(path, &size)| controller_api::VolumeReq {
            path: path.clone(),
            size,
            ..controller_api::VolumeReq::default()
        })
        .chain(request.share.iter().map(|(path, shared)| shared_request(path, shared)))
        .collect();
    let capacity = volumes::size::check_capacity(&controller, &id, &requested).await;

    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let mut edit = Edit::propose(&change, &id).await?;
    let paths = requested
        .processes
        .values()
        .flat_map(|process| &process.volumes)
        .map(|volume| &volume.path);
    let paths = Vec::from_iter(paths.chain(&request.remove).cloned());
    let warnings = change_volumes(&mut edit, &process_type, request).map_err(|error| {
        let hint = error.hint.map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
        Error::invalid(error.message + &hint)
    })?;
    // A mistake in the request, such as an unknown volume, is reported before a lack of space.
    capacity?;
    super::sqlite::check_removal(change.tx(), &edit.app, &edit.base, &edit.release).await?;
    volumes::requests::check_offered(&change, &caller, &edit.app, &edit.release, &edit.base)
        .await?;
    let part = |release: &Release| {
        let volumes = release.processes.get(&process_type).into_iter().flat_map(|it| &it.volumes);
        Vec::from_iter(volumes.filter(|volume| paths.contains(&volume.path)).cloned())
    };
    deploy(change, edit, part, (&caller, &author), warnings).await
}

/// Returns warnings. Only the names of new volumes are validated, because releases may have others.
fn change_volumes(
    Edit { app, base, release, .. }: &mut Edit,
    process_type: &str,
    VolumesChange { add, per_job, attach, share, resize, remove }: VolumesChange,
) -> Result<Vec<String>, VolumeError> {
    let new = add.values().chain(per_job.values()).chain(attach.values());
    let new = new.chain(share.values().map(|shared| &shared.size));
    for size in new.filter(|size| **size != 0).chain(resize.values()) {
        parse_volume_size(&size.to_string())?;
    }
    let name = |path| VolumeName { process_type: process_type.to_owned(), path };
    let mut warnings = Vec::new();
    for name in remove.into_iter().map(name) {
        if !name.is_in(release) {
            warnings.push(format!("the release has no volume {name}"));
        }
        name.remove_from(release);
    }
    for (path, size) in add {
        let (name, is_new) = declare(release, name(path), size)?;
        // The jobs of system apps cannot share volumes.
        match (app.is_system(), is_new) {
            (true, _) => {}
            (false, true) => name.join(release),
            (false, false) => name.share(release),
        }
    }
    for (path, size) in per_job {
        let (name, _) = declare(release, name(path), size)?;
        if let Some(request) = name.request_in_mut(release) {
            request.per_job = true;
        }
    }
    for (path, size) in attach {
        VolumeName::parse(&name(path).to_string())?.add_to(release, size)?;
    }
    for (path, shared) in share {
        controller_api::check_volume_name(&shared.name)?;
        let name = VolumeName::parse(&name(path).to_string())?;
        let mut request = shared_request(&name.path, &shared);
        match name.request_in(release) {
            Some(known)
                if known.is_shared()
                    && known.name != shared.name
                    && known.name != name.to_string() =>
            {
                return Err(VolumeError {
                    message: format!("{name} already mounts the shared volume {}", known.name),
                    hint: Some(format!("unmount it first: flynn volume remove {name}")),
                });
            }
            Some(known) => request.size = request.size.max(known.size),
            None => name.add_to(release, 0)?,
        }
        // The process types that have joined the volume follow it to its new name.
        let joined = release.processes.values_mut().flat_map(|process| &mut process.volumes);
        for other in joined.filter(|other| other.app.is_empty() && other.name == name.to_string()) {
            other.name.clone_from(&shared.name);
            other.app.clone_from(&shared.app);
        }
        if let Some(known) = name.request_in_mut(release) {
            *known = request;
        }
    }
    for (path, size) in resize {
        let process = release.processes.get_mut(process_type);
        let Some(volume) = process.and_then(|it| it.volumes.iter_mut().find(|it| it.path == path))
        else {
            return Err(VolumeError {
                message: format!("{} has no volume {}", app.name, name(path)),
                hint: Some(format!("list its volumes with `flynn -a {} volume`", app.name)),
            });
        };
        volume.size = size;
    }
    release.record_removed_volumes(base.volume_names());
    Ok(warnings)
}

/// Adds a volume, unless the process type has one at the path that is not shared. Returns its name, and whether it is new.
fn declare(
    release: &mut Release,
    name: VolumeName,
    size: i64,
) -> Result<(VolumeName, bool), VolumeError> {
    let name = if name.is_in(release) { name } else { VolumeName::parse(&name.to_string())? };
    let is_kept = name.request_in(release).is_some_and(|known| {
        !known.is_shared() && !known.delete_on_stop && [0, known.size].contains(&size)
    });
    if !is_kept {
        name.add_to(release, size)?;
    }
    Ok((name, !is_kept))
}

pub(crate) fn shared_request(
    path: &str,
    shared: &controller_api::SharedVolume,
) -> controller_api::VolumeReq {
    let controller_api::SharedVolume { name, app, size, read_only } = shared.clone();
    let path = path.to_owned();
    controller_api::VolumeReq { path, size, name, app, read_only, ..Default::default() }
}

/// `part` reads what the request names from a release.
pub(crate) async fn deploy<T: PartialEq>(
    mut change: Change<'_>,
    edit: Edit,
    part: impl Fn(&Release) -> T,
    (caller, author): (&Caller, &Author),
    warnings: Vec<String>,
) -> Result<Json<ReleaseChange>> {
    let unchanged = edit.is_redundant();
    if unchanged {
        edit.confirm_unchanged(part)?;
    }
    let Edited { release, deployment } =
        if unchanged { skip(edit) } else { edit.deploy(&mut change, caller, author).await? };
    change.commit().await?;
    let Release { id, number, description, .. } = release;
    let release = id.ok_or(Error::NotFound)?;
    Ok(Json(ReleaseChange { release, number, description, deployment, warnings, unchanged }))
}

/// The current release with a finished deployment, for which clients need not wait.
fn skip(Edit { app, base, .. }: Edit) -> Edited {
    let release = Release { description: "No changes".to_owned(), ..base };
    crate::identity::audit::note("description", &release.description);
    let deployment = Deployment {
        app: app.id,
        old_release: release.id.clone(),
        new_release: release.id.clone(),
        status: Some(DeploymentStatus::Complete),
        finished_at: Some(Timestamp(chrono::Utc::now())),
        ..Deployment::default()
    };
    Edited { release, deployment }
}
