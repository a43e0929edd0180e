//! Requests that reach the router without TLS.

use kit_http::{Client, Request};

use super::assert_response;
use crate::support::{Answer, Server, client, send, with_header};

/// Sends `METHOD PATH` as the router forwards it.
async fn routed(http: &Client, scheme: &str, line: &str) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::new(method.parse().unwrap(), path);
    let request = with_header(request, "x-forwarded-for", "192.0.2.7");
    send(http, with_header(request, "x-forwarded-proto", scheme)).await
}

#[tokio::test]
async fn only_the_ca_certificate_and_ping_work_without_tls() {
    let server = Server::start().await;
    let key = client(&server.running, "key");
    let anonymous = client(&server.running, "");
    for line in ["GET /apps", "GET /metrics", "POST /login", "POST /deploy-hook", "GET /missing"] {
        for http in [&key, &anonymous] {
            assert_response(&routed(http, "http", line).await, 403, "tls_required");
        }
    }
    for line in ["GET /ca-cert", "GET /ping"] {
        assert_eq!(routed(&anonymous, "http", line).await.status, 200, "{line}");
    }
    assert_eq!(routed(&key, "https", "GET /apps").await.status, 200);
    // Components and `flynn-host cli` do not go through the router.
    assert_eq!(send(&key, Request::get("/apps")).await.status, 200);
    server.stop().await;
}

#[test]
fn the_refusal_names_the_https_url() {
    for (host, url) in [
        ("git.example.com", "https://git.example.com"),
        ("git.example.com:8080", "https://git.example.com with the cluster's HTTPS port"),
        ("controller.discoverd", "HTTPS"),
    ] {
        let mut headers = http::HeaderMap::new();
        headers.insert("host", host.parse().unwrap());
        headers.insert("x-forwarded-proto", "http".parse().unwrap());
        let message = controller_api::plain_http_refusal(&headers).unwrap();
        assert!(message.starts_with(&format!("plain HTTP is refused: use {url},")), "{message}");
    }
}
