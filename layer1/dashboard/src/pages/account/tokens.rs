//! Tokens for scripts and CI.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{NewToken, Role, Token, duration};
use kit_http::routing::{get, post};

use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::pages::access::{Listing, Pager, Scope, Scoped as _, TokenExt as _};
use crate::ui::{Field, Form};
use crate::visitor::Api;
use crate::{Routes, ui};

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/account/tokens", get(show).merge(post(create)))
        .route("/tokens/{id}/revoke", post(revoke))
}

#[derive(Template)]
#[template(path = "account/tokens.html")]
struct TokensPage {
    page: Page,
    tokens: Vec<Token>,
    pager: Pager,
    /// The teams and apps on which the visitor has a role.
    scopes: Vec<Scope>,
}

impl TokensPage {
    fn scope_field(&self, form: &Form<'_>) -> Field {
        let field = form.field("scope", "Scope").option("", "Everything that you can access");
        self.scopes.iter().fold(field, |field, scope| field.option(scope.key(), scope.label()))
    }
}

async fn show(page: Page, Query(listing): Query<Listing>) -> View {
    let (mut tokens, teams) = tokio::try_join!(page.api.tokens(), page.api.teams())?;
    // A token without an owner has no user's page to appear on.
    tokens.retain(|token| !token.session && (token.is_owned_by(&page) || token.user.is_none()));
    let (tokens, pager) = listing.select(tokens, |token| &token.name);
    let granted =
        page.who.user.iter().flat_map(|user| &user.grants).filter_map(|it| it.app.clone());
    let apps = teams.iter().flat_map(|team| team.apps.iter().cloned()).chain(granted);
    let teams = teams.iter().map(|team| Scope::Team(team.name.clone()));
    let mut scopes: Vec<_> = teams.chain(apps.map(Scope::App)).collect();
    scopes.sort();
    scopes.dedup();
    render(&TokensPage { page, tokens, pager, scopes })
}

async fn create(Api(api): Api, fields: Fields) -> Result<Done> {
    let scope = fields.optional("scope").map_or(Ok(Scope::Cluster), Scope::from_key)?;
    let role =
        fields.optional("role").map(|_| fields.parse::<Role>("role", "a role")).transpose()?;
    if role.is_none() && scope != Scope::Cluster {
        return Err(Error::field("role", "Choose a role for a token of a team or an app."));
    }
    let lifetime =
        fields.optional("expires").map(|text| duration::parse(text, Some(duration::DAY)));
    let expires_in =
        lifetime.transpose().map_err(|_| Error::field("expires", "Choose a lifetime."))?;
    let (team, app) = scope.into_names();
    let name = fields.required("name")?.to_owned();
    let issued = api.create_token(&NewToken { name, team, app, role, expires_in }).await?;
    let expiry =
        issued.token.expires_at.map(|at| at.0.format(" It expires on %Y-%m-%d.").to_string());
    let (name, expiry) = (&issued.token.name, expiry.unwrap_or_default());
    Ok(Done::secret(format!("The token {name} is shown only once.{expiry}"), issued.secret))
}

async fn revoke(Api(api): Api, Path(id): Path<String>) -> Result<Done> {
    api.delete_token(&id).await?;
    Ok(Done::notice("Revoked. It no longer gives access."))
}
