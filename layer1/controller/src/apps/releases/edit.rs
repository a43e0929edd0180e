//! The one way in which the controller changes what an app runs: lock the app, edit a copy of its release, store the
//! copy and start its deployment. All of it is part of the caller's transaction, so no concurrent change is lost.

use controller_api::{App, Deployment, ProcessCounts, Release};
use kit_ids::AppId;

use super::Author;
use super::kept::Kept;
use crate::apps::deployments;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// An edit of a locked app. Dropping it changes nothing.
pub(crate) struct Edit {
    pub(crate) app: App,
    /// The release that the edit starts from. It is empty if the app has none. If the app has no code yet but a
    /// kept build, it is that build with the current configuration (`kept`).
    pub(crate) base: Release,
    /// The release to deploy, initially a copy of `base`.
    pub(crate) release: Release,
    /// The jobs to start if the app runs none.
    pub(crate) counts: ProcessCounts,
    kept: Option<Kept>,
    /// The release of the deployment in progress.
    pending: Option<Release>,
}

/// The stored release of an edit, and its deployment. That is already complete if the app has no jobs.
pub(crate) struct Edited {
    pub(crate) release: Release,
    pub(crate) deployment: Deployment,
}

impl Edit {
    /// Fails while the app has a deployment in progress, with the error after which clients wait and retry.
    pub(crate) async fn begin(change: &Change<'_>, app: &AppId) -> Result<Self> {
        Self::try_begin(change, app).await?.ok_or_else(store::deployments::already_in_progress)
    }

    /// Returns `None` while the app has a deployment in progress.
    pub(crate) async fn try_begin(change: &Change<'_>, app: &AppId) -> Result<Option<Self>> {
        Ok(Some(Self::propose(change, app).await?).filter(|edit| edit.pending.is_none()))
    }

    /// Like [`Self::begin`], but a deployment in progress fails only [`Self::deploy`] and [`Self::confirm_unchanged`].
    /// So an invalid request gets its own error, and its client does not replace a stuck deployment for nothing.
    pub(crate) async fn propose(change: &Change<'_>, app: &AppId) -> Result<Self> {
        let app = store::apps::lock(change, app).await?;
        let pending = pending_release(change, &app).await?;
        let current = super::current_or_empty(change.tx(), &app).await?;
        let is_first = current.artifacts.is_empty() && !app.is_system();
        let kept = if is_first { Kept::find(change.tx(), &app, &current).await? } else { None };
        let base = kept.as_ref().map_or(current, |kept| kept.release.clone());
        Ok(Self { app, release: base.clone(), base, counts: ProcessCounts::new(), kept, pending })
    }

    /// Fails like [`Self::begin`] if the deployment in progress changes what the request names, which `part` reads.
    /// "No changes" would then be untrue once that deployment completes.
    pub(crate) fn confirm_unchanged<T: PartialEq>(
        &self,
        part: impl Fn(&Release) -> T,
    ) -> Result<()> {
        if self.pending.as_ref().is_some_and(|pending| part(pending) != part(&self.release)) {
            return Err(store::deployments::already_in_progress());
        }
        Ok(())
    }

    pub(crate) fn is_changed(&self) -> bool {
        self.release != self.base
    }

    /// Whether deploying it would change nothing. A kept build is tried again by any edit, and an edit is the only
    /// way to replace the jobs of a system app.
    pub(crate) fn is_redundant(&self) -> bool {
        !self.is_changed() && self.base.id.is_some() && self.kept.is_none() && !self.app.is_system()
    }

    /// Stores the release and starts its deployment, with the checks and quotas of `POST /releases` and
    /// `POST /apps/A/deploy`. It does not check the caller's role on the app.
    pub(crate) async fn deploy(
        self,
        change: &mut Change<'_>,
        caller: &Caller,
        author: &Author,
    ) -> Result<Edited> {
        let Self { app, base, mut release, counts, kept, pending: _ } = self;
        super::hold_build_token(change, caller).await?;
        if let Some(kept) = kept {
            return Box::pin(kept.deploy_edit(change, caller, &app, release, author)).await;
        }
        super::port::follow(change.tx(), &app, &base, &mut release).await?;
        let id = store::apps::id(&app)?;
        let release = Release { id: None, app_id: Some(id.clone()), ..release };
        let release = super::create_in(change, caller, &id, release, author).await?;
        let deployment = deployments::start(change, caller, &app, &release, counts).await?;
        Ok(Edited { release, deployment })
    }
}

/// The release of a locked app's deployment in progress.
pub(super) async fn pending_release(change: &Change<'_>, app: &App) -> Result<Option<Release>> {
    let Some(id) = store::deployments::running(change.tx(), &store::apps::id(app)?).await? else {
        return Ok(None);
    };
    let (deployment, _) = store::deployments::find(change.tx(), &id).await?;
    let release = deployment.new_release.ok_or(Error::NotFound)?;
    store::releases::find_any(change.tx(), release.as_str()).await.map(Some)
}
