//! Takes an app's jobs out of its former team's network. A job keeps the network in which it started.

use controller_api::{App, DatabaseEngine, Deployment, Operation};
use kit_http::ApiError;
use kit_pg::GenericClient;

use crate::apps::processes::restart;
use crate::apps::release_lookup;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;

/// Restarts the jobs of an app that has just moved, or refuses the move if some could not be replaced.
///
/// An operation that changes the app's database password deploys the app anyway. A restart beside it would start jobs
/// with the password that is being revoked.
pub(super) async fn replace(
    change: &mut Change<'_>,
    app: &App,
    operations: &[Operation],
) -> Result<Option<Deployment>> {
    let name = &app.name;
    if let Some(job) =
        store::teams::running_one_off_job(change.tx(), &store::apps::id(app)?).await?
    {
        let text = format!(
            "cannot move {name} while a one-off job is running, which would stay in the former team's network: wait \
             for it, or run `flynn -a {name} kill {job}`"
        );
        return Err(ApiError::conflict(text).into());
    }
    if is_deployed_by(change.tx(), app, operations).await? {
        return Ok(None);
    }
    if store::deployments::is_running(change, app).await? {
        let text = format!(
            "cannot move {name} during a deployment, whose jobs would stay in the former team's network: try again \
             when it has finished"
        );
        return Err(ApiError::conflict(text).into());
    }
    if restart::replaceable_jobs(change.tx(), app).await?.is_empty() {
        return Ok(None);
    }
    restart::start(change, app, String::new()).await.map(Some)
}

/// Whether the app's variables have the password of a database that one of the operations changes.
async fn is_deployed_by(
    db: &impl GenericClient,
    app: &App,
    operations: &[Operation],
) -> Result<bool> {
    let release = release_lookup::current_or_empty(db, app).await?;
    for operation in operations {
        let Some(id) = &operation.resource else { continue };
        let env = store::resources::find(db, id).await?.resource.env;
        let password =
            DatabaseEngine::ALL.iter().find_map(|engine| env.get(engine.password_variable));
        let Some(password) = password else { continue };
        if release.env.values().any(|value| value.contains(password.as_str())) {
            return Ok(true);
        }
    }
    Ok(false)
}
