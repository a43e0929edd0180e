//! The caches that hosts keep for Dockerfile builds (ADR 69).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kit_ids::{AppId, HostId};
use placement::{Candidate, Process};

use super::run::JobSpec;
use crate::error::Result;
use crate::state::Controller;
use crate::store;

/// Metadata of a build job that uses its app's cache.
const META_CACHE: &str = "gitreceive.cache";
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// For a job that uses a cache, the host of the app's last such job.
pub(super) async fn last_host(controller: &Controller, spec: &JobSpec) -> Result<Option<HostId>> {
    if !spec.request.meta.contains_key(META_CACHE) {
        return Ok(None);
    }
    let app = store::apps::id(&spec.app)?;
    store::jobs::last_host_with_meta(&controller.client().await?, &app, META_CACHE).await
}

/// The preferred host, if it is a candidate and can run the process.
pub(super) fn choose(
    preferred: Option<&HostId>,
    candidates: &BTreeMap<HostId, Candidate>,
    process: &Process,
) -> Option<HostId> {
    let (id, candidate) = candidates.get_key_value(preferred?)?;
    placement::choose(&[(id.clone(), candidate.clone())].into(), process).ok()
}

/// Removes the app's caches from all hosts that respond. On the others they expire.
pub(crate) async fn remove(controller: &Controller, app: &AppId) {
    let hosts = controller.hosts().all().await.unwrap_or_default();
    let path = format!("/host/build-caches/{app}");
    let removals = hosts.iter().map(async |(host, _)| {
        match tokio::time::timeout(REMOVAL_TIMEOUT, host.client.http().delete(&path)).await {
            Ok(Ok(())) => {}
            result => tracing::info!(host = %host.id, %app, ?result, "cannot remove a build cache"),
        }
    });
    join_all(removals).await;
}
