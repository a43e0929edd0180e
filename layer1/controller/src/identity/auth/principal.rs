//! Turns a caller into its stored form and back, for work that runs after the request: builds, webhooks and schedules.

use std::time::Duration;

use access::{Rights, Role};
use chrono::Utc;
use controller_api::App;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::revocation::Watch;
use super::{Caller, Identity, TOKEN_PREFIX, digest, new_secret};
use crate::error::{Result, optional};
use crate::store;
use crate::store::access::{Token, User};
use crate::store::change::Change;
use crate::store::delegation::{Holder, Principal};

/// The token ID of a caller that stands for a user without being one of the user's tokens.
const NO_TOKEN: &str = "00000000-0000-0000-0000-000000000000";

impl Principal {
    pub(crate) fn new(caller: &Caller) -> Self {
        let holder = match &caller.identity {
            Identity::Token(Token { principal: Some(principal), .. }) => return principal.clone(),
            Identity::Token(Token { is_session: true, user: Some(user), .. }) => {
                Holder::User { id: user.id.clone() }
            }
            Identity::Token(token) => Holder::Token { id: token.id.clone() },
            Identity::ClusterKey | Identity::Component(_) => Holder::Key,
            Identity::Anonymous | Identity::Build(_) => Holder::Nobody,
        };
        Self { name: caller.name(), holder }
    }

    pub(crate) fn of_user(user: User) -> Self {
        Self { name: user.email, holder: Holder::User { id: user.id } }
    }

    /// The caller with the current rights. None if the user was deleted, or the token was revoked or has expired.
    pub(crate) async fn caller(&self, db: &impl GenericClient) -> Result<Option<Caller>> {
        let found = match &self.holder {
            Holder::Key => {
                return Ok(Some(Caller::without_token(Identity::ClusterKey, Watch::detached())));
            }
            Holder::Nobody => None,
            Holder::Token { id } => store::delegation::token(db, id).await?,
            Holder::User { id } => store::delegation::user(db, id).await?.map(|(user, grants)| {
                let token = Token {
                    id: NO_TOKEN.to_owned(),
                    name: String::new(),
                    is_session: true,
                    user: Some(user),
                    expires_at: None,
                    principal: None,
                };
                (token, Rights { grants, limit: None })
            }),
        };
        Ok(found
            .map(|(token, rights)| Caller::new(Identity::Token(token), rights, Watch::detached())))
    }

    /// Creates an unlisted token with the principal's role on one app, and returns its secret. The token loses the role
    /// when the principal does. None if the principal has no role on the app. A project app deploys other apps, so its
    /// token has the principal's role on the team, if that allows deploying.
    pub(crate) async fn delegate(
        &self,
        change: &Change<'_>,
        app: &AppId,
        purpose: &str,
        lifetime: Duration,
    ) -> Result<Option<String>> {
        let Some(caller) = self.caller(change.tx()).await? else { return Ok(None) };
        let Some(role) = caller.role_on_app_id(change.tx(), app).await? else { return Ok(None) };
        let project = optional(store::apps::find(change.tx(), app.as_str()).await)?;
        let team = project.as_ref().filter(|app| app.is_project_app()).map(App::team_name);
        let team_role = team.and_then(|team| caller.rights.role_on_team(team));
        let team_role = team_role.filter(|role| *role >= Role::Deployer);
        let own = caller.token().filter(|token| !token.is_session);
        let expires_at = Utc::now() + lifetime;
        let token = store::delegation::NewToken {
            name: &format!("{} ({purpose})", self.name),
            principal: self,
            user: caller.user().map(|user| user.id.as_str()),
            creator: own.map(|token| token.id.as_str()),
            app: team_role.is_none().then_some(app),
            team: team.filter(|_| team_role.is_some()),
            role: team_role.unwrap_or(role).min(Role::Admin),
            expires_at: own
                .and_then(|own| own.expires_at)
                .map_or(expires_at, |at| at.min(expires_at)),
        };
        let secret = new_secret(TOKEN_PREFIX);
        store::delegation::insert(change, &token, &digest(&secret)).await?;
        Ok(Some(secret))
    }
}
