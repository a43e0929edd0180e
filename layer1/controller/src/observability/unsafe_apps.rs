//! The apps in an unsafe state, of all layers.

use controller_api::UnsafeApp;
use kit_http::Json;

use crate::apps;
use crate::error::Result;
use crate::integrations::compose;
use crate::state::Controller;

/// `GET /unsafe-apps`
pub(crate) async fn list(controller: Controller) -> Result<Json<Vec<UnsafeApp>>> {
    let Json(mut found) = apps::unsafe_apps::list(controller.clone()).await?;
    found.extend(compose::consents::unsafe_apps(&controller.client().await?).await?);
    found.sort_by(|a, b| a.app.cmp(&b.app));
    Ok(Json(found))
}
