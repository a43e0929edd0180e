//! Providers: services that create resources on request.

use axum::extract::Path;
use controller_api::{EventType, Provider};
use kit_http::Json;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

/// `POST /providers`
pub(crate) async fn create(
    controller: Controller,
    Json(body): Json<Value>,
) -> Result<Json<Provider>> {
    let mut body = check::object(body)?;
    check::uri(&body, "url")?;
    // Ids of clients are ignored, valid or not.
    body.remove("id");
    let provider: Provider = check::read(body)?;
    for (field, value) in [("name", &provider.name), ("url", &provider.url)] {
        if value.is_empty() {
            return Err(Error::field(field, "must not be blank"));
        }
    }
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let provider = store::providers::insert(&change, &provider).await?;
    let id = provider.id.as_ref().ok_or(Error::NotFound)?;
    audit::note("provider", &provider.name);
    change.announce(None, EventType::Provider, id, Op::Create, &provider)?;
    change.commit().await?;
    Ok(Json(provider))
}

/// `GET /providers`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Provider>>> {
    let providers = store::providers::list(&controller.client().await?).await?;
    Ok(Json(providers.into_iter().map(|provider| shown(&caller, provider)).collect()))
}

/// `GET /providers/:id-or-name`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(provider): Path<String>,
) -> Result<Json<Provider>> {
    let provider = store::providers::find(&controller.client().await?, &provider).await?;
    Ok(Json(shown(&caller, provider)))
}

/// A provider's URL may contain a password.
fn shown(caller: &Caller, provider: Provider) -> Provider {
    if caller.is_cluster_admin() { provider } else { Provider { url: String::new(), ..provider } }
}
