//! Starts the operations that take a former team's access to an app's databases away.

use controller_api::OperationKind::{Move, Rotate};
use controller_api::{App, AppMove, ExposedDatabase, Operation, OperationRequest};
use kit_http::ApiError;

use crate::apps::author::Author;
use crate::apps::resources::operations;
use crate::error::Result;
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::store::change::Change;
use crate::store::{self, audit_draft};

/// Queues what the request asks for, and removes from `exposed` what those operations resolve. A database moves first, so
/// that the former team's server never gets the new password. The rotation also runs if the move fails.
pub(super) async fn secure(
    change: &Change<'_>,
    caller: &Caller,
    author: &Author,
    app: &App,
    request: &AppMove,
    exposed: &mut Vec<ExposedDatabase>,
) -> Result<Vec<Operation>> {
    let mut started = Vec::new();
    for database in exposed.iter_mut() {
        let mut kinds = Vec::new();
        if request.move_databases && database.can_move() {
            // Its server has had the current password, also after a rotation.
            let team =
                database.server_team.take().filter(|it| !database.password_teams.contains(it));
            database.password_teams.extend(team);
            kinds.push(Move);
        }
        if request.rotate_passwords && !database.password_teams.is_empty() {
            database.password_teams.clear();
            kinds.push(Rotate);
        }
        // An older worker would run both at once.
        if kinds.len() > 1 && store::deployments::is_controller_updating(change).await? {
            let text = "cannot move databases and rotate their passwords while the controller is being deployed: try \
                 again afterwards";
            return Err(ApiError::conflict(text).into());
        }
        let mut earlier = None;
        for kind in kinds {
            let step = OperationRequest::for_resource(kind, &database.provider, &database.resource);
            let queued =
                operations::queue_after(change, caller, author, app, step, earlier.as_ref());
            // The notes of several operations would overwrite each other.
            let operation = audit_draft::scope(None, Box::pin(queued)).await?;
            started.push(operation.clone());
            earlier = Some(operation);
        }
    }
    exposed.retain(|it| it.server_team.is_some() || !it.password_teams.is_empty());
    let notes = Vec::from_iter(started.iter().map(|it| format!("{} {}", it.kind, it.id)));
    audit::note("operations", Some(&notes).filter(|it| !it.is_empty()));
    Ok(started)
}
