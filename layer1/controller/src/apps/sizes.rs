//! The sizes and counts of objects. The scheduler, the hosts and the lists of events handle all teams' objects
//! together, so none may be arbitrarily large. Sizes are those of the JSON in responses.
//!
//! A part that is over its limit is accepted while it does not grow. Cluster admins can exceed the limits, so that they
//! can import what an earlier version has exported.

use std::collections::BTreeMap;

use controller_api::{App, Artifact, NewJob, ProcessTags, Release, files};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::identity::auth::{Caller, Identity};
use crate::request::body_limit::size_text;
use crate::store;

const VARIABLES: Size = Size { entries: 2000, bytes: 256 << 10 };
/// It includes the schedules of `app.json`.
const RELEASE_META: Size = Size { entries: 1000, bytes: 256 << 10 };
const PROCESS_TYPES: Size = Size { entries: 100, bytes: 256 << 10 };
const ARTIFACTS: Size = Size { entries: 16, bytes: usize::MAX };
const META: Size = Size { entries: 1000, bytes: 64 << 10 };
const ARGUMENTS: Size = Size { entries: 10_000, bytes: 256 << 10 };
const TAGS: Size = Size { entries: 1000, bytes: 64 << 10 };
const ARTIFACT: Size = Size { entries: 1, bytes: 512 << 10 };
/// The releases of one app that have jobs. A deployment needs two.
const MAX_ACTIVE_FORMATIONS: usize = 20;

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    entries: usize,
    bytes: usize,
}

impl Size {
    fn new(entries: usize, value: &impl Serialize) -> Self {
        Self { entries, bytes: serde_json::to_vec(value).map_or(usize::MAX, |text| text.len()) }
    }

    fn of_map(map: &BTreeMap<String, impl Serialize>) -> Self {
        Self::new(map.len(), map)
    }

    fn of_list(list: &[impl Serialize]) -> Self {
        Self::new(list.len(), &list)
    }

    fn check(self, field: &str, limit: Self, before: Self) -> Result<()> {
        let problem = if self.entries > limit.entries.max(before.entries) {
            format!("at most {} entries, but has {}", limit.entries, self.entries)
        } else if self.bytes > limit.bytes.max(before.bytes) {
            format!("at most {} as JSON, but has {} bytes", size_text(limit.bytes), self.bytes)
        } else {
            return Ok(());
        };
        Err(Error::field(field, format!("must have {problem}: remove or shorten some entries")))
    }
}

/// Components store what users have pushed, so they are not exempt.
fn is_exempt(caller: &Caller) -> bool {
    caller.is_cluster_admin() && !matches!(caller.identity, Identity::Component(_))
}

/// `current` is empty if the app has no release.
pub(crate) async fn release(
    db: &impl GenericClient,
    caller: &Caller,
    app: &App,
    release: &Release,
    current: &Release,
) -> Result<()> {
    if is_exempt(caller) {
        return Ok(());
    }
    let artifacts = |release: &Release| Size::of_list(&release.artifacts);
    artifacts(release).check("artifacts", ARTIFACTS, artifacts(current))?;
    let sizes = |release: &Release| {
        // Files have a limit of their own.
        let meta = release.meta.iter().filter(|(key, _)| !key.starts_with(files::META_PREFIX));
        let meta = BTreeMap::from_iter(meta);
        [Size::of_map(&release.env), Size::new(meta.len(), &meta), Size::of_map(&release.processes)]
    };
    let limits = [("env", VARIABLES), ("meta", RELEASE_META), ("processes", PROCESS_TYPES)];
    let parts = sizes(release).into_iter().zip(sizes(current)).zip(limits);
    for ((size, before), (field, limit)) in parts {
        // Rollbacks, promotions and previews copy parts of other releases than the current one.
        if let Err(error) = size.check(field, limit, before)
            && !store::releases::team_has_same(db, &store::apps::id(app)?, release, field).await?
        {
            return Err(error);
        }
    }
    Ok(())
}

pub(crate) fn app_meta(
    caller: &Caller,
    meta: &BTreeMap<String, String>,
    before: &BTreeMap<String, String>,
) -> Result<()> {
    if is_exempt(caller) {
        return Ok(());
    }
    Size::of_map(meta).check("meta", META, Size::of_map(before))
}

pub(crate) fn job(caller: &Caller, job: &NewJob) -> Result<()> {
    if is_exempt(caller) {
        return Ok(());
    }
    Size::of_map(&job.env).check("env", VARIABLES, Size::default())?;
    Size::of_map(&job.meta).check("meta", META, Size::default())?;
    Size::of_list(&job.artifacts).check("artifacts", ARTIFACTS, Size::default())?;
    Size::of_list(&job.args).check("args", ARGUMENTS, Size::default())
}

pub(crate) fn artifact(caller: &Caller, artifact: &Artifact) -> Result<()> {
    if is_exempt(caller) {
        return Ok(());
    }
    Size::new(1, artifact).check("artifact", ARTIFACT, Size::default())
}

/// A scale request adds the tags in `added` to those of a formation.
pub(crate) fn tags(before: &ProcessTags, added: &ProcessTags) -> Result<()> {
    let after = BTreeMap::from_iter(before.clone().into_iter().chain(added.clone()));
    Size::of_map(&after).check("tags", TAGS, Size::of_map(before))
}

/// Refuses to start jobs of one more release of the app. `replaced` is a release that is scaled or replaced: if it
/// has jobs, the number does not grow. The app must be locked.
pub(crate) async fn active_formations(
    db: &impl GenericClient,
    app: &AppId,
    replaced: Option<&str>,
) -> Result<()> {
    let active = store::formations::active_releases(db, app).await?;
    if active.len() < MAX_ACTIVE_FORMATIONS || active.iter().any(|id| Some(&**id) == replaced) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "at most {MAX_ACTIVE_FORMATIONS} releases of an app can have jobs: list them with `flynn scale --all`, and \
         scale old ones to zero with `flynn scale --release`"
    )))
}
