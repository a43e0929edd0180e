//! `flynn release rollback`: back to what served before.

use controller_api::Release;

use super::{id_of, releases};
use crate::commands::deploy;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};

pub(super) async fn run(yes: bool, id: Option<String>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let current: Release = controller.get(Path::of(&["apps", &app, "release"])).await?;
    let target = match id {
        Some(id) => controller.get::<Release>(Path::of(&["releases", &id])).await?,
        None => before(&controller, &app, &current).await?,
    };
    if target.id == current.id {
        return Err(Error::msg("Release id given is the current release."));
    }
    let (to, from) = (id_of(&target), id_of(&current));
    if !yes && !context.confirm(&format!("Are you sure you want to rollback to release {to:?}?"))? {
        return Ok(());
    }
    context.stderr(format!("Rolling back to release {to} from {from}."))?;
    if let Some(id) = &target.id {
        deploy::deploy(&controller, &app, id, current.id.as_ref(), context).await?;
    }
    context.stderr(format!("Successfully rolled back to release {to}."))
}

/// The release that served last besides the current one. What was deployed in vain never served.
async fn before(controller: &Controller, app: &str, current: &Release) -> Result<Release> {
    let served = match controller.api().served_releases(app).await {
        Ok(served) => served,
        // An older controller may not take the question.
        Err(error) if error.is_not_found() => releases(controller, app).await?,
        Err(error) => return Err(error.into()),
    };
    let before = served.into_iter().find(|release| release.id != current.id);
    before.ok_or_else(|| Error::msg("Not enough releases to perform a rollback."))
}
