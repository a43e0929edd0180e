//! The apps in a state that Flynn would now refuse or prevent. An update leaves them running, and `doctor` lists them.

use controller_api::UnsafeApp;
use kit_http::Json;

use crate::error::Result;
use crate::state::Controller;

/// `GET /unsafe-apps`
pub(crate) async fn list(controller: Controller) -> Result<Json<Vec<UnsafeApp>>> {
    let db = controller.client().await?;
    let mut apps: Vec<UnsafeApp> = Vec::new();
    // Each topic recognizes its own states.
    apps.extend(super::volumes::second_job::unsafe_apps(&db).await?);
    apps.extend(super::releases::sqlite::unsafe_apps(&db).await?);
    apps.extend(super::releases::django::unsafe_apps(&db).await?);
    apps.extend(super::site_access::unsafe_apps(&db).await?);
    apps.extend(super::routes::inheritance::unsafe_apps(&db).await?);
    apps.extend(super::resources::servers::isolation::unsafe_apps(&db).await?);
    apps.sort_by(|a, b| a.app.cmp(&b.app));
    Ok(Json(apps))
}
