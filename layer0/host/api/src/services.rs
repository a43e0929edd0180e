//! The names of the platform's services. Components trust whoever is registered under them.

const PLATFORM_SERVICES: [&str; 26] = [
    "blobstore",
    "controller",
    "controller-scheduler",
    "controller-worker",
    "discoverd",
    "flannel",
    crate::DASHBOARD_SERVICE,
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

/// Whether only jobs of partition `system` may register in a service: one of the platform's components, or the
/// servers of a Redis resource (`redis-UUID`).
pub fn is_platform_service(name: &str) -> bool {
    let is_uuid = |id: &str| {
        id.split('-').map(str::len).eq([8, 4, 4, 4, 12])
            && id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
    };
    PLATFORM_SERVICES.contains(&name) || name.strip_prefix("redis-").is_some_and(is_uuid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_apps_are_not_reserved() {
        for name in ["flynn-host", "router-api", "redis-0f0e0d0c-1111-4222-8333-abcdefabcdef"] {
            assert!(is_platform_service(name), "{name}");
        }
        for name in ["", "flynn-web", "redis-web", "redis-cafe", "controller-web"] {
            assert!(!is_platform_service(name), "{name}");
        }
    }
}
