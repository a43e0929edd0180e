//! Teams with their members, apps and quotas.

use std::collections::BTreeMap;

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    DEFAULT_TEAM, Grant, Invitation, QuotaLimits, Role, SharedVariable, Team, TeamQuota, Token,
};
use kit_http::routing::{get, post};
use kit_units::{Bytes, parse_binary_size};

use super::{Listing, Pager, Scope, Scoped as _, TokenExt as _};
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{Command, Unit};
use crate::visitor::Api;
use crate::{Routes, ui};

/// How many apps a team's page names.
const LISTED_APPS: usize = 40;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/teams", get(list).merge(post(create)))
        .route("/teams/{team}", get(show))
        .route("/teams/{team}/quota", post(set_quota))
        .route("/teams/{team}/delete", post(delete))
}

#[derive(Template)]
#[template(path = "access/teams.html")]
struct TeamsPage {
    page: Page,
    teams: Vec<Team>,
    pager: Pager,
}

async fn list(page: Page, Query(listing): Query<Listing>) -> View {
    let (teams, pager) = listing.select(page.api.teams().await?, |team| &team.name);
    render(&TeamsPage { page, teams, pager })
}

#[derive(Template)]
#[template(path = "access/team.html")]
struct TeamPage {
    page: Page,
    name: String,
    apps: Vec<String>,
    scope: Scope,
    can_manage: bool,
    can_deploy: bool,
    variables: Vec<SharedVariable>,
    outdated: BTreeMap<String, Command>,
    grants: Vec<Grant>,
    invitations: Vec<Invitation>,
    tokens: Vec<Token>,
    /// Empty if the quota is unavailable.
    quotas: Vec<Quota>,
}

struct Quota {
    /// The name in the form and in the command.
    name: &'static str,
    label: &'static str,
    used: u64,
    limit: Option<u64>,
}

impl Quota {
    fn all(TeamQuota { limits, usage, .. }: &TeamQuota) -> Vec<Self> {
        let quotas = [
            ("apps", "Apps", usage.apps, limits.apps),
            ("memory", "Memory", usage.memory, limits.memory),
            ("databases", "Databases", usage.databases, limits.databases),
            ("disk", "Database disk", usage.database_disk, limits.database_disk),
        ];
        quotas.map(|(name, label, used, limit)| Self { name, label, used, limit }).into()
    }

    fn is_size(&self) -> bool {
        ["memory", "disk"].contains(&self.name)
    }

    fn format(&self, amount: u64) -> String {
        if self.is_size() { Unit::Bytes.format(amount as f64) } else { amount.to_string() }
    }

    fn used_text(&self) -> String {
        self.format(self.used)
    }

    fn limit_text(&self) -> String {
        self.limit.map_or("(no limit)".to_owned(), |limit| format!("of {}", self.format(limit)))
    }

    /// The limit without rounding, so that saving the form does not change it.
    fn input(&self) -> String {
        match self.limit {
            Some(limit @ 1..) if self.is_size() => Bytes(limit).to_string(),
            limit => limit.map(|limit| limit.to_string()).unwrap_or_default(),
        }
    }

    fn placeholder(&self) -> &'static str {
        if self.is_size() { "No limit, or a size such as 16GB" } else { "No limit" }
    }

    fn is_reached(&self) -> bool {
        self.limit.is_some_and(|limit| self.used >= limit)
    }
}

async fn show(page: Page, Path(name): Path<String>) -> View {
    let api = &page.api;
    let (team, quota, invitations, tokens, variables) = tokio::join!(
        api.team(&name),
        api.quota(&name),
        api.invitations(),
        api.tokens(),
        api.shared_env(&name)
    );
    let (Team { name, role, apps, members: grants, .. }, mut invitations, mut tokens) =
        (team?, invitations?, tokens?);
    let (scope, can_manage) = (Scope::Team(name.clone()), role >= Role::Admin);
    invitations.retain(|invitation| invitation.scope() == scope);
    tokens.retain(|token| can_manage && token.scope() == scope);
    let quotas = quota.as_ref().map(Quota::all).unwrap_or_default();
    let (variables, can_deploy) = (variables?, role >= Role::Deployer);
    let outdated = super::variables::outdated_apps(&variables);
    render(&TeamPage {
        page,
        name,
        apps,
        scope,
        can_manage,
        can_deploy,
        variables,
        outdated,
        grants,
        invitations,
        tokens,
        quotas,
    })
}

async fn create(Api(api): Api, fields: Fields) -> Result<Done> {
    let team = api.create_team(fields.required("name")?).await.map_err(Error::at("name"))?;
    Ok(Done::notice("The team was created.").go_to(Scope::Team(team.name).link()))
}

async fn set_quota(Api(api): Api, Path(team): Path<String>, fields: Fields) -> Result<Done> {
    let count =
        |name| fields.optional(name).map(|_| fields.parse(name, "a whole number")).transpose();
    let size = |name: &'static str| {
        fields.optional(name).map(|text| {
            let has_unit = text == "0" || text.ends_with(char::is_alphabetic);
            let bytes =
                parse_binary_size(text).filter(|_| has_unit).and_then(|it| it.try_into().ok());
            bytes.ok_or_else(|| Error::field(name, "Enter a size with a unit, such as 16GB."))
        })
    };
    let limits = QuotaLimits {
        apps: count("apps")?,
        memory: size("memory").transpose()?,
        databases: count("databases")?,
        database_disk: size("disk").transpose()?,
    };
    api.set_quota(&team, &limits).await?;
    Ok(Done::notice("The quota was saved."))
}

async fn delete(Api(api): Api, Path(team): Path<String>, fields: Fields) -> Result<Done> {
    fields.confirm(&team)?;
    match fields.has("destroy") {
        true => api.delete_team_confirmed(&team).await?,
        false => api.delete_team(&team).await?,
    }
    Ok(Done::notice(format!("The team {team} was deleted.")).go_to("/teams"))
}
