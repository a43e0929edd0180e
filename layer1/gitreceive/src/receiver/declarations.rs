//! Validates the limits, volumes, files and routes of `app.json`, and reads the files. The controller applies them.

use std::collections::BTreeMap;
use std::fmt::Display;

use controller_api::{
    BuildSettings, DeclaredRoute, LimitsChange, ReleaseFile, Resources, RouteKind, VolumeName,
    VolumeReq, check_volume_name, files, parse_limit, parse_volume_size,
};
use slug::{AppJson, FileEntry, RouteEntry, VolumeEntry};

use super::ReceiveError;
use super::app_json::printable;
use crate::source::Source;

/// Adds them to `settings`. A mistake fails the push before the build.
pub(super) fn read(
    file: &AppJson,
    source: &Source,
    env: &BTreeMap<String, String>,
    settings: &mut BuildSettings,
) -> Result<(), ReceiveError> {
    let invalid = |key: String| {
        move |reason: String| ReceiveError::Setting(format!("{}: {reason}", printable(&key)))
    };
    for (name, texts) in &file.limits {
        let limits = limits(texts).map_err(invalid(format!("formation.{name}.limits")))?;
        settings.limits.insert(name.clone(), limits);
    }
    for (key, entry) in &file.volumes {
        let (name, volume) = volume(key, entry).map_err(invalid(format!("volumes.{key}")))?;
        settings.volumes.entry(name).or_default().push(volume);
    }
    for (index, entry) in file.routes.iter().enumerate() {
        let route = route(entry, &settings.routes).map_err(invalid(format!("routes[{index}]")))?;
        settings.routes.push(route);
    }
    for (path, entry) in &file.files {
        let read = read_file(path, entry, source, env).map_err(invalid(format!("files.{path}")))?;
        settings.files.push(read);
        // Checking after each file bounds what is read.
        files::check(&settings.files).map_err(text).map_err(invalid("files".to_owned()))?;
    }
    Ok(())
}

fn text(error: impl Display) -> String {
    error.to_string()
}

fn limits(texts: &[String]) -> Result<LimitsChange, String> {
    let mut resources = Resources::default();
    for limit in texts {
        let limit = parse_limit(limit).map_err(text)?;
        resources.set(limit.kind, Some(limit.value), Some(limit.value));
    }
    Ok(LimitsChange::from_resources(&resources))
}

fn volume(key: &str, entry: &VolumeEntry) -> Result<(String, VolumeReq), String> {
    let VolumeName { process_type, path } = VolumeName::parse(key).map_err(text)?;
    let VolumeEntry { size, name, app, read_only, per_job } = entry.clone();
    let size = size.as_deref().map_or(Ok(0), parse_volume_size).map_err(text)?;
    if per_job && !name.is_empty() {
        return Err("a volume with a name is shared, and cannot have per_job".to_owned());
    } else if !name.is_empty() {
        check_volume_name(&name).map_err(text)?;
    } else if read_only || !app.is_empty() {
        return Err("app and read_only apply only to a volume with a name: set name".to_owned());
    }
    Ok((
        process_type,
        VolumeReq { path, size, name, app, read_only, per_job, ..VolumeReq::default() },
    ))
}

fn route(entry: &RouteEntry, earlier: &[DeclaredRoute]) -> Result<DeclaredRoute, String> {
    let RouteEntry { kind, domain, path, port, process, process_port } = entry.clone();
    let kind = kind.as_deref().unwrap_or("http");
    let unknown = |_| format!("invalid type {kind:?}: expected http, tcp or udp");
    let kind: RouteKind = kind.parse().map_err(unknown)?;
    let is_same = |other: &DeclaredRoute| {
        (other.kind, &other.domain, &other.path, other.port) == (kind, &domain, &path, port)
    };
    if kind == RouteKind::Http && (domain.is_empty() || port != 0) {
        Err("an HTTP route needs a domain and has no port; the process's port is process_port"
            .into())
    } else if kind != RouteKind::Http && (port == 0 || !domain.is_empty() || !path.is_empty()) {
        Err(format!("a {kind} route needs a port, and has no domain or path"))
    } else if process_port == Some(0) {
        Err("invalid process_port: expected 1 to 65535".to_owned())
    } else if earlier.iter().any(is_same) {
        Err("the route is declared twice".to_owned())
    } else {
        let process = process.unwrap_or_else(|| registry_api::WEB.to_owned());
        Ok(DeclaredRoute { kind, domain, path, port, process, process_port })
    }
}

fn read_file(
    path: &str,
    entry: &FileEntry,
    source: &Source,
    env: &BTreeMap<String, String>,
) -> Result<ReleaseFile, String> {
    let FileEntry { source: name, mode, uid, gid, writable } = entry.clone();
    let octal = |mode: String| {
        u32::from_str_radix(&mode, 8).map_err(|_| {
            format!("invalid mode {mode:?}: expected octal digits, for example \"600\"")
        })
    };
    let content = source.read_file(env, &name, files::MAX_BYTES as u64);
    let content = content.map_err(|error| format!("cannot read {name:?}: {error}"))?;
    let content =
        content.ok_or_else(|| format!("{name:?} is not a regular file in the repository"))?;
    let mode = mode.map(octal).transpose()?;
    Ok(ReleaseFile {
        path: path.to_owned(),
        content,
        mode,
        uid,
        gid,
        writable,
        ..ReleaseFile::default()
    })
}
