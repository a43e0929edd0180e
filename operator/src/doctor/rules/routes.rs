//! Routes that are stored but not served.

use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, ShadowedRoute};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    report.platform.shadowed.iter().map(shadowed).collect()
}

/// The route's domain is that of an older route in another spelling, such as `SHOP.example` and
/// `shop.example`.
fn shadowed(route: &ShadowedRoute) -> Finding {
    let ShadowedRoute { id, domain, app, owner } = route;
    let of = |app: &str| match app {
        "" => "no app".to_owned(),
        app => format!("app {app}"),
    };
    let instead = match owner {
        Some(owner) if owner == app => format!(": another route of {} has the domain", of(app)),
        Some(owner) => format!(": {} had the domain first", of(owner)),
        None => ", though its domain is free: add it again".to_owned(),
    };
    let seen = format!("a route of {} for {domain} is not served{instead}", of(app));
    let why = "both routes are spellings of the same domain, and the older route takes precedence";
    let app = if app.is_empty() { String::new() } else { format!("-a {app} ") };
    Finding::warning("route-shadowed", seen).why(why).next(format!("flynn {app}route remove {id}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shadowed_route_is_reported_with_the_served_route() {
        let mut report = ClusterReport::default();
        assert_eq!(findings(&report), []);
        let route = |app: &str, owner: Option<&str>| ShadowedRoute {
            id: "http/0f0e0d0c-1111-4222-8333-abcdefabcdef".to_owned(),
            domain: "shop.example".to_owned(),
            app: app.to_owned(),
            owner: owner.map(str::to_owned),
        };
        report.platform.shadowed =
            vec![route("two", Some("one")), route("two", Some("two")), route("two", None)];
        let found = findings(&report);
        let seen: Vec<_> = found.iter().map(|finding| finding.seen.as_str()).collect();
        assert_eq!(
            seen,
            [
                "a route of app two for shop.example is not served: app one had the domain first",
                "a route of app two for shop.example is not served: another route of app two has the domain",
                "a route of app two for shop.example is not served, though its domain is free: add it again",
            ]
        );
        let command = "flynn -a two route remove http/0f0e0d0c-1111-4222-8333-abcdefabcdef";
        assert_eq!(found[0].next[0].command, command);
    }
}
