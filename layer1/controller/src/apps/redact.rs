//! Removes what viewers must not see: the values of variables, the contents of files, and commands, which often contain
//! passwords.

use controller_api::{
    Artifact, ExpandedFormation, HealthCheck, Job, META_RELEASE_COMMAND, Release,
};

use crate::apps::artifacts::layers::BLOBSTORE;

/// Metadata of releases: a copy of the health checks in `app.json`.
const META_APP_JSON_SETTINGS: &str = "app.json.settings";

/// Variables keep their names.
pub(crate) fn release(release: &mut Release) {
    release.env.values_mut().for_each(String::clear);
    release.meta.remove(META_RELEASE_COMMAND);
    release.meta.remove(controller_api::META_CRON);
    release.meta.remove(META_APP_JSON_SETTINGS);
    release.meta.retain(|key, _| !key.starts_with(controller_api::references::META_PREFIX));
    controller_api::files::redact(release);
    for name in release.types_with_run_settings() {
        let mut settings = release.run_settings(&name);
        settings.redact();
        release.set_run_settings(&name, &settings);
    }
    for process in release.processes.values_mut() {
        process.env.values_mut().for_each(String::clear);
        for command in [&mut process.args, &mut process.cmd, &mut process.entrypoint] {
            command.clear();
        }
        // The options of a network file system can include its password.
        process.mounts.iter_mut().for_each(|mount| mount.data.clear());
        let services = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
        services.filter_map(|service| service.check.as_mut()).for_each(health_check);
    }
}

fn health_check(check: &mut HealthCheck) {
    check.command.clear();
    check.headers.values_mut().for_each(String::clear);
    if let Some(query) = check.path.find('?') {
        check.path.truncate(query);
    }
}

pub(crate) fn job(job: &mut Job) {
    job.args.clear();
}

/// A manifest has the image's variables and command. A URL outside the cluster can include credentials.
pub(crate) fn artifact(artifact: &mut Artifact) {
    artifact.manifest = None;
    for url in [&mut artifact.uri, &mut artifact.layer_url_template] {
        if !url.strip_prefix(BLOBSTORE).is_some_and(|path| path.starts_with('/')) {
            url.clear();
        }
    }
}

pub(crate) fn formation(formation: &mut ExpandedFormation) {
    formation.release.iter_mut().for_each(release);
    formation.artifacts.iter_mut().for_each(artifact);
}
