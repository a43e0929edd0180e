//! What browsers and other clients get when no app responds.

use router_api::{HttpSettings, Route};

use crate::support::*;

#[tokio::test]
async fn browsers_get_a_page_with_the_request_id_and_other_clients_a_text() {
    let router = Router::start().await;
    let (backend, _free) = Backend::blocked("late").await;
    router.sources.set_addrs("slow", &[backend.addr]);
    router.sources.set_addrs("down", &[]);
    let settings = Some(HttpSettings { response_timeout: Some(1), ..HttpSettings::default() });
    let slow = Route { settings, ..http_route(1, "slow", "slow") };
    router.serve(&[slow, http_route(2, "down", "down")]).await;
    router.backends(1).await;
    let addr = router.http();
    let ask = |host: &'static str, accept: &'static str| async move {
        let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\nAccept: {accept}\r\n\r\n");
        Connection::open(addr).await.ask(&request).await
    };
    for (host, status, reason, text) in [
        ("down", 503, "is not running", "Service Unavailable\n"),
        ("slow", 503, "did not respond in time", "Service Unavailable\n"),
        ("unknown", 404, "no application at unknown", "Not Found\n"),
    ] {
        let (page, plain) = tokio::join!(ask(host, "text/html,*/*;q=0.8"), ask(host, "*/*"));
        assert_eq!((page.status, plain.status, plain.text()), (status, status, text));
        let (html, id) = (page.text(), page.header("x-request-id").unwrap());
        assert!(html.contains(reason) && html.contains(&id), "{html}");
        assert_eq!(page.header("cache-control").as_deref(), Some("no-store"));
    }
}
