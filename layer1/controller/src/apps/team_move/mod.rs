//! Moves an app to another team. Its own grants, tokens and invitations move with it.

mod checks;

use access::{Role, Scope};
use axum::extract::Path;
use controller_api::{App, AppMove, EventType, MovedApp};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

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
    Path(app): Path<String>,
    JsonBody(AppMove { team }): JsonBody<AppMove>,
) -> Result<Json<MovedApp>> {
    let mut client = controller.client().await?;
    let mut change = begin(&mut client, Some(&caller)).await?;
    let id = store::apps::id(&scope::app(change.tx(), &caller, &app, Role::Admin).await?)?;
    // Changes of routes take this lock first, and then refer to their app's row.
    store::routes::lock(&change).await?;
    let old = store::apps::lock(&change, &id).await?;
    let old_team = old.team_name().to_owned();
    if caller.rights.role_on_team(&old_team) < Some(Role::Admin) {
        let text = format!("moving an app requires the role admin on its team {old_team:?}");
        return Err(ApiError::forbidden(text).into());
    }
    scope::team(change.tx(), &caller, &team, Role::Admin).await?;
    if team == old_team {
        return Ok(Json(MovedApp { app: old, old_team, warnings: Vec::new() }));
    }
    audit::note("old_team", &old_team);
    checks::check(&controller, &change, &caller, &old, &team).await?;
    store::teams::move_app(&change, &id, &team).await?;
    quotas::check_moved_app(&change, &id).await?;
    let app = store::apps::find(change.tx(), id.as_str()).await?;
    let warnings = warnings(change.tx(), &app, &old_team).await?;
    change.announce(Some(&id), EventType::App, &id, Op::Update, &app)?;
    change.commit().await?;
    Ok(Json(MovedApp { app, old_team, warnings }))
}

async fn warnings(db: &impl GenericClient, app: &App, old_team: &str) -> Result<Vec<String>> {
    let id = store::apps::id(app)?;
    let mut warnings = Vec::new();
    if store::teams::has_running_jobs(db, &id).await? {
        warnings.push(format!(
            "running jobs stay in the network of team {old_team:?} until they are replaced: run \
             `flynn -a {} restart`",
            app.name
        ));
    }
    let has_tokens =
        store::tokens::reaching(db, app).await?.iter().any(|token| token.app.is_some());
    if has_tokens || !store::grants::of_scope(db, &Scope::App(id)).await?.is_empty() {
        warnings.push(format!(
            "roles and tokens on the app itself still apply: review them with `flynn -a {} access`",
            app.name
        ));
    }
    Ok(warnings)
}
