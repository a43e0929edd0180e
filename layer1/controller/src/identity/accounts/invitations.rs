//! Issues, lists and revokes invitations and password resets.

use access::{Role, Scope};
use axum::extract::Path;
use chrono::{DateTime, TimeDelta, Utc};
use controller_api::{Invitation, IssuedInvitation, NewInvitation};
use kit_http::{ApiError, Json};
use serde_json::Value;

use super::{begin, done, input, not_found, own_user, require_unlimited, scope, users};
use crate::error::Result;
use crate::identity::audit;
use crate::identity::auth::{self, Caller};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::rows;

const CODE_PREFIX: &str = "invite_";
const DEFAULT_LIFETIME: TimeDelta = TimeDelta::days(7);
const MAX_LIFETIME: TimeDelta = TimeDelta::days(30);
const RESET_LIFETIME: TimeDelta = TimeDelta::days(1);
const MAX_PER_INVITER: i64 = 100;

/// `GET /invitations`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Invitation>>> {
    let client = controller.client().await?;
    let filter = scope::administered(&client, &caller).await?;
    store::invitations::list(&client, &filter, None).await.map(Json)
}

/// `POST /invitations`. The response does not tell whether the address has an account.
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    JsonBody(body): JsonBody<NewInvitation>,
) -> Result<Json<IssuedInvitation>> {
    let NewInvitation { email, team, app, role, expires_in } = body;
    let email = input::email(&email)?;
    let expires_at = match expires_in {
        Some(seconds) => input::expiry(seconds, MAX_LIFETIME)?,
        None => Utc::now() + DEFAULT_LIFETIME,
    };
    scope::check_role(team.is_none() && app.is_none(), role)?;
    audit::note("user", &email);
    audit::note("role", role);
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let target = (team.as_deref(), app.as_deref());
    let scope = scope::resolve(change.tx(), &caller, target, Role::Admin).await?;
    if scope == Scope::Cluster {
        caller.require_cluster_admin("inviting a cluster admin")?;
    }
    require_unlimited(&caller, "create invitations")?;
    issue(&controller, change, &caller, &email, (&scope, Some(role)), expires_at).await
}

/// `POST /users/U/reset`. Nothing changes until the link is used.
pub(crate) async fn create_reset(
    controller: Controller,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<IssuedInvitation>> {
    require_unlimited(&caller, "reset passwords")?;
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let email = users::find(change.tx(), &caller, &user).await?.email;
    audit::note("user", &email);
    let expires_at = Utc::now() + RESET_LIFETIME;
    issue(&controller, change, &caller, &email, (&Scope::Cluster, None), expires_at).await
}

async fn issue(
    controller: &Controller,
    change: Change<'_>,
    caller: &Caller,
    email: &str,
    (scope, role): (&Scope, Option<Role>),
    expires_at: DateTime<Utc>,
) -> Result<Json<IssuedInvitation>> {
    let (inviter_id, invited_by) = (own_user(caller), &caller.name());
    let new = store::invitations::NewInvitation {
        email,
        scope,
        role,
        inviter_id,
        invited_by,
        credential: caller.token(),
        expires_at,
    };
    let code = auth::new_secret(CODE_PREFIX);
    let invitation = store::invitations::replace(&change, &new, &auth::digest(&code)).await?;
    // Resets are exempt, so that access can always be restored. There is at most one per user.
    if role.is_some() && store::invitations::count(change.tx(), inviter_id).await? > MAX_PER_INVITER
    {
        let text = format!(
            "you have {MAX_PER_INVITER} pending invitations, which is the limit: revoke one first"
        );
        return Err(ApiError::conflict(text).into());
    }
    audit::note("invitation", &invitation.id);
    let dashboard = store::dashboard::url(change.tx()).await?;
    change.commit().await?;
    let domain = controller.config().default_route_domain.as_ref();
    let origin = dashboard.or(domain.map(|domain| format!("https://controller.{domain}")));
    // Browsers do not send the fragment, so the code reaches no access log.
    let url = origin.map(|origin| format!("{origin}/invite#{code}"));
    Ok(Json(IssuedInvitation { invitation, code, url }))
}

/// `DELETE /invitations/ID`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Value>> {
    let missing = || not_found("invitation", &id);
    let uuid = rows::uuid_form(&id).ok_or_else(missing)?;
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let filter = scope::administered(change.tx(), &caller).await?;
    let found = store::invitations::list(change.tx(), &filter, Some(&uuid)).await?.pop();
    let invitation = found.ok_or_else(missing)?;
    note(&change, &invitation).await?;
    store::invitations::delete(&change, &invitation.id).await?;
    change.commit().await?;
    Ok(done())
}

/// Adds a stored invitation to the request's audit entry.
pub(super) async fn note(change: &Change<'_>, invitation: &Invitation) -> Result<()> {
    let Invitation { id, email, team, app, role, .. } = invitation;
    audit::note("invitation", id);
    audit::note("user", email);
    scope::note(change.tx(), (team.as_deref(), app.as_deref()), *role).await
}
