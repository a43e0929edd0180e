//! The handlers that accept a risk and remove a consent. Every page offers the former after a refusal.

use axum::Router;
use axum::extract::Path;
use controller_api::Risk;
use kit_http::routing::post;

use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/consents", post(add))
        .route("/apps/{app}/consents/{risk}/remove", post(remove))
}

async fn add(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    api.add_consent(&app, fields.parse("risk", "a risk")?, fields.raw("subject")).await?;
    Ok(Done::notice("The risk is accepted. Now try again."))
}

async fn remove(Api(api): Api, Path((app, risk)): Path<(String, String)>) -> Result<Done> {
    let risk: Risk = risk.parse().map_err(|_| Error::NotFound)?;
    api.remove_consent(&app, risk).await?;
    Ok(Done::notice("The consent is removed."))
}
