//! `reset`: deletes all data of the app's database.

use super::{Attached, Selection, transfer};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::Progress;

pub(super) async fn run(db: Selection<'_>, yes: bool, context: &mut Context<'_>) -> Result<()> {
    let attached = Attached::find(db, context).await?;
    let Attached { controller, app, id, .. } = &attached;
    // The controller refuses it too, but only after the confirmation.
    if controller.app(app).await?.is_system() {
        return Err(Error::msg(format!(
            "cannot reset the database of {app}: it is part of the platform"
        )));
    }
    let database = attached.describe(db.engine, context).await?;
    if !yes
        && !context.confirm(&format!("Delete all data in {database}? This cannot be undone."))?
    {
        return Err(Error::msg("cancelled: nothing was deleted"));
    }
    let transfer = controller.reset_resource(app, id).await?;
    let finished = transfer::finish(async { Ok(transfer) }, &Progress::new(true), context).await;
    finished.map_err(|error| {
        error.hint("some or all of the data may be deleted: run the command again to finish")
    })?;
    context.stderr(format!("Deleted all data in {database}."))
}
