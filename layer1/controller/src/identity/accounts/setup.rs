//! The first cluster admin. While no user has that role, the holder of a setup link can create an account with it.

use access::{Role, Scope};
use chrono::{TimeDelta, Utc};
use controller_api::{
    Dashboard, FirstAdmin, InvitationCode, IssuedToken, REASON_ADMIN_EXISTS, SetupLink,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use serde_json::Value;

use super::attempts::ClientAddress;
use super::password::Hasher;
use super::{begin, done, input, require_unlimited, sessions};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::{self, Caller};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::users::Origin;

const CODE_PREFIX: &str = "setup_";
const LIFETIME: TimeDelta = TimeDelta::days(1);

/// `GET /dashboard`
pub(crate) async fn dashboard(controller: Controller) -> Result<Json<Dashboard>> {
    Ok(Json(Dashboard { url: store::dashboard::url(&controller.client().await?).await? }))
}

/// `POST /setup/link`
pub(crate) async fn create_link(controller: Controller, caller: Caller) -> Result<Json<SetupLink>> {
    require_unlimited(&caller, "create a setup link")?;
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    require_no_admin(change.tx()).await?;
    let code = auth::new_secret(CODE_PREFIX);
    let (digest, expires_at) = (auth::digest(&code), Utc::now() + LIFETIME);
    let expires_at =
        store::dashboard::replace_setup_link(&change, &digest, &caller.name(), expires_at).await?;
    let url = store::dashboard::url(change.tx()).await?.map(|url| format!("{url}/setup#{code}"));
    change.commit().await?;
    Ok(Json(SetupLink { code, url, expires_at }))
}

/// `POST /setup/inspect`
pub(crate) async fn inspect(
    controller: Controller,
    JsonBody(InvitationCode { code }): JsonBody<InvitationCode>,
) -> Result<Json<Value>> {
    issuer(&controller.client().await?, &code).await?;
    Ok(done())
}

/// `POST /setup/accept`
pub(crate) async fn accept(
    controller: Controller,
    address: ClientAddress,
    JsonBody(FirstAdmin { code, email, password, name }): JsonBody<FirstAdmin>,
) -> Result<Json<IssuedToken>> {
    // Checked before the lock too, so that only the link's holder can make the server hash a password.
    issuer(&controller.client().await?, &code).await?;
    let (email, name) = (input::email(&email)?, sessions::name(name.as_deref())?);
    input::new_password("password", &password)?;
    let hash = Hasher::acquire(&controller, &address).await?.hash(&password).await?;

    let mut client = controller.client().await?;
    let change = begin(&mut client, None).await?;
    let invited_by = issuer(change.tx(), &code).await?;
    if store::users::with_email(change.tx(), &email).await?.is_some() {
        let what = "already has an account: choose another address, or run \
             `flynn-host restore-access --admin EMAIL` on a host";
        return Err(Error::field("email", what));
    }
    audit::note("user", &email);
    audit::note("invited_by", &invited_by);
    let origin = Origin { is_verified: true, invited_by, inviter_id: None };
    let account = store::users::create_or_reset(&change, &email, &hash, &origin).await?;
    // A trigger deletes the link.
    store::grants::set(&change, &account.id, &Scope::Cluster, Role::ClusterAdmin).await?;
    sessions::start(change, &account, name, &address).await
}

/// Who issued the link with this code. Fails if it cannot be used.
async fn issuer(db: &impl GenericClient, code: &str) -> Result<String> {
    // In this order, because creating the first admin deletes the link: the loser of a race gets the right error.
    let issuer = store::dashboard::setup_link_issuer(db, &auth::digest(code)).await?;
    require_no_admin(db).await?;
    issuer.ok_or_else(|| {
        let text = "the link is incomplete, expired or replaced by a newer one: \
             run `flynn dashboard --setup` for a new one";
        ApiError::object_not_found(text).with_missing_kind("setup link").into()
    })
}

async fn require_no_admin(db: &impl GenericClient) -> Result<()> {
    if store::grants::count_cluster_admins(db).await? == 0 {
        return Ok(());
    }
    let text = "the cluster already has an admin: log in, or ask that admin for an invitation";
    Err(ApiError::conflict(text).with_reason(REASON_ADMIN_EXISTS).into())
}
