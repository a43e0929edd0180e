//! How domains relate to each other and to the cluster's domain. All names are in their normal form.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use controller_api::App;
use kit_pg::GenericClient;

use crate::config::Config;
use crate::error::Result;
use crate::store::domain_migrations;
use crate::store::routes::normal;

/// The platform's names below the cluster's domain, including those that it may use later.
pub(super) const RESERVED: [&str; 5] = ["controller", "dashboard", "git", "images", "status"];

/// The cluster's domain, if it has one.
pub(crate) struct ClusterDomain {
    current: Option<String>,
    /// Its former domains, and the new one during a migration. Their names are reserved in the same way.
    others: Vec<String>,
}

impl ClusterDomain {
    pub(crate) async fn load(config: &Config, db: &impl GenericClient) -> Result<Self> {
        let mut others = config.former_domains.clone();
        others.extend(domain_migrations::unfinished(db).await?.map(|it| it.migration.domain));
        Ok(Self { current: config.default_route_domain.as_deref().map(normal), others })
    }

    /// The rules for a cluster that has this domain and no former ones.
    pub(super) fn only(domain: &str) -> Self {
        Self { current: Some(domain.to_owned()), others: Vec::new() }
    }

    fn all(&self) -> impl Iterator<Item = &str> {
        self.current.iter().chain(&self.others).map(String::as_str)
    }

    /// Whether the name is one of the cluster's domains, or below one.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.all().any(|cluster| is_within(name, cluster))
    }

    /// The domain of an app's default route.
    pub(super) fn of_app(&self, name: &str) -> Option<String> {
        Some(format!("{name}.{}", self.current.as_ref()?))
    }

    /// The domains of an app's default routes, for all of its names and all of the cluster's domains.
    pub(super) fn default_domains(&self, app: &App) -> BTreeSet<String> {
        let in_cluster =
            |cluster: &str| Vec::from_iter(app.names().map(|name| format!("{name}.{cluster}")));
        self.all().flat_map(in_cluster).collect()
    }

    /// Why only cluster admins may give the domain to the app, as the subject of a sentence.
    pub(super) fn restriction(&self, app: &App, domain: &str) -> Option<String> {
        if domain.starts_with('*') {
            return Some("a wildcard domain".to_owned());
        }
        if domain.starts_with('[') || domain.parse::<Ipv4Addr>().is_ok() {
            return Some("a route for an IP address".to_owned());
        }
        let parents = self.all().filter(|cluster| is_within(domain, cluster));
        let cluster = parents.max_by_key(|cluster| cluster.len())?;
        let is_domain_of = |name: &str| format!("{name}.{cluster}") == domain;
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
        is_within(domain, base) && !self.all().any(is_fallback)
    }
}

/// The wildcards that cover a name, the most specific one first.
pub(super) fn wildcards(domain: &str) -> impl Iterator<Item = String> {
    let parents = std::iter::successors(Some(domain), |name| Some(name.split_once('.')?.1));
    parents.map(|name| format!("*.{name}"))
}

pub(super) fn is_within(domain: &str, parent: &str) -> bool {
    domain.strip_suffix(parent).is_some_and(|labels| labels.is_empty() || labels.ends_with('.'))
}
