//! Keeps an app's latest build until it is deployed, so that a mistake in the configuration costs no second build.
//!
//! A release becomes current only when its jobs are up, but a change of the configuration must stay even if the build
//! fails again. So an app without code has two releases: the current one with the configuration, and the kept one with
//! the build. An edit sees the kept one, because only that has the process types. Its difference becomes the next
//! current release at once, and a second deployment then tries the build. An app with code deploys its kept build only
//! on request (`redeploy`). Deploying any other code discards it.

pub(crate) mod merge;

use controller_api::{App, Deployment, DeploymentStatus, META_IMAGE, ProcessCounts, Release};
use kit_pg::GenericClient;

use super::edit::Edited;
use super::{Author, description, promotion};
use crate::apps::deployments;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::kept_builds::KeptBuild;

/// A kept build that can be deployed.
pub(crate) struct Kept {
    record: KeptBuild,
    /// The app's current release, or an empty one.
    current: Release,
    /// The build with the current configuration.
    pub(crate) release: Release,
}

impl Kept {
    /// `current` is empty if the app has no release.
    pub(crate) async fn find(
        db: &impl GenericClient,
        app: &App,
        current: &Release,
    ) -> Result<Option<Self>> {
        let Some(record) = store::kept_builds::find(db, &store::apps::id(app)?).await? else {
            return Ok(None);
        };
        let base = match &record.base {
            Some(base) => store::releases::find_any(db, base.as_str()).await?,
            None => Release::default(),
        };
        let mut release = store::releases::find_any(db, record.release.as_str()).await?;
        // Earlier versions have left the record behind when they deployed other code.
        if current.artifacts != base.artifacts || current.artifacts == release.artifacts {
            return Ok(None);
        }
        merge::apply(&base, current, &mut release).map_err(|error| Error::internal(&error))?;
        Ok(Some(Self { record, current: current.clone(), release }))
    }

    /// Makes an edit of [`Self::release`] the configuration of an app without code, and tries the build with it. If
    /// the build is refused, the edit stays, and the refusal is reported as a failed deployment.
    pub(super) async fn deploy_edit(
        self,
        change: &mut Change<'_>,
        caller: &Caller,
        app: &App,
        mut edited: Release,
        author: &Author,
    ) -> Result<Edited> {
        let id = store::apps::id(app)?;
        let mut config = Release { id: None, app_id: Some(id.clone()), ..self.current.clone() };
        merge::apply(&self.release, &edited, &mut config).map_err(|it| Error::internal(&it))?;
        registry_api::build::record_overridden(&edited, &mut config);
        // A reference may name a variable that only `app.json` has set.
        if !controller_api::references::unset_dangling(&mut config.clone()).is_empty() {
            config.env.clone_from(&edited.env);
        }
        // The port belongs to the build, so it is moved only after the configuration was taken from the edit.
        super::port::follow(change.tx(), app, &self.release, &mut edited).await?;
        let config = super::create_in(change, caller, &id, config, author).await?;
        let mut deployment =
            deployments::start(change, caller, app, &config, ProcessCounts::new()).await?;
        let app = store::apps::find(change.tx(), id.as_str()).await?;
        let (failed, old) = (self.release.clone(), self.current.clone());
        let next = Self { current: config.clone(), release: edited, ..self };
        let savepoint = change.savepoint().await?;
        let next = match next.deploy(change, caller, &app, author).await {
            Ok(next) => next,
            Err(Error::Api(refusal)) => {
                change.roll_back_to(savepoint).await?;
                record_failure(change, &app, &failed, &refusal.message).await?
            }
            Err(error) => return Err(error),
        };
        deployment.next_deployment = next.id;
        store::deployments::set_links(change, &deployment).await?;
        // The audit entry describes the edit, not the build.
        audit::note("release", config.label());
        audit::note("description", &config.description);
        description::note_names("variables", &old.env, &config.env);
        Ok(Edited { release: config, deployment })
    }

    /// Stores a release of the build, and starts its release command and its deployment.
    pub(super) async fn deploy(
        self,
        change: &mut Change<'_>,
        caller: &Caller,
        app: &App,
        author: &Author,
    ) -> Result<Deployment> {
        let (id, Self { record, release, .. }) = (store::apps::id(app)?, self);
        let release = super::create_in(change, caller, &id, copy(app, release), author).await?;
        let mut counts = record.counts.clone();
        counts.retain(|name, _| release.processes.contains_key(name));
        if super::from_build::is_scaled(change.tx(), app).await? {
            counts.clear();
        }
        let record = KeptBuild {
            release: release.id.clone().ok_or(Error::NotFound)?,
            base: app.release.clone(),
            is_retry: true,
            ..record
        };
        store::kept_builds::put(change, &id, &record).await?;
        let app = App { strategy: record.strategy.or(app.strategy), ..app.clone() };
        let command = promotion::release_command(&release);
        deployments::start_after(change, caller, &app, &release, counts, command).await
    }
}

/// A release to store for another deployment of the same build. An image follows the app's `PORT`, as in a push.
pub(super) fn copy(app: &App, mut release: Release) -> Release {
    if release.meta.contains_key(META_IMAGE) {
        registry_api::apply_port(&mut release);
    }
    Release { id: None, app_id: app.id.clone(), ..release }
}

/// Records a deployment of `release` that failed before it could start.
pub(super) async fn record_failure(
    change: &mut Change<'_>,
    app: &App,
    release: &Release,
    reason: &str,
) -> Result<Deployment> {
    let status = DeploymentStatus::Pending;
    let deployment = store::deployments::insert(change, app, release, status, None, true).await?;
    let id = deployment.id.as_ref().ok_or(Error::NotFound)?;
    store::deployments::set_failure(change, id, reason).await?;
    store::deployments::finish(change, &deployment, DeploymentStatus::Failed, reason).await?;
    Ok(deployment)
}
