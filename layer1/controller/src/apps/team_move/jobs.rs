//! Takes an app's jobs out of its former team's network. A job keeps the network in which it started.

use controller_api::{App, Deployment, Operation};
use kit_http::ApiError;

use crate::apps::processes::restart;
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;

/// Restarts the jobs of an app that has just moved, or refuses the move if some could not be replaced.
///
/// The `operations` on its databases deploy the app too, but only if they succeed. They wait for the restart, which would
/// otherwise start jobs with a password that is being revoked.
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
            "cannot move {name} while a one-off job or a build is running, which would stay in the former team's \
             network: wait for it, or run `flynn -a {name} kill {job}`"
        );
        return Err(ApiError::conflict(text).into());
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

    let restart = restart::start(change, app, String::new()).await?;
    let id = restart.id.as_ref().ok_or(Error::NotFound)?;
    for operation in operations {
        store::operations::wait_for(change, &operation.id, id).await?;
    }
    Ok(Some(restart))
}
