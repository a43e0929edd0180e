//! How domains relate to each other and to the cluster's domain. All names are in their normal form.

use std::net::Ipv4Addr;

use controller_api::App;

use crate::config::Config;
use crate::store::routes::normal;

/// The platform's names below the cluster's domain, including those that it may use later.
const RESERVED: [&str; 5] = ["controller", "dashboard", "git", "images", "status"];

/// The cluster's domain, if it has one.
pub(crate) struct ClusterDomain(Option<String>);

impl ClusterDomain {
    pub(crate) fn new(config: &Config) -> Self {
        Self(config.default_route_domain.as_deref().map(normal))
    }

    /// The domain of an app's default route.
    pub(super) fn of_app(&self, name: &str) -> Option<String> {
        Some(format!("{name}.{}", self.0.as_ref()?))
    }

    /// Why only cluster admins may give the domain to the app, as the subject of a sentence.
    pub(super) fn restriction(&self, app: &App, domain: &str) -> Option<String> {
        if domain.starts_with('*') {
            return Some("a wildcard domain".to_owned());
        }
        if domain.starts_with('[') || domain.parse::<Ipv4Addr>().is_ok() {
            return Some("a route for an IP address".to_owned());
        }
        let cluster = self.0.as_deref().filter(|cluster| is_within(domain, cluster))?;
        let is_domain_of = |name: &str| self.of_app(name).as_deref() == Some(domain);
        if RESERVED.into_iter().any(is_domain_of) {
            return Some(format!("the platform's domain {domain}"));
        }
        let is_own = app.names().any(is_domain_of);
        (!is_own).then(|| format!("a name in {cluster} other than {}.{cluster}", app.name))
    }

    /// Whether `domain` belongs to the owner of `wildcard`. `*` is only a fallback for unknown names, and so is a
    /// wildcard that covers the whole cluster's domain for the names of apps.
    pub(crate) fn is_owned_by(&self, domain: &str, wildcard: &str) -> bool {
        let Some(base) = wildcard.strip_prefix("*.") else { return false };
        let is_fallback = |cluster: &str| is_within(cluster, base) && is_within(domain, cluster);
        is_within(domain, base) && !self.0.as_deref().is_some_and(is_fallback)
    }
}

/// The wildcards that cover a name, the most specific one first.
pub(super) fn wildcards(domain: &str) -> impl Iterator<Item = String> {
    let parents = std::iter::successors(Some(domain), |name| Some(name.split_once('.')?.1));
    parents.map(|name| format!("*.{name}"))
}

fn is_within(domain: &str, parent: &str) -> bool {
    domain.strip_suffix(parent).is_some_and(|labels| labels.is_empty() || labels.ends_with('.'))
}
