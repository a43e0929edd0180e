//! `reset`: deletes all data of the app's database.

use super::{Attached, Selection, transfer};
use crate::context::Context;
use crate::error::requests::request_failed;
use crate::error::{Error, Result};
use crate::progress::Progress;

pub(super) async fn run(db: Selection<'_>, yes: bool, context: &mut Context<'_>) -> Result<()> {
    let Attached { controller, app, id, .. } = Attached::find(db, context).await?;
    // The controller refuses it too, but only after the confirmation.
    if controller.app(&app).await?.is_system() {
        return Err(Error::msg(format!(
            "cannot reset the database of {app}: it is part of the platform"
        )));
    }
    let info = controller.resource_info(&app, &id).await.map_err(request_failed)?;
    let name = if info.variables.is_empty() { id.to_string() } else { info.variables.join(", ") };
    let database = format!("the {} database of {app} ({name})", db.engine.title);
    if !info.shared_with.is_empty() {
        let others = info.shared_with.join(", ");
        context.stderr(format!("warning: other apps also use this database: {others}"))?;
    }
    if !yes
        && !context.confirm(&format!("Delete all data in {database}? This cannot be undone."))?
    {
        return Err(Error::msg("cancelled: nothing was deleted"));
    }
    let transfer = controller.reset_resource(&app, &id).await.map_err(request_failed)?;
    let finished = transfer::finish(async { Ok(transfer) }, &Progress::new(true), context).await;
    finished.map_err(|error| {
        error
            .plain()
            .hint("some or all of the data may be deleted: run the command again to finish")
    })?;
    context.stderr(format!("Deleted all data in {database}."))
}
