//! Recognizes the credentials that are not tokens: the component key, the cluster key and build tokens.

use http::HeaderMap;
use kit_auth::{Credentials, Holder};
use kit_clock::{Clock as _, SystemClock};

use super::Identity;
use crate::error::Result;
use crate::identity::cluster_key;
use crate::state::Controller;

/// All components and the commands of `flynn-host` share one key.
pub(super) const COMPONENT: &str = "platform";
/// The router always sets it, and so does a component that passes a client's credential on.
const FROM_OUTSIDE: &str = "x-forwarded-for";

pub(crate) async fn identify(
    controller: &Controller,
    credentials: &Credentials,
    headers: &HeaderMap,
) -> Result<Option<Identity>> {
    let (config, now) = (controller.config(), SystemClock::start().wall());
    match config.component_keys.holder(credentials, now) {
        Some(Holder::Key) if !headers.contains_key(FROM_OUTSIDE) => {
            return Ok(Some(Identity::Component(COMPONENT.to_owned())));
        }
        Some(Holder::Build(scope)) => return Ok(Some(Identity::Build(scope))),
        Some(Holder::Key) | None => {}
    }
    if let Credentials::Basic { password, .. } = credentials
        && cluster_key::accepts(controller, password).await?
    {
        return Ok(Some(Identity::ClusterKey));
    }
    // Until gitreceive is updated, it signs with the cluster key, which cannot be rotated before then.
    let Some(Holder::Build(scope)) = config.keys.holder(credentials, now) else { return Ok(None) };
    Ok(cluster_key::is_original(controller).await?.then_some(Identity::Build(scope)))
}
