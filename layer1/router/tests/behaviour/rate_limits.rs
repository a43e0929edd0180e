//! Routes that limit the requests of each client address.

use router_api::{BasicUser, HttpSettings, Route};

use crate::support::*;

fn limited(limit: &str, route: Route) -> Route {
    Route { rate_limit: Some(limit.to_owned()), ..route }
}

async fn get_as(router: &Router, client: &str) -> Answer {
    let request = format!("GET / HTTP/1.1\r\nHost: h.x\r\nX-Forwarded-For: {client}\r\n\r\n");
    Connection::open(router.http()).await.ask(&request).await
}

#[tokio::test]
async fn requests_over_the_limit_get_429_until_it_is_removed() {
    let (router, backend) = (Router::start().await, Backend::named("app").await);
    let route = limited("20/h", http_route(1, "h.x", "web"));
    router.route_to(route.clone(), &[backend.addr]).await;
    // Connections are spread over the workers, and a client that is not a proxy cannot choose its address.
    for number in 0..20 {
        assert_eq!(get_as(&router, &format!("192.0.2.{number}")).await.status, 200);
    }
    let refused = get_as(&router, "192.0.2.99").await;
    assert_eq!(refused.status, 429);
    assert_eq!(refused.text(), "Too Many Requests: the limit is 20/h per client address\n");
    let seconds: u32 = refused.header("retry-after").unwrap().parse().unwrap();
    assert!((3000..=3600).contains(&seconds), "{seconds}");

    router.serve(&[route, http_route(2, "other.x", "web")]).await;
    assert_eq!(get_host(router.http(), "other.x", "/").await.status, 200);
    assert_eq!(get_host(router.http(), "h.x", "/").await.status, 429, "a new table keeps counts");
    router.sources.set_routes(&[http_route(1, "h.x", "web")]);
    eventually("no limit", || async { get_host(router.http(), "h.x", "/").await.status == 200 })
        .await;
}

#[tokio::test]
async fn clients_of_a_trusted_proxy_are_counted_by_address_or_ipv6_network() {
    let trusted = vec!["127.0.0.0/8".parse().unwrap()];
    let router = Router::start_with(|config| config.trusted_proxies = trusted).await;
    let backend = Backend::named("app").await;
    router.route_to(limited("1/h", http_route(1, "h.x", "web")), &[backend.addr]).await;
    for (client, status) in [
        ("192.0.2.1", 200),
        ("192.0.2.2", 200),
        ("192.0.2.1", 429),
        ("::ffff:192.0.2.1", 429),
        ("192.0.2.3, 192.0.2.1", 429),
        ("2001:db8::1", 200),
        ("2001:db8::2", 429),
        ("2001:db8:0:1::1", 200),
    ] {
        assert_eq!(get_as(&router, client).await.status, status, "{client}");
    }
}

#[tokio::test]
async fn wrong_passwords_and_other_spellings_count() {
    let (router, backend) = (Router::start().await, Backend::named("app").await);
    let users = vec![BasicUser::new("ann", "secret", [7; 16])];
    let settings = Some(HttpSettings { users, ..HttpSettings::default() });
    let below = |number, path: &str| {
        limited("2/h", Route { path: path.to_owned(), ..http_route(number, "h.x", "web") })
    };
    let admin = Route { settings, ..below(3, "/admin/") };
    router.sources.set_addrs("web", &[backend.addr]);
    router.serve(&[http_route(1, "h.x", "web"), below(2, "/login/"), admin]).await;
    router.backends(1).await;
    for (path, status) in [
        ("/admin", 401),
        ("/admin", 401),
        ("/admin", 429),
        ("/login", 200),
        ("/LOGIN", 200),
        ("/./login", 429),
        ("/", 200),
    ] {
        assert_eq!(get_host(router.http(), "h.x", path).await.status, status, "{path}");
    }
}
