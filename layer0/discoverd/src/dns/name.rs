//! Parses the names in queries.

use hickory_proto::rr::Name;

/// The last label of all service names.
const ZONE: &str = "discoverd";

/// A name below `discoverd.`, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueryName {
    /// `<service>.discoverd`, or `_<service>._<proto>.discoverd`.
    Service { service: String, proto: Option<String> },
    /// `<id>.<service>._i.discoverd`.
    Instance { service: String, id: String },
    /// `leader.<service>.discoverd`.
    Leader { service: String },
    /// `replica.<service>.discoverd`: a database's replicas, or its primary while none is ready.
    Replica { service: String },
    /// Any other name of the zone.
    Unknown,
}

/// Parses a name; `None` if it is not below `discoverd.`.
pub(super) fn read(name: &Name) -> Option<QueryName> {
    let labels: Vec<String> =
        name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    let (zone, rest) = labels.split_last()?;
    if zone != ZONE {
        return None;
    }
    let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
    Some(match *rest.as_slice() {
        [service] => QueryName::Service { service: service.to_owned(), proto: None },
        ["leader", service] => QueryName::Leader { service: service.to_owned() },
        ["replica", service] => QueryName::Replica { service: service.to_owned() },
        [id, service, "_i"] => {
            QueryName::Instance { service: service.to_owned(), id: id.to_owned() }
        }
        [service, proto] => match (service.strip_prefix('_'), proto.strip_prefix('_')) {
            (Some(service), Some(proto)) => {
                QueryName::Service { service: service.to_owned(), proto: Some(proto.to_owned()) }
            }
            (_, _) => QueryName::Unknown,
        },
        _ => QueryName::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed() {
        let service = |service: &str, proto: Option<&str>| QueryName::Service {
            service: service.to_owned(),
            proto: proto.map(str::to_owned),
        };
        for (name, wanted) in [
            ("a.discoverd.", Some(service("a", None))),
            ("A.DISCOVERD.", Some(service("a", None))),
            ("_a._tcp.discoverd.", Some(service("a", Some("tcp")))),
            ("leader.a.discoverd.", Some(QueryName::Leader { service: "a".to_owned() })),
            (
                "4d.a._i.discoverd.",
                Some(QueryName::Instance { service: "a".to_owned(), id: "4d".to_owned() }),
            ),
            ("discoverd.", Some(QueryName::Unknown)),
            ("asdf.b.discoverd.", Some(QueryName::Unknown)),
            ("x.leader.a.discoverd.", Some(QueryName::Unknown)),
            ("example.com.", None),
            (".", None),
        ] {
            assert_eq!(read(&Name::from_ascii(name).unwrap()), wanted, "{name}");
        }
    }
}
