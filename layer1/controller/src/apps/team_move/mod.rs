//! Moves an app to another team. Its own grants, tokens and invitations move with it.

mod checks;
mod databases;
mod jobs;
mod warnings;

use access::Role;
use axum::extract::Path;
use controller_api::{AppMove, EventType, ExposedDatabase, MovedApp};
use kit_http::{ApiError, Json};

use crate::apps::author::Author;
use crate::apps::quotas;
use crate::error::Result;
use crate::identity::accounts::{begin, scope};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Op;

/// `PUT /apps/A/team`
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(app): Path<String>,
    JsonBody(request): JsonBody<AppMove>,
) -> Result<Json<MovedApp>> {
    let team = request.team.clone();
    if request.move_databases {
        Box::pin(databases::check_old_copies(&controller, &caller, &app, &team)).await?;
    }
    let mut client = controller.client().await?;
    let mut change = begin(&mut client, Some(&caller)).await?;
    let id = store::apps::id(&scope::app(change.tx(), &caller, &app, Role::Admin).await?)?;
    // Changes of routes take this lock first, and then refer to their app's row.
    store::routes::lock(&change).await?;
    if request.move_databases || request.rotate_passwords {
        // The start of another operation takes this lock first too.
        store::operations::lock_starts(&change).await?;
    }
    let old = store::apps::lock(&change, &id).await?;
    let old_team = old.team_name().to_owned();
    if caller.rights.role_on_team(&old_team) < Some(Role::Admin) {
        let text = format!("moving an app requires the role admin on its team {old_team:?}");
        return Err(ApiError::forbidden(text).into());
    }
    scope::team(change.tx(), &caller, &team, Role::Admin).await?;
    let is_moved = team != old_team;
    if is_moved {
        audit::note("old_team", &old_team);
        audit::add_team(&old_team);
        checks::check(&controller, &change, &caller, &old, &team).await?;
        store::teams::move_app(&change, &id, &team).await?;
        quotas::check_moved_app(&change, &id).await?;
        store::former_teams::record(&change, &id, &old_team).await?;
    }
    let app = store::apps::find(change.tx(), id.as_str()).await?;
    if request.move_databases && request.rotate_passwords {
        Box::pin(databases::take_redis_servers(&mut change, &app)).await?;
    }
    let mut exposed = store::former_teams::exposed(change.tx(), Some(&id)).await?;
    let started = databases::secure(&change, &caller, &author, &app, &request, &mut exposed);
    let operations = Box::pin(started).await?;
    let mut warnings = warnings::of_databases(&app, &exposed);
    let mut restart = None;
    if is_moved {
        warnings.extend(warnings::of_app(change.tx(), &app, &old_team).await?);
        change.announce(Some(&id), EventType::App, &id, Op::Update, &app)?;
        restart = Box::pin(jobs::replace(&mut change, &app, &operations)).await?;
    }
    change.commit().await?;
    Ok(Json(MovedApp { app, old_team, warnings, exposed, operations, restart }))
}

/// `GET /exposed-databases`
pub(crate) async fn list_exposed(controller: Controller) -> Result<Json<Vec<ExposedDatabase>>> {
    store::former_teams::exposed(&controller.client().await?, None).await.map(Json)
}
