//! Applies the limits, volumes and files of `app.json`, and adds the ports of its routes. The functions take what the
//! previous push has applied and what the file says now, and return what to record for the next push.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{
    App, BuildSettings, DeclaredRoute, LimitsChange, META_PREVIEW_OF, Release, ReleaseFile,
    ResourceKind, Resources, RouteKind, VolumeName, VolumeReq, files,
};
use kit_oci::Digest;

use super::settings::Applied;

pub(super) fn limits(
    before: &BuildSettings,
    file: &BuildSettings,
    release: &mut Release,
    applied: &mut Applied,
) -> BTreeMap<String, LimitsChange> {
    let mut now = BTreeMap::new();
    for (name, process) in &mut release.processes {
        let [old, new] = [before, file].map(|settings| -> BTreeMap<ResourceKind, i64> {
            settings.limits.get(name).copied().unwrap_or_default().limits().collect()
        });
        for kind in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let (what, actual) = (format!("{kind} limit of {name}"), process.resources.get(*kind));
            match applied.decide(&what, old.get(kind), new.get(kind), actual.limit.as_ref()) {
                Some(None) => drop(process.resources.0.remove(kind.as_str())),
                Some(limit) => process.resources.set(*kind, limit, limit),
                None => {}
            }
        }
        now.extend(file.limits.get(name).map(|limits| (name.clone(), *limits)));
    }
    now
}

pub(super) fn volumes(
    before: &BuildSettings,
    file: &BuildSettings,
    release: &mut Release,
    app: &App,
    applied: &mut Applied,
) -> BTreeMap<String, Vec<VolumeReq>> {
    let mut now = BTreeMap::new();
    let earlier: Vec<VolumeName> = release.volume_names().collect();
    let mut to_share = Vec::new();
    for (name, process) in &mut release.processes {
        let [old, mut new] = [before, file].map(|settings| {
            let volumes = settings.volumes.get(name).into_iter().flatten();
            BTreeMap::from_iter(volumes.map(|volume| (volume.path.clone(), volume.clone())))
        });
        // A preview must not get another app's data, so it has a volume of its own there.
        if app.meta.contains_key(META_PREVIEW_OF) {
            new.values_mut().for_each(|volume| volume.app.clear());
        }
        for path in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let (old, what) = (old.get(path), format!("volume {name}:{path}"));
            let index = process.volumes.iter().position(|volume| volume.path == *path);
            let actual = index.zip(old).map(|(at, old)| as_in_file(&process.volumes[at], old));
            match (applied.decide(&what, old, new.get(path), actual.as_ref()), index) {
                (Some(Some(mut volume)), Some(at)) => {
                    let existing = &process.volumes[at];
                    // Another size is no choice to share the volume. A shared one inherits its name later.
                    if volume.is_undecided() && old.is_some_and(VolumeReq::is_undecided) {
                        volume.per_job = existing.per_job;
                    } else if volume.is_undecided() && !existing.is_shared() {
                        to_share.push(VolumeName::new(name, path));
                    }
                    process.volumes[at] = volume;
                }
                (Some(Some(volume)), None) => {
                    to_share.extend(volume.is_undecided().then(|| VolumeName::new(name, path)));
                    process.volumes.push(volume);
                }
                (Some(None), Some(at)) => {
                    process.volumes.remove(at);
                    applied.notes.push(format!(
                        "Unmounting the {what}, which is no longer in app.json. Its data is kept"
                    ));
                }
                (Some(None), None) | (None, _) => {}
            }
        }
        if !new.is_empty() {
            now.insert(name.clone(), new.into_values().collect());
        }
    }

    // Existing volumes keep their files, and new ones at the same path get those.
    to_share.retain(|_| !app.is_system());
    let (existing, added): (Vec<_>, Vec<_>) =
        to_share.iter().partition(|name| earlier.contains(name));
    existing.into_iter().for_each(|name| name.share(release));
    added.into_iter().for_each(|name| name.join(release));
    release.record_removed_volumes(earlier);
    now
}

/// A release's request as the file would state it. The file has the owner's name in place of its ID, and need not name
/// a shared volume.
fn as_in_file(request: &VolumeReq, stated: &VolumeReq) -> VolumeReq {
    let name = if stated.is_undecided() { String::new() } else { request.name.clone() };
    VolumeReq { app: stated.app.clone(), name, ..request.clone() }
}

/// The record has digests in place of the contents.
pub(super) fn files(
    before: &BuildSettings,
    file: &BuildSettings,
    release: &mut Release,
    applied: &mut Applied,
) -> Vec<ReleaseFile> {
    let [old, new] = [before, file]
        .map(|settings| BTreeMap::from_iter(settings.files.iter().map(|it| (&it.path, it))));
    for path in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let (old, new) = (old.get(path).copied(), new.get(path).copied());
        let actual = files::get(release, path).as_ref().map(summary);
        let what = format!("file {path}");
        if applied.decide(&what, old, new.map(summary).as_ref(), actual.as_ref()).is_some() {
            files::remove(release, path);
            new.into_iter().for_each(|file| files::set(release, file));
        }
    }
    new.into_values().map(summary).collect()
}

fn summary(file: &ReleaseFile) -> ReleaseFile {
    ReleaseFile { content: Digest::sha256(&file.content).hex().into(), ..file.clone() }
}

/// Removes from a record the limits, volumes and files that the release still has unchanged.
pub(super) fn retain_overridden(record: &mut BuildSettings, release: &Release) {
    record.limits.retain(|name, limits| {
        let Some(process) = release.processes.get(name) else { return false };
        let mut changed = Resources::default();
        for (kind, limit) in limits.limits() {
            if process.resources.get(kind).limit != Some(limit) {
                changed.set(kind, Some(limit), Some(limit));
            }
        }
        *limits = LimitsChange::from_resources(&changed);
        limits.limits().next().is_some()
    });
    record.volumes.retain(|name, volumes| {
        let Some(process) = release.processes.get(name) else { return false };
        volumes.retain(|stated| {
            !process.volumes.iter().any(|it| it.path == stated.path && it.size == stated.size)
        });
        !volumes.is_empty()
    });
    record.files.retain(|stated| {
        files::get(release, &stated.path).is_none_or(|actual| summary(&actual) != *stated)
    });
}

pub(super) fn expose_ports(file: &BuildSettings, release: &mut Release, app: &App) {
    for route in &file.routes {
        let port = route.process_port.filter(|port| *port != 0);
        if let Some((process, port)) = release.processes.get_mut(&route.process).zip(port) {
            process.expose(&app.name, &route.process, port, protocol(route));
        }
    }
}

/// The service to which a route of `app.json` points in the release of its build.
///
/// # Errors
/// The reason, if the process type or its port does not exist.
pub fn route_service(release: &Release, route: &DeclaredRoute) -> Result<String, String> {
    let (name, protocol) = (&route.process, protocol(route));
    let process = release.processes.get(name);
    let process = process.ok_or_else(|| format!("{name:.100?} is not a process type"))?;
    let ports = process.ports.iter().filter(|port| port.protocol() == protocol);
    let mut ports = ports.filter(|port| route.process_port.is_none_or(|it| it == port.port));
    let service = ports.find_map(|port| port.service_name()).map(str::to_owned);
    service.ok_or_else(|| format!("{name} has no {protocol} port: set process_port"))
}

fn protocol(route: &DeclaredRoute) -> &'static str {
    if route.kind == RouteKind::Udp { "udp" } else { "tcp" }
}
