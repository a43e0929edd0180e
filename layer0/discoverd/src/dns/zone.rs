//! The data for answers: services from the registry, and the configured cluster domain.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use discoverd_registry::Instance;
use hickory_proto::rr::Name;
use host_api::{
    GROUPS_SERVICE, INSTANCE_CHECK_TIMES_OUT, INSTANCE_GROUP, INSTANCE_SHORT_NAMES, INSTANCE_TEAM,
};
use kit_clock::Clock;

use super::name::QueryName;
use crate::callers::Asker;
use crate::config::ClusterDomain;
use crate::state::State;

/// The metadata of a database server's instance while it runs and replicates.
const READY: &str = "READY";

/// The metadata of a [database's alias](host_api::is_database_alias).
#[derive(Debug, serde::Deserialize)]
struct Alias {
    service: String,
}

/// The names that this server answers itself.
#[derive(Clone, Debug)]
pub(crate) struct Zone {
    state: Arc<State>,
    clock: Arc<dyn Clock>,
    domain: Option<Arc<(Name, Vec<IpAddr>)>>,
}

/// An instance in the form that answers need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) id: String,
    /// `None` for an instance that is registered with a host name.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

/// The instances that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FoundService {
    pub(super) service: String,
    pub(super) endpoints: Vec<Endpoint>,
    /// Whether records have the names of their instances instead of the name in the query.
    pub(super) many: bool,
}

impl Zone {
    pub(crate) fn new(
        state: Arc<State>,
        clock: Arc<dyn Clock>,
        domain: Option<ClusterDomain>,
    ) -> Self {
        let domain = domain.and_then(|domain| {
            let mut name = Name::from_ascii(&domain.name)
                .inspect_err(|error| tracing::error!(domain = %domain.name, %error, "not a domain"))
                .ok()?;
            name.set_fqdn(true);
            Some(Arc::new((name, domain.addrs)))
        });
        Self { state, clock, domain }
    }

    /// Replaces a database's alias in a name with the service of its server.
    pub(super) fn without_alias(&self, mut wanted: QueryName) -> QueryName {
        if let QueryName::Service { service, .. }
        | QueryName::Leader { service }
        | QueryName::Replica { service }
        | QueryName::Instance { service, .. } = &mut wanted
            && host_api::is_database_alias(service)
            && let Some(text) =
                self.state.read(|registry| Some(registry.meta(service)?.data.clone()))
            && let Ok(alias) = serde_json::from_str::<Alias>(&text)
        {
            *service = alias.service;
        }
        wanted
    }

    /// Whether the result of [`find`](Self::find) depends on who asks.
    pub(super) fn is_of_team(&self, wanted: &QueryName) -> bool {
        let (QueryName::Service { service, .. }
        | QueryName::Leader { service }
        | QueryName::Replica { service }
        | QueryName::Instance { service, .. }) = wanted
        else {
            return false;
        };
        self.state.read(|registry| registry.instances(service).any(|it| team(it).is_some()))
    }

    /// The instances that a name stands for, without those of other teams; `None` if there are none. An unknown
    /// asker sees no team's instances.
    pub(super) fn find(&self, wanted: &QueryName, asker: Option<&Asker>) -> Option<FoundService> {
        let is_visible = |instance: &Instance| match (team(instance), asker) {
            (None, _) | (_, Some(Asker::Platform)) => true,
            (Some(team), Some(Asker::Job { team: own, .. })) => team == own,
            (Some(_), None) => false,
        };
        let one = |service: &str, instance: &Instance| FoundService {
            service: service.to_owned(),
            endpoints: endpoint(instance).into_iter().collect(),
            many: false,
        };
        self.state.read(|registry| match wanted {
            // Its instances are only found by their short names.
            QueryName::Service { service, .. }
            | QueryName::Leader { service }
            | QueryName::Replica { service }
            | QueryName::Instance { service, .. }
                if service == GROUPS_SERVICE =>
            {
                None
            }
            QueryName::Service { service, proto } => {
                let mut all: Vec<_> =
                    registry.instances(service).filter(|it| is_visible(it)).collect();
                if all.is_empty() {
                    return None;
                }
                if !all.iter().all(|it| times_out(it)) {
                    all.retain(|it| !times_out(it));
                }
                let fits = |i: &&&Arc<Instance>| {
                    proto.as_ref().is_none_or(|proto| i.registration.proto == *proto)
                };
                let endpoints = all.iter().filter(fits).filter_map(|i| endpoint(i)).collect();
                Some(FoundService { service: service.clone(), endpoints, many: true })
            }
            QueryName::Leader { service } => registry
                .leader(service)
                .filter(|it| is_visible(it))
                .map(|found| one(service, found)),
            QueryName::Replica { service } => {
                let leader = registry.leader(service);
                let is_replica = |it: &&Arc<Instance>| {
                    it.registration.meta.contains_key(READY)
                        && leader.is_none_or(|leader| leader.id != it.id)
                };
                let mut all: Vec<_> = registry.instances(service).filter(is_replica).collect();
                if all.is_empty() {
                    all.extend(leader);
                }
                all.retain(|it| is_visible(it));
                let endpoints = all.iter().filter_map(|it| endpoint(it)).collect();
                (!all.is_empty()).then(|| FoundService {
                    service: service.clone(),
                    endpoints,
                    many: true,
                })
            }
            QueryName::Instance { service, id } => registry
                .instance(service, id)
                .filter(|it| is_visible(it))
                .map(|found| one(service, found)),
            QueryName::Unknown => None,
        })
    }

    /// The addresses of the jobs that have a short name in the group with this ID.
    pub(super) fn members(&self, team: &str, group: &str, name: &str) -> Vec<IpAddr> {
        self.state.read(|registry| {
            let all = registry.instances(GROUPS_SERVICE);
            let members = all.filter(|it| has_name(it, team, group, name));
            members.filter_map(|instance| endpoint(instance)?.ip).collect()
        })
    }

    /// Whether a job with that name has stopped recently.
    pub(super) fn had_member(&self, team: &str, group: &str, name: &str) -> bool {
        self.state.has_departed(|it| has_name(it, team, group, name))
    }

    /// The stable address of a short name in the group with this ID.
    pub(super) fn stable_address(&self, group: &str, name: &str) -> Option<Ipv4Addr> {
        self.state.read(|registry| {
            let metas = registry.instances(GROUPS_SERVICE).map(|it| &it.registration.meta);
            let metas = metas.filter(|meta| meta.get(INSTANCE_GROUP).is_some_and(|it| it == group));
            let lists = metas.filter_map(|meta| meta.get(INSTANCE_SHORT_NAMES));
            host_api::stable_address(name, lists.flat_map(|list| list.split(',')))
        })
    }

    /// The router's addresses with the domain's name, for a name in the cluster's domain.
    pub(super) fn router(&self, name: &Name) -> Option<(&Name, &[IpAddr])> {
        let (domain, addrs) = &**self.domain.as_ref()?;
        domain.zone_of(name).then_some((domain, addrs))
    }

    /// The serial number of the zone: seconds since 1970.
    pub(super) fn serial(&self) -> u32 {
        u32::try_from(self.clock.wall().since_epoch().as_secs()).unwrap_or(u32::MAX)
    }
}

fn has_name(instance: &Instance, team: &str, group: &str, name: &str) -> bool {
    let meta = |key| instance.registration.meta.get(key).map_or("", String::as_str);
    meta(INSTANCE_GROUP) == group
        && meta(INSTANCE_TEAM) == team
        && meta(INSTANCE_SHORT_NAMES).split(',').any(|other| other == name)
}

fn times_out(instance: &Instance) -> bool {
    instance.registration.meta.contains_key(INSTANCE_CHECK_TIMES_OUT)
}

fn team(instance: &Instance) -> Option<&String> {
    instance.registration.meta.get(INSTANCE_TEAM)
}

/// `None` for an address whose port is not a number.
fn endpoint(instance: &Instance) -> Option<Endpoint> {
    let addr = &instance.registration.addr;
    let id = instance.id.to_string();
    if let Ok(addr) = addr.parse::<SocketAddr>() {
        return Some(Endpoint { id, ip: Some(addr.ip()), port: addr.port() });
    }
    let port = addr.rsplit_once(':')?.1.parse().ok()?;
    Some(Endpoint { id, ip: None, port })
}
