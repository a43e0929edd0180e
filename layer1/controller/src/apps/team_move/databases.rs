//! Starts the operations that take a former team's access to an app's databases away.

use access::Role;
use controller_api::OperationKind::{Move, Rotate};
use controller_api::{
    App, AppMove, DatabaseEngine, EventType, ExposedDatabase, Operation, OperationRequest,
};
use kit_http::ApiError;

use crate::apps::author::Author;
use crate::apps::resources::{moves, operations, servers};
use crate::error::{Result, optional};
use crate::identity::accounts::scope;
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::{self, audit_draft};

/// Refuses a move whose database could not follow the app, because its target keeps an old copy. This calls that server,
/// so it runs before any lock is taken.
pub(super) async fn check_old_copies(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    team: &str,
) -> Result<()> {
    // The move itself refuses this caller.
    if caller.rights.role_on_team(team) < Some(Role::Admin) {
        return Ok(());
    }
    let client = controller.client().await?;
    let app = App { team: team.to_owned(), ..scope::app(&client, caller, app, Role::Admin).await? };
    let mut databases = Vec::new();
    for resource in store::resources::of_app(&client, &store::apps::id(&app)?).await? {
        let (Some(id), Some(provider)) = (&resource.id, &resource.provider) else { continue };
        let owned = store::resources::find(&client, id).await?;
        let is_own = moves::owner(&client, &owned, &app).await?.id == app.id;
        let provider = optional(store::providers::find(&client, provider.as_str()).await)?;
        let movable = provider.filter(|provider| is_own && moves::engine(&provider.name).is_ok());
        databases.extend(movable.map(|provider| (provider, owned.resource)));
    }
    drop(client);

    for (provider, database) in databases {
        if let Some(server) =
            servers::blocked_target(controller, &provider, &app, &database).await?
        {
            let text = format!(
                "cannot move the app's {0} database to {1}, which keeps an old copy of it: delete that copy with \
                 `flynn resource purge {0} {2} --server {1}`, and try again",
                provider.name, server.name, database.external_id
            );
            return Err(ApiError::conflict(text).into());
        }
    }
    Ok(())
}

/// Moves the servers of the app's Redis databases to its team, because their data cannot move to another server. The
/// rotation that follows replaces their jobs.
pub(super) async fn take_redis_servers(change: &mut Change<'_>, app: &App) -> Result<()> {
    let id = store::apps::id(app)?;
    for resource in store::resources::of_app(change.tx(), &id).await? {
        if resource.env.contains_key(DatabaseEngine::REDIS.marker) {
            store::former_teams::record_server(change, &resource).await?;
        }
    }
    for server_id in store::teams::take_redis_servers(change, &id, app.team_name()).await? {
        let server = store::apps::find(change.tx(), server_id.as_str()).await?;
        change.announce(Some(&server_id), EventType::App, &server_id, Op::Update, &server)?;
    }
    Ok(())
}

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
