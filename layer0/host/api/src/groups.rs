//! Groups of apps, short names and host aliases, as hosts and discoverd see them. ADR 44 explains how they work.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use kit_ids::GroupId;
use serde::{Deserialize, Serialize};

use crate::Job;

/// Metadata of a job: the ID of its app's group.
pub const META_GROUP: &str = "flynn-controller.group";
/// Metadata of a job: the short names that resolve to it, separated by commas.
pub const META_SHORT_NAMES: &str = "flynn-controller.short_names";
/// Metadata of a job: all short names of its group that contain a dot, separated by commas.
pub const META_DOTTED_NAMES: &str = "flynn-controller.dotted_names";
/// The start of a job's metadata keys for host aliases. The alias follows, and the value is a variable's name.
pub const META_HOST_ALIAS_PREFIX: &str = "flynn-controller.host_alias.";

/// The service in which hosts register every job that has short names.
pub const GROUPS_SERVICE: &str = "flynn-groups";
/// Metadata of an instance of [`GROUPS_SERVICE`]: the ID of its group.
pub const INSTANCE_GROUP: &str = "FLYNN_GROUP";
/// Metadata of such an instance: its short names, separated by commas.
pub const INSTANCE_SHORT_NAMES: &str = "FLYNN_SHORT_NAMES";

/// The range of [`stable_address`]. It is reserved, and its addresses never leave a job's namespace.
pub const STABLE_ADDRESSES: &str = "240.0.0.0/5";

/// The length of the longest host name.
const MAX_HOST: usize = 253;

/// The names that one job resolves besides those of all jobs. They are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobNames {
    pub group: Option<GroupId>,
    /// The short names that resolve to the job itself.
    pub own: BTreeSet<String>,
    /// The group's names that look like public ones. They are not forwarded while their app has no job.
    pub dotted: BTreeSet<String>,
    /// The host name or address of each host alias; `None` if its variable contains none.
    pub aliases: BTreeMap<String, Option<String>>,
    /// Whether its host translates the [stable addresses](stable_address) of its group's names. It does not on the host's network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_stable_addresses: bool,
}

/// The address that stands for a short name in the jobs of its group, whichever jobs have the name. It is a hash
/// (FNV-1a), so nothing allocates or stores it, and it must never change. `None` if another of the group's `names` has
/// the same one.
pub fn stable_address<'a>(
    name: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> Option<Ipv4Addr> {
    let hash = |name: &str| {
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash = name.bytes().fold(0x811c_9dc5, step);
        0xf000_0000 | ((hash ^ (hash >> 27)) & 0x07ff_ffff)
    };
    let own = hash(name);
    names.into_iter().all(|other| other == name || hash(other) != own).then(|| own.into())
}

impl Job {
    /// The group of its app. System jobs and builds are in none.
    pub fn group(&self) -> Option<GroupId> {
        self.meta(META_GROUP).filter(|_| self.is_of_user_partition())?.parse().ok()
    }

    /// Its group, short names and host aliases; `None` if it has none of them.
    pub fn names(&self) -> Option<JobNames> {
        let group = self.group();
        let list = |key| {
            let text = self.meta(key).filter(|_| group.is_some()).unwrap_or_default();
            text.split_terminator(',').map(str::to_owned).collect()
        };
        let (own, dotted) = (list(META_SHORT_NAMES), list(META_DOTTED_NAMES));
        let aliases = self.metadata.iter().filter_map(|(key, variable)| {
            let alias = key.strip_prefix(META_HOST_ALIAS_PREFIX)?;
            let host = self.config.env.get(variable).and_then(|value| host_in(value));
            Some((alias.to_owned(), host))
        });
        let names = JobNames {
            group,
            own,
            dotted,
            aliases: aliases.collect(),
            has_stable_addresses: false,
        };
        (self.is_of_user_partition() && names != JobNames::default()).then_some(names)
    }

    fn is_of_user_partition(&self) -> bool {
        matches!(self.partition.as_str(), "" | "user")
    }
}

/// The host in a host name, an address, `HOST:PORT` or a URL. Of several hosts, it is the first.
pub fn host_in(value: &str) -> Option<String> {
    if value.parse::<std::net::IpAddr>().is_ok() {
        return Some(value.to_owned());
    }
    let rest = value.split_once("://").map_or(value, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    if let Some(bracketed) = authority.strip_prefix('[') {
        let ip: std::net::Ipv6Addr = bracketed.split(']').next()?.parse().ok()?;
        return Some(ip.to_string());
    }
    let host = authority.split([':', ',']).next()?.trim_end_matches('.');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    ((1..=MAX_HOST).contains(&host.len()) && host.bytes().all(is_allowed))
        .then(|| host.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_found_in_names_addresses_and_urls() {
        for (value, want) in [
            ("leader.postgres.discoverd", Some("leader.postgres.discoverd")),
            ("DB.example.com.:5432", Some("db.example.com")),
            ("192.0.2.1", Some("192.0.2.1")),
            ("2001:db8::1", Some("2001:db8::1")),
            ("redis://:p@ss@leader.redis.discoverd:6379/0?a=b@c", Some("leader.redis.discoverd")),
            ("mongodb://u:p@one,two/db", Some("one")),
            ("http://[2001:db8::1]:80/", Some("2001:db8::1")),
            ("", None),
            ("/var/run/postgresql", None),
            ("two words", None),
        ] {
            assert_eq!(host_in(value).as_deref(), want, "{value}");
        }
    }

    #[test]
    fn stable_addresses_never_change_and_are_not_shared() {
        assert_eq!(stable_address("db", ["db", "web"]), "247.28.198.201".parse().ok());
        assert_eq!(stable_address("n479", ["n479", "n6398"]), None);
    }

    #[test]
    fn only_jobs_of_apps_have_names() {
        let group = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let mut job = Job::new("host0-1".parse().unwrap());
        assert_eq!(job.names(), None);
        let alias = |name| format!("{META_HOST_ALIAS_PREFIX}{name}");
        job.metadata.extend([
            (META_GROUP.to_owned(), group.to_owned()),
            (META_SHORT_NAMES.to_owned(), "web,shop.web_1".to_owned()),
            (alias("db"), "PGHOST".to_owned()),
            (alias("cache"), "UNSET".to_owned()),
        ]);
        job.config.env.insert("PGHOST".to_owned(), "leader.postgres.discoverd".to_owned());
        let want = serde_json::json!({
            "group": group,
            "own": ["shop.web_1", "web"],
            "dotted": [],
            "aliases": {"cache": null, "db": "leader.postgres.discoverd"},
        });
        assert_eq!(serde_json::json!(job.names()), want);
        for partition in ["system", "background"] {
            job.partition = partition.to_owned();
            assert_eq!((job.group(), job.names()), (None, None));
        }
    }
}
