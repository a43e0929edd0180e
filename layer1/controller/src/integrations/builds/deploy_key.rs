//! The key with which an app's builds fetch over SSH. No response to a user contains the private key.

use axum::extract::Path;
use controller_api::DeployKey;
use kit_http::Json;
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::ssh_keys::format;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::ssh_keys::StoredDeployKey;

/// `GET /apps/A/deploy-key`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<DeployKey>> {
    let client = controller.client().await?;
    ensure(&client, &store::apps::find_id(&client, &app).await?).await.map(Json)
}

/// `POST /apps/A/deploy-key`
pub(crate) async fn replace(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<DeployKey>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    store::ssh_keys::delete_deploy_key(&change, &app).await?;
    let key = ensure(change.tx(), &app).await?;
    audit::note("fingerprint", &key.fingerprint);
    change.commit().await?;
    Ok(Json(key))
}

/// The app's public key. It is created at first use.
pub(crate) async fn ensure(db: &impl GenericClient, app: &AppId) -> Result<DeployKey> {
    let StoredDeployKey { private_key, known_hosts, created_at } = stored(db, app).await?;
    let (public_key, fingerprint) = format::public_part(&private_key)?;
    Ok(DeployKey { public_key, fingerprint, known_hosts, created_at })
}

pub(super) async fn stored(db: &impl GenericClient, app: &AppId) -> Result<StoredDeployKey> {
    if let Some(key) = store::ssh_keys::deploy_key(db, app).await? {
        return Ok(key);
    }
    store::ssh_keys::insert_deploy_key(db, app, &format::generate()?).await?;
    store::ssh_keys::deploy_key(db, app).await?.ok_or(Error::NotFound)
}
