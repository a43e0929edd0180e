//! `flynn release rollback`: deploys an earlier release.

use controller_api::{Release, managed_variables};

use crate::commands::{deploy, release_id};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(super) async fn run(yes: bool, id: Option<String>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let current = controller.app_release(&app).await?;
    let target = match id {
        Some(id) => deploy::find(&controller, &app, &id).await?,
        None => previous(&controller, &app, &current).await?,
    };
    if target.id == current.id {
        return Err(Error::verbatim("Release id given is the current release."));
    }
    if target.number != 0 && target.artifacts.is_empty() && !current.artifacts.is_empty() {
        return Err(Error::msg(format!("cannot roll back to {}: it has no build", target.label()))
            .hint("`flynn release` lists the app's releases"));
    }
    let (to, from) = (release_id(&target), release_id(&current));
    let mut question = format!("Are you sure you want to rollback to release {to:?}?");
    if target.number != 0 {
        question = format!("{}  {}\n{question}", target.label(), target.description);
    }
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    context.stderr(format!("Rolling back to release {to} from {from}."))?;
    if target.number != 0 {
        context.stderr(format!("Deploying {} in place of {}.", target.label(), current.label()))?;
    }
    if let Some(id) = &target.id {
        let deployment =
            deploy::deploy(&controller, &app, id, current.id.as_ref(), context).await?;
        if let Some(deployed) = deployment.new_release.filter(|deployed| deployed != id) {
            let deployed = controller.release(&deployed).await?;
            let notices = managed_variables::rollback_notices(&target, &deployed);
            notices.iter().try_for_each(|notice| context.stderr(notice))?;
        }
    }
    context.stderr(format!("Successfully rolled back to release {to}."))
}

/// The last release that served traffic, other than the current one. Failed ones are skipped.
async fn previous(controller: &Controller, app: &str, current: &Release) -> Result<Release> {
    let served = match controller.served_releases(app).await {
        Ok(served) => served,
        // An older controller may not support this query.
        Err(error) if error.is_not_found() => controller.app_releases(app).await?,
        Err(error) => return Err(error.into()),
    };
    let previous = served.into_iter().find(|release| release.id != current.id);
    previous.ok_or_else(|| Error::verbatim("Not enough releases to perform a rollback."))
}
