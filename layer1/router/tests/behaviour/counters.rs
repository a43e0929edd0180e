//! Request counters by route.

use router_api::{Route, RouterCounters};

use crate::support::*;

async fn counters(router: &Router, query: &str) -> RouterCounters {
    let response = get_host(router.api(), "router-api", &format!("/counters{query}")).await;
    serde_json::from_slice(&response.body).unwrap()
}

#[tokio::test]
async fn requests_are_counted_by_route_until_it_is_deleted() {
    let router = Router::start().await;
    let backend = Backend::named("up").await;
    let route = |number, domain: &str, app: &str| Route {
        parent_ref: format!("controller/apps/{app}"),
        ..http_route(number, domain, app)
    };
    let (up, down) = (route(1, "up", "shop"), route(2, "down", "blog"));
    router.sources.set_addrs("blog", &[]);
    router.route_to(up.clone(), &[backend.addr]).await;
    for path in ["/", "/a", "/b"] {
        assert_eq!(get_host(router.http(), "up", path).await.status, 200);
    }
    // A new table keeps the counts.
    router.serve(&[up.clone(), down]).await;
    assert_eq!(get_host(router.http(), "up", "/").await.status, 200);
    assert_eq!(get_host(router.http(), "down", "/").await.status, 503);
    assert_eq!(get_host(router.http(), "unknown", "/").await.status, 404);

    let all = counters(&router, "").await;
    let counts: Vec<_> = all.routes.iter().map(|it| (&*it.app, it.requests.by_class)).collect();
    assert_eq!(counts, [("shop", [0, 4, 0, 0, 0]), ("blog", [0, 0, 0, 0, 1])]);
    assert_eq!(all.routes[0].requests.by_latency.iter().sum::<u64>(), 4);
    assert_eq!(all.routes[0].route, up.id.as_ref().unwrap().to_string());
    let blog = counters(&router, "?app=blog").await;
    assert_eq!((blog.instance, blog.routes.len()), (all.instance, 1));

    router.sources.set_routes(&[up]);
    let is_dropped = || async { counters(&router, "").await.routes.len() == 1 };
    eventually("the deleted route's counters to be dropped", is_dropped).await;
}

#[tokio::test]
async fn a_request_that_its_client_abandons_counts_as_4xx() {
    let router = Router::start().await;
    let (backend, _release) = Backend::blocked("never").await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut client = Connection::open(router.http()).await;
    client.write(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
    eventually("the request to arrive", || async { backend.connections() > 0 }).await;
    eventually("the request to hang", || async {
        counters(&router, "").await.routes[0].hanging == 1
    })
    .await;
    drop(client);
    eventually("the request to be counted", || async {
        counters(&router, "").await.routes[0].requests.by_class == [0, 0, 0, 1, 0]
    })
    .await;
    let route = counters(&router, "").await.routes.remove(0);
    assert_eq!((route.incomplete, route.hanging), (1, 0));
}

#[tokio::test]
async fn a_response_that_breaks_off_is_incomplete() {
    let router = Router::start().await;
    let backend = Backend::script(|mut connection| async move {
        connection.read_request().await;
        drop(connection.write(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf").await);
    })
    .await;
    router.route_to(http_route(1, "h", "web"), &[backend.addr]).await;
    let mut client = Connection::open(router.http()).await;
    client.write(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
    client.rest().await;
    let route = counters(&router, "").await.routes.remove(0);
    assert_eq!((route.requests.by_class, route.incomplete), ([0, 1, 0, 0, 0], 1));
}
