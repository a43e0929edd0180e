//! The app of the provider `redis`.

use super::provider;
use crate::platform::component_key;
use crate::steps::{Action, AppSpec, Step};

pub(super) fn steps() -> Vec<Step> {
    // Each resource has an app of its own, which the provider creates.
    let app = AppSpec {
        env: vec![component_key()],
        ..provider("redis", "redis", "http://redis-api.discoverd/clusters")
    };
    vec![Step { id: "redis", action: Action::DeployApp(Box::new(app)) }]
}
