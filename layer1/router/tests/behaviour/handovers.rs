//! A domain that changes its service or its route keeps being served.

use router_api::{Certificate, Route};

use crate::support::*;
use crate::tls::{connect, pair};

#[tokio::test]
async fn a_route_keeps_its_service_until_the_new_one_is_listed() {
    let router = Router::start().await;
    let old = Backend::named("old").await;
    let new = Backend::named("new").await;
    let route = http_route(1, "h.x", "old-web");
    router.route_to(route.clone(), &[old.addr]).await;

    // The second route shows that the router has received the change.
    let moved = Route { service: "new-web".to_owned(), ..route };
    router.serve(&[moved, http_route(2, "marker.x", "new-web")]).await;
    assert_eq!(get_host(router.http(), "h.x", "/").await.body, b"old");

    router.sources.set_addrs("new-web", &[new.addr]);
    eventually("the new service", || async {
        let response = get_host(router.http(), "h.x", "/").await;
        assert_eq!(response.status, 200);
        response.body == b"new"
    })
    .await;
    eventually("the old service to be forgotten", || async {
        router.detail().await["services"] == 1
    })
    .await;
}

#[tokio::test]
async fn a_service_that_is_never_listed_still_gets_its_route() {
    let router = Router::start().await;
    let old = Backend::named("old").await;
    let route = http_route(1, "h.x", "old-web");
    router.route_to(route.clone(), &[old.addr]).await;
    router.sources.set_routes(&[Route { service: "missing".to_owned(), ..route }]);
    eventually("the change", || async { get_host(router.http(), "h.x", "/").await.status == 503 })
        .await;
}

#[tokio::test]
async fn a_name_with_a_new_route_keeps_the_certificate_of_its_apps_wildcard() {
    let (chain, key) = pair(&["*.h.x"]);
    let router = Router::start().await;
    let certificate = Some(Certificate::new(&chain, &key));
    let wildcard = Route { certificate, ..http_route(1, "*.h.x", "web") };
    let foreign = Route {
        parent_ref: "controller/apps/other".to_owned(),
        ..http_route(3, "other.h.x", "other")
    };
    router.serve(&[wildcard, http_route(2, "api.h.x", "api"), foreign]).await;
    assert!(connect(router.https(), "api.h.x", &chain).await.is_ok());
    assert!(connect(router.https(), "other.h.x", &chain).await.is_err());
}
