//! Requests that reach the router without TLS.

use http::Method;
use kit_http::{Client, Request};
use serde_json::{Value, json};

use super::{PASSWORD, assert_response, column, sign_up, to_team};
use crate::resources::{count, until};
use crate::support::{Answer, Server, client, send, with_header};
use crate::users::On;

const CLIENTS: &str = "/plain-http-clients";

/// Sends `METHOD PATH` as the router forwards it.
async fn routed(http: &Client, scheme: &str, line: &str, body: &str) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::new(method.parse().unwrap(), path).body(body.to_owned());
    let request = with_header(request, "x-forwarded-for", "192.0.2.7");
    send(http, with_header(request, "x-forwarded-proto", scheme)).await
}

/// Whether an operation of the OpenAPI document takes or returns a password, a code or a link.
fn has_account_secret(document: &Value, operation: &Value) -> bool {
    let fields: &[&str] = match operation["tags"][0].as_str() {
        Some("Logins and tokens" | "Users and invitations") => {
            &["password", "totp", "code", "recovery_codes"]
        }
        Some("Single sign-on and CI") => &["code", "secret", "client_secret", "token"],
        _ => &[],
    };
    let has_secret = |body: &Value| {
        let reference = body["content"]["application/json"]["schema"]["$ref"].as_str();
        let schema = reference.and_then(|reference| document.pointer(&reference[1..]));
        schema.is_some_and(|schema| {
            fields.iter().any(|field| schema["properties"][field].to_string().contains("string"))
        })
    };
    [&operation["requestBody"], &operation["responses"]["200"]].into_iter().any(has_secret)
}

#[tokio::test]
async fn passwords_codes_and_links_require_tls() {
    let server = Server::start().await;
    sign_up(&server, "dev").await;
    let anonymous = client(&server.running, "");
    let login = json!({ "email": "dev@example.com", "password": PASSWORD }).to_string();
    assert_response(&routed(&anonymous, "http", "POST /login", &login).await, 403, "tls_required");
    assert_eq!(routed(&anonymous, "https", "POST /login", &login).await.status, 200);
    // Components and `flynn-host cli` do not go through the router.
    assert_eq!(
        send(&anonymous, Request::new(Method::POST, "/login").body(login)).await.status,
        200
    );

    let admin = server.user("admin", "cluster-admin", On::Cluster).await;
    let invitation = to_team("new", "default", "viewer");
    let document = server.get("/openapi.json").await.json();
    let mut refused = 0;
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let line = format!("{} {path}", method.to_uppercase());
            let has_secret = has_account_secret(&document, operation);
            assert_eq!(operation["x-requires-tls"] == true, has_secret, "{line}");
            if has_secret {
                let line = line.replace("{user}", "dev@example.com");
                let response = routed(&admin.http, "http", &line, &invitation).await;
                assert_response(&response, 403, "TRUSTED_PROXIES");
                refused += 1;
            }
        }
    }
    assert!(refused >= 13, "{refused}");
    assert_eq!(count(&server, "invitations").await, 0);
    server.stop().await;
}

#[tokio::test]
async fn keys_and_tokens_work_without_tls_and_are_reported() {
    let server = Server::start().await;
    let [careful, careless] = [
        server.user("careful", "viewer", On::Team("default")).await,
        server.user("careless", "viewer", On::Team("default")).await,
    ];
    let key = client(&server.running, "key");
    assert_eq!(routed(&careful.http, "https", "GET /apps", "").await.status, 200);
    assert_eq!(
        routed(&client(&server.running, "wrong"), "http", "GET /apps", "").await.status,
        401
    );
    assert_eq!(routed(&key, "http", "GET /apps", "").await.status, 200);

    // Gitreceive and the registry pass the scheme on with the credential.
    let mut headers = http::HeaderMap::new();
    headers.insert("authorization", format!("Bearer {}", careless.token).parse().unwrap());
    headers.insert("x-forwarded-for", "192.0.2.8".parse().unwrap());
    headers.insert("x-forwarded-proto", "http".parse().unwrap());
    let requester = controller_api::Requester::from_headers(&headers).unwrap();
    server.api().on_behalf_of(&requester).whoami().await.unwrap();

    let listed = async |field| column(&server.get(CLIENTS).await.json(), field);
    until("both are recorded", async || listed("name").await.len() == 2).await;
    assert_eq!(listed("name").await, ["careless@example.com", "cluster key"]);
    assert_eq!(listed("address").await, ["192.0.2.7", "192.0.2.8"]);

    // The key's next requests write nothing, so only a new client appears after them.
    server.sql("UPDATE plain_http_clients SET last_used_at = now() - interval '25 hours'").await;
    for http in [&key, &key, &careful.http] {
        assert_eq!(routed(http, "http", "GET /apps", "").await.status, 200);
    }
    let is_listed = async || listed("name").await.contains(&careful.email);
    until("the third is recorded", is_listed).await;
    assert_eq!(listed("name").await, ["careful@example.com"]);
    careful.api().logout().await.unwrap();
    assert_eq!(server.get(CLIENTS).await.json(), json!([]));
    server.stop().await;
}
