//! The endpoints that configure the metrics push. Neither they nor their errors return secrets.

use std::ops::RangeInclusive;

use controller_api::{MetricsPush, MetricsPushSettings};
use kit_egress::{Egress, Policy, Url};
use kit_http::{ApiError, Json};

use crate::apps::egress;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

const INTERVALS: RangeInclusive<u32> = 10..=600;
const MAX_SIZE: usize = 64 << 10;

/// `GET /metrics/push`
pub(crate) async fn get(controller: Controller) -> Result<Json<Option<MetricsPush>>> {
    store::metrics_push::find(&controller.client().await?).await.map(Json)
}

/// `PUT /metrics/push`
pub(crate) async fn put(
    controller: Controller,
    JsonBody(settings): JsonBody<MetricsPushSettings>,
) -> Result<Json<MetricsPush>> {
    let url = validate(&settings)?;
    egress::check(&controller, "url", &url).await?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::metrics_push::set(&change, &settings).await?;
    let push = store::metrics_push::find(change.tx()).await?.ok_or(Error::NotFound)?;
    audit::note("url", &push.url);
    change.commit().await?;
    Ok(Json(push))
}

/// `DELETE /metrics/push`
pub(crate) async fn delete(controller: Controller) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    if !store::metrics_push::delete(&change).await? {
        return Err(ApiError::object_not_found("no metrics push is configured").into());
    }
    Ok(change.commit().await?)
}

/// Returns the receiver's URL.
fn validate(settings: &MetricsPushSettings) -> Result<Url> {
    if serde_json::json!(settings).to_string().len() > MAX_SIZE {
        return Err(Error::invalid(format!("the settings are limited to {MAX_SIZE} bytes")));
    }
    if !INTERVALS.contains(&settings.interval_seconds) {
        let text = format!("must be from {} to {}", INTERVALS.start(), INTERVALS.end());
        return Err(Error::field("interval_seconds", text));
    }
    let url: Url = settings.url.parse().map_err(|error| egress::refusal("url", &error))?;
    if url.path_and_query().path() == "/" {
        return Err(Error::field("url", "must include the receiver's path, usually /v1/metrics"));
    }
    match &settings.ca {
        Some(_) if url.scheme() != "https" => {
            return Err(Error::field("ca", "needs a URL with scheme https"));
        }
        Some(ca) if ca.contains("PRIVATE KEY") => {
            return Err(Error::field("ca", "contains a private key: give only the certificate"));
        }
        Some(_) | None => {}
    }
    let client = super::push::client(Egress::new(Policy::default()), settings);
    client.map_err(|error| Error::invalid(error.to_string()))?;
    Ok(url)
}
