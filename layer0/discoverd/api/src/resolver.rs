//! Resolves names below `.discoverd` for the HTTP client by discoverd's HTTP API, not by DNS.
//! Programs in jobs use their system's resolver, which asks discoverd's DNS server.

use std::io;
use std::net::{IpAddr, SocketAddr};

use kit_http::{Resolve, Resolved};

use crate::{Client, DiscoverdError, Instance};

/// The metadata key of an instance whose health check times out.
const CHECK_TIMES_OUT: &str = "FLYNN_CHECK_TIMES_OUT";

/// Resolves `<service>.discoverd`, `leader.<service>.discoverd` and `<id>.<service>._i.discoverd`.
#[derive(Clone, Debug)]
pub struct DiscoverdResolver {
    client: Client,
}

/// A name below `.discoverd`.
#[derive(Debug, PartialEq, Eq)]
enum DiscoverdName<'a> {
    All(&'a str),
    Leader(&'a str),
    One { service: &'a str, id: &'a str },
}

impl DiscoverdResolver {
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    async fn find(&self, wanted: DiscoverdName<'_>) -> Result<Vec<Instance>, DiscoverdError> {
        match wanted {
            DiscoverdName::All(service) => self.client.instances(service).await.map(preferred),
            DiscoverdName::Leader(service) => {
                Ok(self.client.leader(service).await?.into_iter().collect())
            }
            DiscoverdName::One { service, id } => {
                let mut found = self.client.instances(service).await?;
                found.retain(|instance| instance.id.as_str() == id);
                Ok(found)
            }
        }
    }
}

impl Resolve for DiscoverdResolver {
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Resolved<'a> {
        Box::pin(async move {
            let host = host.trim_end_matches('.').to_ascii_lowercase();
            let Some(wanted) = parse(&host) else { return Ok(None) };
            let found = self.find(wanted).await.map_err(io::Error::other)?;
            let mut ips: Vec<IpAddr> =
                found.iter().filter_map(|instance| instance.host()?.parse().ok()).collect();
            ips.sort_unstable();
            ips.dedup();
            if ips.is_empty() {
                let text = format!("discoverd knows no address for {host}");
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
            // Random order distributes the load, as in DNS answers.
            let start = rand::random_range(0..ips.len());
            ips.rotate_left(start);
            Ok(Some(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()))
        })
    }
}

/// As in DNS, instances whose checks time out are used only if there are no others.
fn preferred(mut instances: Vec<Instance>) -> Vec<Instance> {
    let passes = |instance: &Instance| !instance.meta.contains_key(CHECK_TIMES_OUT);
    if instances.iter().any(passes) {
        instances.retain(passes);
    }
    instances
}

fn parse(host: &str) -> Option<DiscoverdName<'_>> {
    let labels: Vec<_> = host.strip_suffix(".discoverd")?.split('.').collect();
    match *labels.as_slice() {
        [service] => Some(DiscoverdName::All(service)),
        ["leader", service] => Some(DiscoverdName::Leader(service)),
        [id, service, "_i"] => Some(DiscoverdName::One { service, id }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_whose_check_times_out_is_the_last_resort() {
        let [passing, mut busy] = ["10.0.0.1:80", "10.0.0.2:80"].map(|at| Instance::new("tcp", at));
        busy.meta.insert(CHECK_TIMES_OUT.to_owned(), "true".to_owned());
        assert_eq!(preferred(vec![busy.clone()]).len(), 1);
        let found = preferred(vec![busy, passing]);
        assert_eq!(Vec::from_iter(found.into_iter().map(|it| it.addr)), ["10.0.0.1:80"]);
    }

    #[test]
    fn names_below_discoverd_are_understood_and_others_left_alone() {
        for (host, wanted) in [
            ("blobstore.discoverd", Some(DiscoverdName::All("blobstore"))),
            ("leader.postgres.discoverd", Some(DiscoverdName::Leader("postgres"))),
            ("ab.web._i.discoverd", Some(DiscoverdName::One { service: "web", id: "ab" })),
            ("example.com", None),
            ("discoverd", None),
            ("a.b.discoverd", None),
        ] {
            assert_eq!(parse(host), wanted, "{host}");
        }
    }
}
