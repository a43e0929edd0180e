//! Gives, changes and removes roles on apps, teams and the cluster.

use axum::Router;
use axum::extract::Path;
use controller_api::GrantUpdate;
use kit_http::routing::post;

use super::Scope;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::Page;
use crate::ui;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/grants/{scope}", post(add))
        .route("/grants/{scope}/{user}/set", post(change))
        .route("/grants/{scope}/{user}/remove", post(remove))
}

async fn add(page: Page, Path(scope): Path<String>, fields: Fields) -> Result<Done> {
    let user = fields.required("email")?;
    match page.api.user(user).await {
        Err(error) if error.is_not_found() => Err(Error::field(
            "email",
            "No user with this address is visible to you. Invite them instead.",
        )),
        found => set(&page, &Scope::from_key(&scope)?, &found?.email, &fields).await,
    }
}

async fn change(
    page: Page,
    Path((scope, user)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    set(&page, &Scope::from_key(&scope)?, &user, &fields).await
}

async fn set(page: &Page, scope: &Scope, user: &str, fields: &Fields) -> Result<Done> {
    let update =
        GrantUpdate { role: fields.parse("role", "a role")?, confirm: fields.has("vouch") };
    let grant = match scope {
        Scope::Cluster => page.api.add_cluster_admin(user, &update).await?,
        Scope::Team(team) => page.api.set_team_member(team, user, &update).await?,
        Scope::App(app) => page.api.set_app_access(app, user, &update).await?,
    };
    Ok(done(page, scope, user, format!("{user} now has the role {} on {scope}.", grant.role)))
}

async fn remove(page: Page, Path((scope, user)): Path<(String, String)>) -> Result<Done> {
    let scope = Scope::from_key(&scope)?;
    let removed = match &scope {
        Scope::Cluster => page.api.remove_role(None, &user).await?,
        Scope::Team(team) => page.api.remove_role(Some(team.as_str()), &user).await?,
        Scope::App(app) => page.api.remove_app_access(app, &user).await?,
    };
    let mut sentences = vec![format!("{user} no longer has a role on {scope}.")];
    sentences.extend(removed.effects());
    sentences.extend(removed.warnings.iter().map(|text| format!("{}.", ui::plain(text))));
    Ok(done(&page, &scope, &user, sentences.join(" ")))
}

/// Visitors who reduce their own role may lose access to the form's page.
fn done(page: &Page, scope: &Scope, user: &str, notice: String) -> Done {
    let may_lose_page = page.is_user(user) && (!page.who.cluster_admin || *scope == Scope::Cluster);
    if may_lose_page { Done::notice(notice).go_to("/") } else { Done::notice(notice) }
}
