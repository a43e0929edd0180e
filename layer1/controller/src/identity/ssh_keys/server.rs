//! The host key that all gitreceive jobs share, and the exchange of a client's key for a token.

use std::time::Duration;

use controller_api::{Role, RouteKind, SSH_SERVICE, SshLogin, SshSecret, SshServer};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use serde_json::Value;

use super::format;
use crate::error::{Error, Result};
use crate::identity::auth;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;

/// Longer than gitreceive lets a push take.
const TOKEN_LIFETIME: Duration = Duration::from_secs(70 * 60);

/// `GET /ssh`
pub(crate) async fn get(controller: Controller) -> Result<Json<SshServer>> {
    let client = controller.client().await?;
    let (public_key, fingerprint) = format::public_part(&stored_key(&client).await?)?;
    let routes = store::routes::list(&client).await?.into_iter();
    let routes =
        routes.filter(|route| route.kind == RouteKind::Tcp && route.service == SSH_SERVICE);
    let port = routes.map(|route| route.port).min();
    let address = controller.config().default_route_domain.as_ref().zip(port);
    let url = address.map(|(domain, port)| format!("ssh://git@{domain}:{port}"));
    Ok(Json(SshServer { url, public_key, fingerprint }))
}

/// `GET /ssh/host-key`
pub(crate) async fn host_key(controller: Controller) -> Result<Json<SshSecret>> {
    Ok(Json(SshSecret { secret: stored_key(&controller.client().await?).await? }))
}

/// The key is created at first use.
async fn stored_key(db: &impl GenericClient) -> Result<String> {
    if let Some(key) = store::ssh_keys::host_key(db).await? {
        return Ok(key);
    }
    store::ssh_keys::insert_host_key(db, &format::generate()?).await?;
    store::ssh_keys::host_key(db).await?.ok_or(Error::NotFound)
}

/// `POST /ssh/logins`. The token may be a viewer's: gitreceive authorizes the request with it, as it does over HTTPS.
pub(crate) async fn login(
    controller: Controller,
    JsonBody(SshLogin { fingerprint, app }): JsonBody<SshLogin>,
) -> Result<Json<SshSecret>> {
    // Anybody who connects can cause this lookup.
    let lookups = controller.shared::<auth::Lookups>();
    let _permit = lookups.acquire(None).await;
    let mut client = controller.client().await?;
    let found = store::ssh_keys::owner(&client, &fingerprint).await?;
    let (key, user) = found.ok_or_else(super::missing)?;
    let Some(name) = app.as_deref() else {
        return Ok(Json(SshSecret::default()));
    };
    let missing = || {
        let error = ApiError::object_not_found(format!("app {name:?} not found"));
        Error::from(error.with_missing_kind("app"))
    };
    let (principal, change) = (Principal::of_user(user), Change::begin(&mut client).await?);
    let caller = principal.caller(change.tx()).await?.ok_or_else(super::missing)?;
    let app = caller.app(change.tx(), name, Role::Viewer).await;
    let app = store::apps::id(&app.map_err(|error| error.if_not_found(missing()))?)?;
    let secret = principal.delegate(&change, &app, "SSH", TOKEN_LIFETIME).await?;
    let secret = secret.ok_or_else(missing)?;
    store::ssh_keys::bind_token(&change, &key, &auth::digest(&secret)).await?;
    change.commit().await?;
    Ok(Json(SshSecret { secret }))
}

/// `POST /ssh/logouts`
pub(crate) async fn logout(
    controller: Controller,
    JsonBody(SshSecret { secret }): JsonBody<SshSecret>,
) -> Result<Json<Value>> {
    store::delegation::revoke(&controller.client().await?, &auth::digest(&secret)).await?;
    Ok(Json(serde_json::json!({})))
}
