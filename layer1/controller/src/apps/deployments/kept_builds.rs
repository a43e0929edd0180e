//! Starts and ends the keeping of an app's build, which `releases::kept` explains.

use controller_api::{App, EventType, NewJob, Partition, ProcessCounts, Release};

use crate::apps::release_lookup::current_or_empty;
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::kept_builds::KeptBuild;

/// Keeps the first build of an app that a promotion or an API client deploys. Its base is unknown, so all of the
/// current configuration takes precedence.
pub(super) async fn keep_first(
    change: &Change<'_>,
    app: &App,
    release: &Release,
    counts: &ProcessCounts,
) -> Result<()> {
    let (id, release) = (store::apps::id(app)?, release.id.clone().ok_or(Error::NotFound)?);
    let known = store::kept_builds::find(change.tx(), &id).await?;
    if app.is_system()
        || known.is_some_and(|known| known.release == release)
        || !current_or_empty(change.tx(), app).await?.artifacts.is_empty()
    {
        return Ok(());
    }
    let (counts, strategy, postdeploy) = (counts.clone(), None, None);
    let record = KeptBuild { release, base: None, counts, strategy, postdeploy, is_retry: false };
    store::kept_builds::put(change, &id, &record).await
}

/// Ends the keeping when `release` replaces the app's current one with the kept build or with other code.
pub(super) async fn settle(change: &mut Change<'_>, app: &App, release: &Release) -> Result<()> {
    let id = store::apps::id(app)?;
    let Some(record) = store::kept_builds::find(change.tx(), &id).await? else { return Ok(()) };
    if release.id.as_ref() != Some(&record.release) {
        if release.artifacts != current_or_empty(change.tx(), app).await?.artifacts {
            store::kept_builds::delete(change, &id).await?;
        }
        return Ok(());
    }
    store::kept_builds::delete(change, &id).await?;
    if let strategy @ Some(_) = record.strategy {
        let changes = store::apps::Changes { meta: None, strategy, deploy_timeout: None };
        store::apps::update(change, &id, &changes).await?;
        let app = store::apps::find(change.tx(), id.as_str()).await?;
        change.announce(Some(&id), EventType::App, &id, Op::Update, &app)?;
    }
    if let Some(script) = record.postdeploy.filter(|_| record.is_retry) {
        // Data may have been loaded since the push, even into a database that the push has created.
        let had_storage = !store::resources::of_app(change.tx(), &id).await?.is_empty()
            || !store::volumes::of_app(change.tx(), &id).await?.is_empty();
        if let Some(risk) = registry_api::postdeploy::risk(release, had_storage, &[]) {
            // The script may contain secrets, and events are not encrypted.
            let notice = format!(
                "Skipped scripts.postdeploy of app.json, because {risk}. To run it, use `flynn -a {} run`",
                app.name
            );
            return store::activity::notice(change, &id, &notice).await;
        }
        let job = NewJob {
            release: release.id.clone(),
            release_env: true,
            partition: Some(Partition::User),
            args: registry_api::build::shell(release, &script),
            ..NewJob::default()
        };
        super::queue_run(change, &id, "postdeploy", job).await?;
    }
    Ok(())
}
