//! Lists and removes users.

use std::collections::BTreeMap;

use access::Scope;
use axum::extract::Path;
use controller_api::{Grant, User};
use kit_http::Json;
use kit_pg::GenericClient;
use serde_json::Value;

use super::{begin, done, grants, not_found, own_user, scope};
use crate::error::Result;
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::users::Account;

/// `GET /users`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<User>>> {
    let client = controller.client().await?;
    let filter = scope::visible_grants(&client, &caller).await?;
    let mut grants = BTreeMap::<String, Vec<Grant>>::new();
    for grant in store::grants::list(&client, &filter).await? {
        grants.entry(grant.user.clone()).or_default().push(grant);
    }
    let users = store::users::list(&client, &filter).await?.into_iter().map(|account| {
        let grants = grants.remove(&account.email).unwrap_or_default();
        to_wire(&caller, account, grants)
    });
    Ok(Json(users.collect()))
}

/// `GET /users/U`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<User>> {
    let client = controller.client().await?;
    let account = find(&client, &caller, &user).await?;
    Ok(Json(describe(&client, &caller, account).await?))
}

/// `DELETE /users/U`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<Value>> {
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let account = find(change.tx(), &caller, &user).await?;
    audit::note("user", &account.email);
    for grant in store::grants::of_user(change.tx(), &account.id).await? {
        match &grant.scope {
            Scope::Team(team) => audit::add_team(team),
            Scope::App(app) => audit::add_apps([app]),
            Scope::Cluster => {}
        }
    }
    if store::grants::role(change.tx(), &account.id, &Scope::Cluster).await?.is_some() {
        grants::require_other_cluster_admin(&controller, &change, &account).await?;
    }
    // With a link that they still hold, the user could return.
    store::invitations::delete_for(&change, &account.email).await?;
    store::users::delete(&change, &account.id).await?;
    change.commit().await?;
    Ok(done())
}

/// The user with this email address or ID, if the caller sees them.
pub(super) async fn find(db: &impl GenericClient, caller: &Caller, user: &str) -> Result<Account> {
    let filter = scope::visible_grants(db, caller).await?;
    store::users::find(db, &filter, user).await?.ok_or_else(|| not_found("user", user))
}

/// The user with the grants that the caller sees.
pub(super) async fn describe(
    db: &impl GenericClient,
    caller: &Caller,
    account: Account,
) -> Result<User> {
    let mut grants = store::grants::list(db, &scope::visible_grants(db, caller).await?).await?;
    grants.retain(|grant| grant.user == account.email);
    Ok(to_wire(caller, account, grants))
}

fn to_wire(caller: &Caller, account: Account, grants: Vec<Grant>) -> User {
    let sees_credentials = caller.is_cluster_admin() || own_user(caller) == Some(&account.id);
    let totp = sees_credentials.then_some(account.totp_secret.is_some());
    User {
        totp,
        recovery_codes: (totp == Some(true)).then_some(account.recovery_codes),
        has_password: sees_credentials.then_some(account.password_hash.is_some()),
        sso: sees_credentials.then_some(account.has_sso),
        id: account.id,
        email: account.email,
        verified: account.origin.is_verified,
        invited_by: account.origin.invited_by,
        grants,
        created_at: account.created_at,
    }
}
