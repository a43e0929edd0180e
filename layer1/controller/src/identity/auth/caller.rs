//! The sender of a request, and the checks that handlers make for the objects in it.

use std::collections::BTreeMap;

use access::{AppRef, Denied, Rights, Role, Scope};
use axum::extract::FromRequestParts;
use axum::response::Response;
use controller_api::App;
use http::request::Parts;
use kit_auth::BuildScope;
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::revocation::Watch;
use crate::error::{Error, Result};
use crate::store;
use crate::store::access::{Token, User};

#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    pub(crate) rights: Rights,
    pub(super) watch: Watch,
}

#[derive(Clone, Debug)]
pub(crate) enum Identity {
    Anonymous,
    ClusterKey,
    /// A part of the platform, by name.
    Component(String),
    Build(BuildScope),
    Token(Token),
}

/// The caller's roles on the apps that exist. None for a cluster admin.
#[derive(Clone, Debug)]
pub(crate) struct Visible(Option<BTreeMap<AppId, Role>>);

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        parts.extensions.get().cloned().ok_or_else(super::unauthorized)
    }
}

impl Caller {
    pub(super) fn new(identity: Identity, rights: Rights, watch: Watch) -> Self {
        Self { identity, rights, watch }
    }

    pub(super) fn without_token(identity: Identity, watch: Watch) -> Self {
        let rights = match identity {
            Identity::ClusterKey | Identity::Component(_) => Rights::all(),
            Identity::Anonymous | Identity::Build(_) | Identity::Token(_) => Rights::none(),
        };
        Self::new(identity, rights, watch)
    }

    /// The controller itself, for steps that it takes after it has authorized the operation.
    pub(crate) fn platform() -> Self {
        Self::without_token(
            Identity::Component(super::keys::COMPONENT.to_owned()),
            Watch::detached(),
        )
    }

    /// The name in the audit log and in releases.
    pub(crate) fn name(&self) -> String {
        match &self.identity {
            Identity::Anonymous => "anonymous".to_owned(),
            Identity::ClusterKey => "cluster key".to_owned(),
            Identity::Component(name) => name.clone(),
            Identity::Build(_) => "build".to_owned(),
            Identity::Token(token) if token.principal.is_some() => token.name.clone(),
            Identity::Token(token) => match &token.user {
                Some(user) if token.is_session => user.email.clone(),
                Some(user) => format!("{} (token {})", user.email, token.name),
                None => format!("token {}", token.name),
            },
        }
    }

    pub(crate) fn token(&self) -> Option<&Token> {
        if let Identity::Token(token) = &self.identity { Some(token) } else { None }
    }

    pub(crate) fn user(&self) -> Option<&User> {
        self.token()?.user.as_ref()
    }

    /// Whether the caller has a key or a token, as opposed to a build token or no credential.
    pub(crate) fn is_authenticated(&self) -> bool {
        !matches!(self.identity, Identity::Anonymous | Identity::Build(_))
    }

    pub(crate) fn is_cluster_admin(&self) -> bool {
        self.rights.is_cluster_admin()
    }

    /// `what` is the subject of the error message, such as "the field omni".
    pub(crate) fn require_cluster_admin(&self, what: &str) -> Result<()> {
        if self.is_cluster_admin() {
            return Ok(());
        }
        Err(forbidden(format!("{what} requires the role cluster-admin"), Role::ClusterAdmin))
    }

    pub(crate) fn role_on(&self, app: &App) -> Option<Role> {
        let Some(id) = &app.id else {
            return self.is_cluster_admin().then_some(Role::ClusterAdmin);
        };
        self.rights.role_on_app(AppRef { id, team: app.team_name(), is_system: app.is_system() })
    }

    pub(crate) fn can(&self, app: &App, role: Role) -> bool {
        self.role_on(app) >= Some(role)
    }

    /// Fails with `NotFound` for a hidden app. After it succeeds, losing the role ends the request's streams.
    pub(crate) fn require(&self, app: &App, role: Role) -> Result<()> {
        let has = self.role_on(app);
        access::require(has, role).map_err(|denied| refused(denied, "app", &app.name))?;
        if let Some((id, has)) = app.id.as_ref().zip(has) {
            self.watch.depend_on(id, has);
        }
        Ok(())
    }

    /// Does not check that the team exists.
    pub(crate) fn require_team(&self, team: &str, role: Role) -> Result<()> {
        access::require(self.rights.role_on_team(team), role)
            .map_err(|denied| refused(denied, "team", team))
    }

    /// The teams on which the caller is an admin, through a grant on the team or a token for it.
    pub(crate) fn administered_teams(&self) -> Vec<String> {
        let grants = self.rights.grants.iter().chain(&self.rights.limit);
        let teams = grants.filter_map(|grant| match &grant.scope {
            Scope::Team(team) => Some(team.clone()),
            Scope::Cluster | Scope::App(_) => None,
        });
        teams.filter(|team| self.rights.role_on_team(team) >= Some(Role::Admin)).collect()
    }

    /// Looks up an app on which the caller has at least `role`.
    pub(crate) async fn app(
        &self,
        db: &impl GenericClient,
        id_or_name: &str,
        role: Role,
    ) -> Result<App> {
        let app = store::apps::find(db, id_or_name).await?;
        self.require(&app, role)?;
        Ok(app)
    }

    /// The role on an app, even if it was deleted.
    pub(crate) async fn role_on_app_id(
        &self,
        db: &impl GenericClient,
        id: &AppId,
    ) -> Result<Option<Role>> {
        if self.is_cluster_admin() {
            return Ok(Some(Role::ClusterAdmin));
        }
        let app = store::access::app(db, id).await?;
        Ok(app.and_then(|app| self.rights.role_on_app(app.as_app_ref())))
    }

    pub(crate) async fn visible(&self, db: &impl GenericClient) -> Result<Visible> {
        if self.is_cluster_admin() {
            return Ok(Visible(None));
        }
        let apps = store::access::apps_in_scope(db, &self.rights.grants).await?;
        let roles = apps.into_iter().filter_map(|app| {
            let role = self.rights.role_on_app(app.as_app_ref())?;
            Some((app.id, role))
        });
        Ok(Visible(Some(roles.collect())))
    }
}

impl Visible {
    pub(crate) const ALL: Self = Self(None);

    /// Whether the caller also sees objects without an app.
    pub(crate) fn is_all(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn role(&self, app: &AppId) -> Option<Role> {
        self.0.as_ref().map_or(Some(Role::ClusterAdmin), |roles| roles.get(app).copied())
    }

    pub(crate) fn can(&self, app: &AppId, role: Role) -> bool {
        self.role(app) >= Some(role)
    }

    /// The IDs for a query's filter. None stands for all apps.
    pub(crate) fn ids(&self) -> Option<Vec<String>> {
        self.ids_with(Role::Viewer)
    }

    /// Like [`Self::ids`], for the apps on which the caller has at least `role`.
    pub(crate) fn ids_with(&self, role: Role) -> Option<Vec<String>> {
        let roles = self.0.as_ref()?.iter().filter(|(_, has)| **has >= role);
        Some(roles.map(|(id, _)| id.to_string()).collect())
    }
}

pub(crate) fn refused(denied: Denied, kind: &str, name: &str) -> Error {
    match denied {
        Denied::Hidden => Error::NotFound,
        Denied::Needs { needed, has } => forbidden(
            format!("this requires the role {needed} on {kind} {name:?}, but your role is {has}"),
            needed,
        ),
    }
}

fn forbidden(message: String, needed: Role) -> Error {
    ApiError::forbidden(message).with_detail(serde_json::json!({ "role": needed })).into()
}
