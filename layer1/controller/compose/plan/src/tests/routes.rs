//! Which ports become public.

use super::Case;
use crate::difference::join;
use crate::{Desired, Domain, difference};

fn routes(case: &Case, services: &str) -> String {
    let changes = difference(&Desired::default(), &case.accept(services).desired);
    join(changes.iter().flat_map(|it| &it.details).filter_map(|line| line.strip_prefix("route ")))
}

#[test]
fn published_ports_get_routes() {
    let mut case = Case::new();
    case.facts.taken_ports.insert(3001);
    for (keys, expected) in [
        ("image: a, expose: [80]", ""),
        ("image: a, ports: ['8080:80', '8081:80']", "shop-a.flynn.example to port 80"),
        (
            "image: a, ports: ['3022:22', '80']",
            "shop-a.flynn.example to port 80, TCP port 3022 to port 22",
        ),
        (
            "image: a, ports: ['80', '3001:81']",
            "shop-a.flynn.example to port 80, a free TCP port to port 81",
        ),
        (
            "image: a, ports: ['3053:53', '3053:53/udp']",
            "TCP port 3053 to port 53, UDP port 3053 to port 53",
        ),
        ("image: a, ports: ['127.0.0.1:80:80', '6379:6379']", ""),
        ("image: 'postgres:17', ports: ['5433:5433']", ""),
        ("image: postgres, x-flynn: {ports: {5432: tcp}}", "a free TCP port to port 5432"),
        ("image: a, ports: ['80:80'], x-flynn: {ports: {80: private}}", ""),
        (
            "image: a, ports: ['127.0.0.1:53:53'], x-flynn: {ports: {53: udp}}",
            "a free UDP port to port 53",
        ),
        (
            "image: a, expose: [81], x-flynn: {domains: [A.example/docs/]}",
            "a.example/docs to port 81",
        ),
    ] {
        assert_eq!(routes(&case, &format!("a: {{{keys}}}")), expected, "{keys}");
    }
    let two = "a: {image: a, ports: ['3022:22']}\nb: {image: a, ports: ['3022:22']}";
    assert_eq!(routes(&case, two), "TCP port 3022 to port 22, a free TCP port to port 22");
    case.refuse("a: {image: a, ports: ['4000-4020:4000-4020/udp']}", "at most 20");
}

#[test]
fn a_service_with_only_internal_networks_gets_only_requested_routes() {
    let case = Case::new();
    let networks = "networks: {back: {internal: true}, front: {internal: false}}";
    let route = "shop-a.flynn.example to port 80";
    for (keys, top, is_internal, expected) in [
        ("networks: [back], ports: ['80:80', '3022:22']", networks, true, ""),
        ("ports: ['80:80']", "networks: {default: {internal: true}}", true, ""),
        ("networks: [back], x-flynn: {ports: {80: http}}", networks, true, route),
        ("networks: [back, front], ports: ['80:80']", networks, false, route),
        ("network_mode: bridge, ports: ['80:80']", networks, false, route),
    ] {
        let services = format!("a: {{image: a, {keys}}}\n^{top}");
        assert_eq!(routes(&case, &services), expected, "{keys}");
        assert_eq!(case.accept(&services).internal.contains("a"), is_internal, "{keys}");
    }
}

#[test]
fn a_private_port_loses_its_requested_domain() {
    let mut case = Case::new();
    case.options.domains.push(Domain { service: "a".into(), ..Domain::default() });
    assert_eq!(routes(&case, "a: {image: a, expose: [80], x-flynn: {ports: {80: private}}}"), "");
}

#[test]
fn requested_domains_replace_the_default() {
    let mut case = Case::new();
    let domain = Domain { service: "a".into(), domain: "a.example".into(), ..Domain::default() };
    case.options.domains.push(domain);
    let services = "a: {image: a, ports: ['80:80']}\nb: {image: a, ports: ['9000']}";
    assert_eq!(routes(&case, services), "a.example to port 80");
    case.refuse("a: {image: a}", "has no HTTP port");
    case.refuse("b: {image: a}", "no such service");
    case.refuse(
        "a: {image: a, expose: [80]}\nb: {image: a, expose: [80], x-flynn: {domains: [a.example]}}",
        "a.example/ already has a route to a",
    );
}

#[test]
fn a_route_is_offered_to_a_project_without_a_url() {
    for keys in ["ports: ['127.0.0.1:8080:3000']", "expose: [3000]"] {
        let plan = Case::new().accept(&format!("app: {{image: a, {keys}}}"));
        super::assert_has(&plan.notes, "`--domain app:3000` gives this service one");
    }
    let plan = Case::new().accept("caddy: {image: caddy, ports: ['80:80', '443:443']}");
    super::assert_has(&plan.notes, "the router terminates TLS");
}

#[test]
fn a_usual_http_port_gets_the_url_unless_another_one_has_it() {
    let mut case = Case::new();
    let services = "a: {image: a, ports: ['3100:7777', '8080:8080']}";
    let expected = "shop-a.flynn.example to port 8080, TCP port 3100 to port 7777";
    assert_eq!(routes(&case, services), expected);
    super::assert_has(&case.accept(services).notes, "port 7777 gets a TCP route and no URL");
    let tls = case.accept("a: {image: a, ports: ['3443:8443']}");
    super::assert_has(&tls.notes, "port 8443 is taken for HTTPS");
    case.deploy("a: {image: a, ports: ['3100:7777']}");
    let expected = "shop-a.flynn.example to port 7777, a free TCP port to port 8080";
    assert_eq!(routes(&case, services), expected);
}

#[test]
fn an_allowed_port_keeps_its_number_while_it_is_published() {
    let mut case = Case::new();
    let services = "a: {image: a, ports: ['25:25', '51820:51820/udp']}";
    super::assert_has(&case.accept(services).notes, "`up --allow-port 25`");
    case.options.allowed_ports = [25, 26].into();
    super::assert_has(&case.deploy(services).notes, "no service gets port 26");
    case.options.allowed_ports.clear();
    assert_eq!(routes(&case, services), "TCP port 25 to port 25, a free UDP port to port 51820");
}
