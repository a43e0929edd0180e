//! Who may do what: users, teams, roles, invitations and the audit log.

mod app;
mod audit;
mod grants;
mod invitations;
pub(crate) mod listing;
mod scope;
mod sso;
mod teams;
mod users;
mod variables;

use chrono::Utc;
use controller_api::{Role, Token};

pub(super) use self::listing::{Listing, Pager};
pub(super) use self::scope::{Scope, Scoped};
use crate::Routes;
use crate::page::Page;
use crate::ui::{Field, Form};

pub(super) fn routes() -> Routes {
    let pages = app::routes().merge(audit::routes()).merge(teams::routes()).merge(users::routes());
    pages
        .merge(grants::routes())
        .merge(invitations::routes())
        .merge(variables::routes())
        .merge(sso::routes())
}

/// What a role allows, to follow "can".
pub(super) fn describe_role(role: impl std::borrow::Borrow<Role>) -> &'static str {
    match role.borrow() {
        Role::Viewer => "see state, logs and metrics, but no secrets",
        Role::Deployer => "deploy, scale, run commands, and read and set variables",
        Role::Admin => "deploy, read variables, and manage domains, databases and access",
        Role::ClusterAdmin => "do everything, like root on every host",
    }
}

fn role_field(form: &Form<'_>) -> Field {
    let field = form.field("role", "Role").options([Role::Viewer, Role::Deployer, Role::Admin]);
    field.hint(
        "Viewers see no secrets. Deployers run code and read variables. Admins also manage domains, databases and access.",
    )
}

pub(super) trait TokenExt {
    fn is_expired(&self) -> bool;
    fn is_owned_by(&self, page: &Page) -> bool;
    /// Whether it is the session of this request.
    fn is_used_by(&self, page: &Page) -> bool;
    /// An app's admins also see tokens that cover more than the app, but cannot revoke them.
    fn is_revocable_by(&self, page: &Page) -> bool;
}

impl TokenExt for Token {
    fn is_expired(&self) -> bool {
        self.expires_at.is_some_and(|at| at.0 <= Utc::now())
    }

    fn is_owned_by(&self, page: &Page) -> bool {
        self.user.as_ref().is_some_and(|user| page.is_user(user))
    }

    fn is_used_by(&self, page: &Page) -> bool {
        page.who.token.as_ref().is_some_and(|own| own.id == self.id)
    }

    fn is_revocable_by(&self, page: &Page) -> bool {
        let mut grants = page.who.user.iter().flat_map(|user| &user.grants);
        let is_admin = page.who.cluster_admin
            || self.app.is_some()
            || grants.any(|grant| grant.role >= Role::Admin && grant.scope() == self.scope());
        (is_admin || self.is_owned_by(page)) && !self.is_used_by(page)
    }
}
