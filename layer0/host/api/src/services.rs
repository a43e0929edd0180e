//! The names of the platform's services. Components trust whoever is registered under them.

const PLATFORM_SERVICES: [&str; 27] = [
    "blobstore",
    "controller",
    "controller-scheduler",
    "controller-worker",
    "discoverd",
    "flannel",
    crate::DASHBOARD_SERVICE,
    crate::DATABASES_SERVICE,
    crate::GROUPS_SERVICE,
    crate::GROWTH_SERVICE,
    "flynn-host",
    "flynn-update",
    "gitreceive",
    "gitreceive-ssh",
    "logaggregator",
    "mariadb",
    "mariadb-api",
    "mongodb",
    "mongodb-api",
    "postgres",
    "postgres-api",
    "postgres-backup",
    "redis",
    "redis-api",
    "registry",
    "router-api",
    "router-http",
];

/// The services of database servers are named `ENGINE-UUID`.
const ENGINES: [&str; 4] = ["mariadb", "mongodb", "postgres", "redis"];
const UUID_LENGTH: usize = 36;

/// Whether no app may register in a service: it is one of the platform's components, belongs to a database server, or
/// is the alias of a database.
pub fn is_platform_service(name: &str) -> bool {
    PLATFORM_SERVICES.contains(&name) || is_of_server(name) || is_database_alias(name)
}

/// Whether a service gives a database a host name of its own. It has no instances, and its metadata names the service
/// of the database's current server: `{"service":"postgres-UUID"}`.
pub fn is_database_alias(name: &str) -> bool {
    name.strip_prefix("db-").is_some_and(|id| has_groups(id, &[32]))
}

/// The service of a database server, its provider, or the DNS name of one of its peers.
fn is_of_server(name: &str) -> bool {
    let Some((engine, rest)) = name.split_once('-') else { return false };
    let Some((id, suffix)) = rest.split_at_checked(UUID_LENGTH) else { return false };
    let is_known = matches!(suffix, "" | "-api") || is_peer_suffix(suffix);
    ENGINES.contains(&engine) && has_groups(id, &[8, 4, 4, 4, 12]) && is_known
}

/// Whether a service gives a peer of a database server its DNS name. Only MongoDB's peers have one.
pub fn is_peer_name(server: &str, service: &str) -> bool {
    server.starts_with("mongodb-") && service.strip_prefix(server).is_some_and(is_peer_suffix)
}

/// What follows a server's service in the DNS name of one of its peers.
fn is_peer_suffix(suffix: &str) -> bool {
    suffix.strip_prefix('-').is_some_and(|peer| has_groups(peer, &[8]))
}

/// Whether a text consists of groups of hexadecimal digits with these lengths, separated by dashes.
fn has_groups(text: &str, lengths: &[usize]) -> bool {
    text.split('-').map(str::len).eq(lengths.iter().copied())
        && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_apps_are_not_reserved() {
        for name in ["flynn-host", "router-api", "redis-0f0e0d0c-1111-4222-8333-abcdefabcdef"] {
            assert!(is_platform_service(name), "{name}");
        }
        assert!(is_platform_service("db-0f0e0d0c111142228333abcdefabcdef"));
        let uuid = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        for (before, after, is_reserved) in [
            ("postgres", "", true),
            ("mariadb", "-api", true),
            ("mongodb", "-0a1b2c3d", true),
            ("redis", "-backup", false),
            ("shop", "", false),
        ] {
            let name = format!("{before}-{uuid}{after}");
            assert_eq!(is_platform_service(&name), is_reserved, "{name}");
        }
        for name in ["", "db-web", "flynn-web", "redis-web", "redis-cafe", "controller-web"] {
            assert!(!is_platform_service(name), "{name}");
        }
    }
}
