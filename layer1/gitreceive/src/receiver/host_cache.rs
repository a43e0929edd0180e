//! The cache of a Dockerfile build on its host (ADR 69).

use controller_api::NewJob;

use super::{Method, StageContext};

/// Metadata of a build job: its host gives it the app's cache, and the controller prefers the host that has it.
const META_CACHE: &str = "gitreceive.cache";

/// Requests the cache for a build job.
pub(super) fn request(context: &StageContext<'_>, job: &mut NewJob) {
    if matches!(context.method, Method::Dockerfile(_)) {
        job.meta.insert(META_CACHE.to_owned(), "true".to_owned());
    }
}
