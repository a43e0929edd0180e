//! Removes what viewers must not see. The columns that store an object decide what that is, so that nothing is hidden from
//! viewers and yet readable in a dump of the database: declare a new secret in `store/encryption/columns.rs`, not here.

use controller_api::{Artifact, ExpandedFormation, Job, NewSchedule, Release, Run};

use crate::store::artifacts::BLOBSTORE;
use crate::store::encryption::columns::{
    ARTIFACT_MANIFEST, JOB_ARGS, RELEASE_ENV, RELEASE_META, RELEASE_PROCESSES, RUN_COMMAND,
    SCHEDULE_SETTINGS,
};

pub(crate) fn release(release: &mut Release) {
    RELEASE_ENV.redact(&mut release.env);
    RELEASE_META.redact(&mut release.meta);
    RELEASE_PROCESSES.redact(&mut release.processes);
}

pub(crate) fn job(job: &mut Job) {
    JOB_ARGS.redact(&mut job.args);
}

pub(crate) fn schedule(settings: &mut NewSchedule) {
    SCHEDULE_SETTINGS.redact(settings);
}

pub(crate) fn run(run: &mut Run) {
    RUN_COMMAND.redact(&mut run.command);
}

pub(crate) fn artifact(artifact: &mut Artifact) {
    ARTIFACT_MANIFEST.redact(&mut artifact.manifest);
    // The one exception: a URL outside the cluster can include credentials, but it is the key by which SQL and restores find
    // the image. Only cluster admins can set one.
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
