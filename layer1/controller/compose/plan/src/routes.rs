//! Which ports are public, and by which kind of route.

use std::collections::{BTreeMap, BTreeSet};

use compose_file::Port;

use crate::extension::Exposure;
use crate::findings::Place;
use crate::{Context, Desired, Domain, Route, Service, managed, names};

/// A team's limit of TCP routes.
const MAX_PORT_ROUTES: usize = 20;
/// Ports of databases, caches and brokers. Files publish them for local tools, often with weak passwords.
const DATABASE_PORTS: [u16; 16] = [
    1433, 1521, 2181, 2379, 2380, 3306, 5432, 5672, 6379, 7687, 9042, 9092, 9200, 9300, 11211,
    27017,
];
/// Well-known ports of other protocols than plain HTTP. A container that terminates TLS itself needs a TCP route.
const OTHER_PORTS: [u16; 39] = [
    21, 22, 23, 25, 53, 110, 143, 389, 443, 445, 465, 554, 587, 636, 853, 993, 995, 1025, 1883,
    1935, 2022, 2222, 3389, 3478, 4190, 4222, 5060, 5222, 5269, 5900, 6667, 6697, 6881, 8443, 8883,
    9443, 22000, 25565, 51413,
];
/// Usual ports of web servers, which get a domain before unknown ports do.
const HTTP_PORTS: [u16; 8] = [80, 3000, 5000, 8000, 8008, 8080, 8081, 8888];
const HTTPS_PORTS: [u16; 3] = [443, 8443, 9443];

/// The service and route that each domain and path has.
type Claims = BTreeMap<(String, String), (String, Route)>;

pub(crate) fn assign(context: &Context<'_>, desired: &mut Desired) {
    let mut claims = Claims::new();
    for domain in &context.options.domains {
        let place = context.findings.option(&domain.service, "domain");
        add_domain(context, domain, &place, desired, &mut claims);
    }
    for (domain, location) in context.extensions.values().flat_map(|it| &it.domains) {
        let place = context.findings.at(&domain.service, location, "x-flynn.domains");
        add_domain(context, domain, &place, desired, &mut claims);
    }
    let mut taken = context.facts.taken_ports.iter().map(|port| (*port, String::new())).collect();
    for (name, planned) in &mut desired.services {
        publish(context, &context.project.services[name], planned, &claims, &mut taken);
    }
    let published = desired.services.values().flat_map(public_ports);
    for port in context.options.allowed_ports.difference(&published.collect()) {
        let message =
            format!("no service gets port {port}: it is not published, private or in use");
        context.findings.option("", "--allow-port").note(message);
    }
    advise(context, desired);
}

fn public_ports(service: &Service) -> impl Iterator<Item = u16> {
    service.routes.iter().filter_map(|route| match route {
        Route::Http { .. } => None,
        Route::Tcp { public_port, .. } | Route::Udp { public_port, .. } => *public_port,
    })
}

/// Sorts the ports that could have a service's domain, the likeliest first. One that has a domain keeps it.
fn http_rank(context: &Context<'_>, service: &str, port: &Port) -> (bool, bool, bool) {
    let mut routes = context.stored.services.get(service).into_iter().flat_map(|it| &it.routes);
    let has_domain =
        routes.any(|it| matches!(it, Route::Http { port: it, .. } if *it == port.target));
    (!has_domain, port.app_protocol.is_none(), !HTTP_PORTS.contains(&port.target))
}

/// Many files expect a proxy on the host, or bring their own.
fn advise(context: &Context<'_>, desired: &Desired) {
    let has_url =
        |service: &Service| service.routes.iter().any(|it| matches!(it, Route::Http { .. }));
    let project_has_url = desired.services.values().any(has_url);
    for (name, planned) in &desired.services {
        let service = &context.project.services[name];
        let place = context.findings.key(service, "ports");
        let mut ports = service.ports.iter().chain(&service.expose);
        let is_routed = |it: &Route| matches!(it, Route::Http { port: 80, .. });
        if planned.routes.iter().any(is_routed) && ports.clone().any(|it| it.target == 443) {
            place.note(
                "the router terminates TLS and sends HTTP to port 80; if this service redirects that to HTTPS, \
                 route the domain to the service behind it with `--domain SERVICE`",
            );
        }
        let stated = &context.extensions[name.as_str()].ports;
        if !project_has_url
            && !planned.once
            && !is_internal(context, service)
            && !managed::is_database_image(service)
            && let Some(port) = ports.find(|it| speaks_http(it) && !stated.contains_key(&it.target))
        {
            let port = port.target;
            place.note(format!(
                "the project has no URL; `--domain {name}:{port}` gives this service one"
            ));
        }
    }
}

fn default_domain(context: &Context<'_>, service: &Service) -> String {
    format!("{}.{}", service.app, context.facts.domain)
}

fn speaks_http(port: &Port) -> bool {
    let by_number = !OTHER_PORTS.contains(&port.target) && !DATABASE_PORTS.contains(&port.target);
    let by_name = |name: &str| ["http", "http2", "h2c", "ws"].contains(&name);
    port.protocol == "tcp" && port.app_protocol.as_deref().map_or(by_number, by_name)
}

fn add_domain(
    context: &Context<'_>,
    domain: &Domain,
    place: &Place<'_>,
    desired: &mut Desired,
    claims: &mut Claims,
) {
    let name = &domain.service;
    let Some(planned) = desired.services.get_mut(name) else {
        if context.project.disabled_services.contains(name) {
            return place.note("it gets no route, because its profile is not selected");
        }
        let known = Vec::from_iter(context.project.services.keys().map(String::as_str)).join(", ");
        return place.refuse("the project has no such service", format!("use one of {known}"));
    };
    if planned.once {
        return place.refuse("a service that runs once cannot have a route", "remove the domain");
    }
    let service = &context.project.services[name];
    let known = service.ports.iter().chain(&service.expose).filter(|port| speaks_http(port));
    let known = known.min_by_key(|port| http_rank(context, name, port));
    let Some(port) = domain.port.or(known.map(|port| port.target)).filter(|port| *port != 0) else {
        let hint = "give the port with the domain, or add it to `expose`";
        return place.refuse("the service has no HTTP port", hint);
    };
    // The controller remembers requested domains, so this is how a project withdraws its last one.
    if context.extensions[name.as_str()].ports.get(&port) == Some(&Exposure::Private) {
        return place.note(format!("it gets no route, because port {port} is private"));
    }
    let host = match domain.domain.as_str() {
        "" => default_domain(context, planned),
        host => host.trim_end_matches('.').to_ascii_lowercase(),
    };
    // The controller converts and checks international names.
    if host.is_ascii() && !names::is_host_name(host.strip_prefix("*.").unwrap_or(&host)) {
        let hint = "use a host name without a scheme or port, such as shop.example.com";
        return place.refuse(format!("invalid domain {host:?}"), hint);
    }
    let path = format!("/{}", domain.path.trim_matches('/'));
    let strip_prefix = domain.strip_prefix && path != "/";
    let route = Route::Http { port, domain: host.clone(), path: path.clone(), strip_prefix };
    let address = format!("{host}{path}");
    let (holder, first) = claims.entry((host, path)).or_insert((name.clone(), route.clone()));
    if holder != name || *first != route {
        let message = format!("{address} already has a route to {holder}");
        return place.refuse(message, "use another domain or path");
    }
    planned.routes.insert(route);
}

/// Adds the routes of published ports. `taken` has the service that uses each public port.
fn publish(
    context: &Context<'_>,
    service: &compose_file::Service,
    planned: &mut Service,
    claims: &Claims,
    taken: &mut BTreeMap<u16, String>,
) {
    let stated = &context.extensions[service.name.as_str()].ports;
    let mut ports = service.ports.clone();
    for (target, exposure) in stated {
        let protocol = if *exposure == Exposure::Udp { "udp" } else { "tcp" }.to_owned();
        if !ports.iter().any(|port| port.target == *target && port.protocol == protocol) {
            let location = service.locate("x-flynn").clone();
            ports.push(Port { target: *target, protocol, location, ..Port::default() });
        }
    }
    // A port that is stated to be HTTP has the first claim to the default domain.
    ports.sort_by_key(|port| {
        (stated.get(&port.target) != Some(&Exposure::Http), http_rank(context, &service.name, port))
    });
    let mut allowed = context.options.allowed_ports.clone();
    allowed.extend(context.stored.services.values().flat_map(public_ports));
    allowed.retain(|port| !context.facts.route_ports.contains(port));
    let domain = default_domain(context, planned);
    let mut is_domain_free = !claims.contains_key(&(domain.clone(), "/".to_owned()));
    let with_domain = |route: &Route| match route {
        Route::Http { port, .. } => Some(*port),
        Route::Tcp { .. } | Route::Udp { .. } => None,
    };
    let routed: BTreeSet<u16> = planned.routes.iter().filter_map(with_domain).collect();
    let has_http = !routed.is_empty() || ports.iter().any(speaks_http);
    let (mut done, mut count) = (BTreeSet::new(), 0);
    for port in &ports {
        let place = context.findings.at(&service.name, &port.location, "ports");
        let (target, is_udp) = (port.target, port.protocol == "udp");
        // Stating one protocol does not publish the same port of the other.
        let applies = |it: &Exposure| *it == Exposure::Private || (*it == Exposure::Udp) == is_udp;
        let exposure = stated.get(&target).copied().filter(applies);
        let has_domain = !is_udp && routed.contains(&target) && exposure != Some(Exposure::Tcp);
        if exposure == Some(Exposure::Private) || has_domain || done.contains(&(target, is_udp)) {
            continue;
        }
        if !is_udp && port.protocol != "tcp" {
            place.refuse("only TCP and UDP ports can be published", "remove the port");
            continue;
        }
        if planned.once {
            place.note("the service runs once, so its ports get no routes");
            continue;
        }
        if let Some(why) = why_private(context, service, port).filter(|_| exposure.is_none()) {
            place.note(format!("{why}, so it stays private; `x-flynn.ports` can publish it"));
            continue;
        }
        done.insert((target, is_udp));
        let is_http = !is_udp && exposure.map_or(speaks_http(port), |it| it == Exposure::Http);
        if is_http && is_domain_free {
            is_domain_free = false;
            let (domain, path) = (domain.clone(), "/".to_owned());
            planned.routes.insert(Route::Http { port: target, domain, path, strip_prefix: false });
            continue;
        }
        if is_http && exposure.is_some() {
            let message = format!("port {target} needs a domain: another port has the default one");
            place.refuse(message, "add one to `x-flynn.domains`");
            continue;
        }
        if is_http {
            place.note(format!(
                "port {target} gets a TCP route and no URL; if it serves HTTP, give it a domain with \
                 `--domain {}:{target}=DOMAIN`",
                service.name
            ));
        } else if !is_udp && exposure.is_none() && HTTPS_PORTS.contains(&target) && !has_http {
            place.note(format!(
                "port {target} is taken for HTTPS, so it gets a TCP route and no URL; for a URL, give the \
                 service's plain HTTP port to `--domain {}:PORT`",
                service.name
            ));
        }
        count += 1;
        if count > MAX_PORT_ROUTES {
            let message =
                format!("a service can have at most {MAX_PORT_ROUTES} TCP and UDP routes");
            return place.refuse(message, "publish fewer ports");
        }
        let holder = format!("{} {target}", service.name);
        let public_port = port.published.and_then(|(first, last)| {
            let range = &context.facts.route_ports;
            let in_range = first.max(*range.start())..=last.min(*range.end());
            let outside = allowed.iter().copied().filter(|it| (first..=last).contains(it));
            outside
                .chain(in_range)
                .find(|public| *taken.entry(*public).or_insert(holder.clone()) == holder)
        });
        if public_port.is_none() {
            let (range, kind) = (&context.facts.route_ports, port.protocol.to_ascii_uppercase());
            let (first, last) = (range.start(), range.end());
            let wanted = port.published.map(|(wanted, _)| wanted);
            let outside =
                wanted.filter(|it| *it != 0 && !range.contains(it) && !allowed.contains(it));
            let hint = outside
                .map(|it| format!("; a cluster admin can keep {it} with `up --allow-port {it}`"));
            let hint = hint.unwrap_or_default();
            place.note(format!(
                "it gets a {kind} route on a free port from {first} to {last}{hint}"
            ));
        }
        planned.routes.insert(match is_udp {
            true => Route::Udp { port: target, public_port },
            false => Route::Tcp { port: target, public_port },
        });
    }
}

/// Whether all of a service's networks are `internal`. Docker then publishes none of its ports.
pub(crate) fn is_internal(context: &Context<'_>, service: &compose_file::Service) -> bool {
    let is_internal = |name: &String| {
        let mut keys = context.project.networks.get(name).into_iter().flat_map(|it| &it.other);
        keys.any(|key| key.path == "internal" && key.value.as_bool() == Some(true))
    };
    !service.networks.is_empty() && service.networks.keys().all(is_internal)
}

fn why_private(
    context: &Context<'_>,
    service: &compose_file::Service,
    port: &Port,
) -> Option<&'static str> {
    let has_domains = !context.options.domains.is_empty()
        || context.extensions.values().any(|extension| !extension.domains.is_empty());
    if is_internal(context, service) {
        Some("the service has only internal networks")
    } else if port.host_ip.is_some_and(|address| !address.is_unspecified()) {
        Some("the port is bound to one address")
    } else if managed::is_database_image(service) || DATABASE_PORTS.contains(&port.target) {
        Some("the port belongs to a database")
    } else if port.published.is_none() && has_domains {
        // Templates list the ports that their proxy uses in this way.
        Some("the port has neither a host port nor a domain")
    } else {
        None
    }
}
