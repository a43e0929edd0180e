//! Builds the release of a promotion. It is what a push of the same build would create: artifacts, commands and the
//! metadata about the build come from the source, and everything else from the target app.

use controller_api::{
    App, Artifact, HealthCheck, Port, ProcessCounts, ProcessType, Release, RunSettings, Service,
    files, service_name,
};
use registry_api::{META_IMAGE, WEB, main_type};

/// The process type that holds the app's limits for builds.
const BUILDER: &str = "slugbuilder";
/// The first segments of the metadata keys that describe a build.
const BUILD_META: [&str; 4] = ["git", "slugrunner", "image", "docker-receive"];
/// Metadata of images' releases: the process types from the repository, a comma list.
const META_OF_PROCFILE: &str = "git.process_types";

/// Whether a buildpack built the release.
pub(crate) fn is_slug(release: &Release) -> bool {
    let has = |key: &str| release.meta.contains_key(key);
    has("slugrunner.stack") || (has("git") && !has(META_IMAGE) && release.artifacts.len() > 1)
}

/// `current` is empty if the app has no release. `artifact` is the source's top one.
pub fn release(app: &App, current: &Release, source: &Release, artifact: &Artifact) -> Release {
    if !is_slug(source) {
        return registry_api::release_with(app, Some(current), artifact, |release| {
            let of_procfile = current.meta.get(META_OF_PROCFILE).map_or("", String::as_str);
            release.processes.retain(|name, _| !of_procfile.split(',').any(|old| old == name));
            let (from, to) = (main_type(&source.processes), main_type(&release.processes));
            // An app that only runs workers gets no server.
            if !source.processes.contains_key(from) && !current.processes.contains_key(to) {
                release.processes.remove(to);
            }
            let command = source.processes.get(from);
            if let (Some(command), Some(main)) = (command, release.processes.get_mut(to)) {
                main.args.clone_from(&command.args);
            }
            add_build(&app.name, current, source, &[from, to, BUILDER], release);
        });
    }
    let limits = current.processes.get_key_value(BUILDER);
    let mut release = Release {
        app_id: app.id.clone(),
        env: current.env.clone(),
        meta: current.meta.clone(),
        processes: limits
            .map(|(name, limits)| (name.clone(), limits.clone()))
            .into_iter()
            .collect(),
        ..Release::default()
    };
    add_build(&app.name, current, source, &[BUILDER], &mut release);
    registry_api::apply_slug_port(current, &mut release);
    release
}

/// Adds the source's artifacts and build metadata, and its process types other than the `skipped` ones.
fn add_build(
    app: &str,
    current: &Release,
    source: &Release,
    skipped: &[&str],
    release: &mut Release,
) {
    release.artifacts.clone_from(&source.artifacts);
    let is_of_build = |key: &str| BUILD_META.contains(&key.split('.').next().unwrap_or(key));
    release.meta.retain(|key, _| !is_of_build(key));
    release.meta.extend(source.meta.clone().into_iter().filter(|(key, _)| is_of_build(key)));
    for (name, theirs) in &source.processes {
        // In a slug's release, a type without a command only holds settings.
        if skipped.contains(&name.as_str()) || (is_slug(source) && theirs.args.is_empty()) {
            continue;
        }
        let own = current.processes.get(name).cloned().unwrap_or_default();
        let mut process = ProcessType { args: theirs.args.clone(), ..own };
        if let Some(port) = theirs.ports.first()
            && !theirs.service.is_empty()
            && port.service_name().is_none_or(|service| service == theirs.service)
            && process.service.is_empty()
        {
            process.service = service_name(app, name);
            let check = Some(HealthCheck { kind: "tcp".to_owned(), ..HealthCheck::default() });
            let service = Some(Service { name: process.service.clone(), create: true, check });
            process.ports = vec![Port { service, ..port.clone() }];
        }
        release.processes.insert(name.clone(), process);
    }
}

/// A warning for each setting and file that the source has and the new release lacks. They may come from `app.json`,
/// which only a push applies.
pub(super) fn missing_settings(app: &str, source: &Release, release: &Release) -> Vec<String> {
    let has_check = |process: &ProcessType| process.check().is_some_and(|it| it.kind == "http");
    let mut warnings = Vec::new();
    for (name, own) in &release.processes {
        let Some(theirs) = source.processes.get(name) else { continue };
        let mut warn = |setting: &str, command: &str| {
            warnings.push(format!(
                "the {setting} of {name} is not promoted, and {app} has none. To set one: flynn -a {app} {command}"
            ));
        };
        if has_check(theirs) && !has_check(own) {
            warn("HTTP health check", &format!("check set {name} --path PATH"));
        }
        if theirs.stop_timeout.0 != 0 && own.stop_timeout.0 == 0 {
            warn("stop timeout", &format!("stop-timeout set {name} DURATION"));
        }
        let (theirs, own) = (source.run_settings(name), release.run_settings(name));
        if theirs.check.as_ref().is_some_and(|check| !check.disable) && own.check.is_none() {
            warn("command check", &format!("check set {name} --command COMMAND"));
        }
        let (has, own_has) = (overrides(&theirs), overrides(&own));
        for (setting, option) in has.into_iter().filter(|setting| !own_has.contains(setting)) {
            warn(setting, &format!("process set {name} --{option} VALUE"));
        }
    }
    let missing = files::paths(source).filter(|path| files::paths(release).all(|own| own != *path));
    let missing = Vec::from_iter(missing);
    if let [first, others @ ..] = missing.as_slice() {
        let more =
            if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        warnings.push(format!(
            "files are not promoted, and {app} lacks {first}{more}. To add one: flynn -a {app} file add FILE PATH"
        ));
    }
    warnings
}

/// The name and the option of each setting that overrides the image.
fn overrides(settings: &RunSettings) -> Vec<(&'static str, &'static str)> {
    let all = [
        (settings.entrypoint.is_some(), ("entrypoint", "entrypoint")),
        (settings.command.is_some(), ("command override", "command")),
        (!settings.user.is_empty(), ("user", "user")),
        (!settings.working_dir.is_empty(), ("working directory", "workdir")),
        (!settings.stop_signal.is_empty(), ("stop signal", "stop-signal")),
    ];
    all.into_iter().filter_map(|(is_set, names)| is_set.then_some(names)).collect()
}

/// The jobs to start in an app that was never scaled. `theirs` are the source app's counts, which show that an image
/// has a server even if it declares none.
pub fn first_counts(
    release: &Release,
    artifact: &Artifact,
    theirs: &ProcessCounts,
) -> ProcessCounts {
    let mut counts = if is_slug(release) || theirs.get(WEB).is_some_and(|count| *count > 0) {
        ProcessCounts::from([(WEB.to_owned(), 1)])
    } else {
        registry_api::first_counts(release, artifact)
    };
    counts.retain(|name, _| release.processes.contains_key(name));
    counts
}
