//! The link that creates the first cluster admin, and how the controller treats the dashboard's app.

use futures_util::future::join_all;
use http::Method;
use kit_auth::Keys;
use kit_http::Request;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{Answer, Server, client, send, with_header};
use crate::users::On;

const URL: &str = "https://dashboard.example.com:8443";
const PASSWORD: &str = "correct horse battery";

/// Adds the dashboard's app as a bootstrap does, but without jobs. Returns the ID of its route.
pub(crate) async fn add_dashboard(server: &Server) -> String {
    let meta = json!({"flynn-system-app": "true", "flynn-system-confined": "true"});
    let app = server.post("/apps", &json!({"name": "dashboard", "meta": meta}).to_string()).await;
    let release = json!({"app_id": app.field("id"), "env": {"DASHBOARD_URL": URL}});
    let release = server.post("/releases", &release.to_string()).await.field("id");
    let current = server.put("/apps/dashboard/release", &json!({"id": release}).to_string()).await;
    assert_eq!(current.status, 200, "{current:?}");
    let route =
        json!({"type": "http", "domain": "dashboard.example.com", "service": "flynn-dashboard"});
    server.post("/apps/dashboard/routes", &route.to_string()).await.field("id")
}

async fn start() -> Server {
    Server::start_with(|config| {
        config.default_route_domain = Some("example.com".to_owned());
        config.component_keys = Keys::parse("component");
    })
    .await
}

async fn post_anonymously(server: &Server, path: &str, body: Value) -> Answer {
    send(&client(&server.running, ""), Request::new(Method::POST, path).body(body.to_string()))
        .await
}

async fn accept(server: &Server, code: &str, email: &str, password: &str) -> Answer {
    let body = json!({"code": code, "email": email, "password": password});
    post_anonymously(server, "/setup/accept", body).await
}

#[track_caller]
fn assert_response(response: &Answer, status: u16, text: &str) {
    assert!(response.status == status && response.body.contains(text), "{}", response.line());
}

#[tokio::test]
async fn a_setup_link_creates_one_cluster_admin() {
    let server = start().await;
    add_dashboard(&server).await;
    let new_code = async || server.post("/setup/link", "").await.field("code");
    let inspect =
        async |code: &str| post_anonymously(&server, "/setup/inspect", json!({"code": code})).await;
    assert_response(&inspect("").await, 404, "flynn dashboard --setup");
    let (replaced, expired) = (new_code().await, new_code().await);
    assert_eq!(inspect(&replaced).await.status, 404);
    assert_eq!(inspect(&expired).await.status, 200);
    server.sql("UPDATE setup_link SET expires_at = now()").await;
    assert_response(&accept(&server, &expired, "a@example.com", PASSWORD).await, 404, "expired");

    let link = server.api().create_setup_link().await.unwrap();
    let code = link.code.as_str();
    assert_eq!(link.url, Some(format!("{URL}/setup#{code}")));
    let database = server.database.pool().client().await.unwrap();
    let stored = "SELECT (SELECT string_agg(link::text, '') FROM setup_link AS link) \
         || (SELECT string_agg(entry::text, '') FROM audit_entries AS entry)";
    let stored: String = database.query_one(stored, &[]).await.unwrap().get(0);
    assert!(stored.contains("Create a setup link") && !stored.contains(code), "{stored}");

    // Mistakes do not use the link up, and it takes no account over.
    let member = server.user("member", "admin", On::Team("default")).await;
    assert_eq!(member.post("/setup/link", "").await.status, 403);
    for (email, password, text) in [
        ("nobody", PASSWORD, "must be an address"),
        ("a@example.com", "short", "password must have"),
        ("Member@example.com", PASSWORD, "already has an account"),
    ] {
        assert_response(&accept(&server, code, email, password).await, 400, text);
    }
    let emails = ["a@example.com", "b@example.com", "c@example.com"];
    let mut racing = join_all(emails.map(|email| accept(&server, code, email, PASSWORD))).await;
    racing.sort_by_key(|response| response.status);
    assert_eq!(Vec::from_iter(racing.iter().map(|it| it.status)), [200, 409, 409], "{racing:?}");
    let session = client(&server.running, &racing[0].field("secret"));
    let admin = controller_api::Client::from_http(session).whoami().await.unwrap();
    assert!(admin.cluster_admin && admin.user.unwrap().verified);
    assert_eq!(server.api().users().await.unwrap().len(), 2);
    let login = json!({"email": admin.name.split(' ').next(), "password": PASSWORD});
    assert_eq!(post_anonymously(&server, "/login", login).await.status, 200);
    assert_response(&server.post("/setup/link", "").await, 409, "admin_exists");
    assert_response(&inspect(code).await, 409, "admin_exists");

    // A link stays invalid when the admins are gone, however they had got their role.
    let remove_admins = "DELETE FROM grants WHERE role = 'cluster-admin'";
    server.sql(remove_admins).await;
    assert_eq!(inspect(code).await.status, 404);
    let unused = new_code().await;
    server.grant(&member.email, "cluster-admin", On::Cluster).await;
    server.sql(remove_admins).await;
    assert_eq!(inspect(&unused).await.status, 404);
    server.stop().await;
}

#[tokio::test]
async fn only_the_platforms_dashboard_gets_links_and_is_protected() {
    let server = start().await;
    let invite = async || {
        let body = r#"{"email": "a@example.com", "team": "default", "role": "viewer"}"#;
        server.post("/invitations", body).await.field("url")
    };
    // An app from before the dashboard existed.
    let app = server.post("/apps", r#"{"name": "dashboard"}"#).await.field("id");
    let release = json!({"app_id": app, "env": {"DASHBOARD_URL": URL}});
    let release = server.post("/releases", &release.to_string()).await.field("id");
    server.put("/apps/dashboard/release", &json!({"id": release}).to_string()).await.json();
    assert_eq!(server.get("/dashboard").await.line(), "200 {}");
    assert!(invite().await.starts_with("https://controller.example.com/invite#"));
    assert_eq!(server.api().create_setup_link().await.unwrap().url, None);
    let below =
        r#"{"type": "http", "domain": "dashboard.example.com", "path": "/a/", "service": "a-web"}"#;
    assert_eq!(server.post("/apps/dashboard/routes", below).await.status, 200);
    server.sql("UPDATE apps SET deleted_at = now(); UPDATE routes SET deleted_at = now()").await;

    let route = add_dashboard(&server).await;
    assert_eq!(server.api().dashboard().await.unwrap().url.as_deref(), Some(URL));
    assert!(invite().await.starts_with(&format!("{URL}/invite#invite_")));
    // The typed client would follow the redirect.
    let mut browser = TcpStream::connect(server.running.addr()).await.unwrap();
    browser.write_all(b"GET /invite HTTP/1.0\r\n\r\n").await.unwrap();
    let mut page = String::new();
    browser.read_to_string(&mut page).await.unwrap();
    assert!(page.contains(" 302 ") && page.contains(&format!(": {URL}/invite\r\n")), "{page}");
    for refused in [
        server.delete("/apps/dashboard").await,
        server.delete(&format!("/apps/dashboard/routes/http/{route}")).await,
        server.post("/apps/dashboard/routes", below).await,
        server.post("/apps/dashboard/meta", r#"{"meta": {"flynn-system-app": "true"}}"#).await,
    ] {
        assert_response(&refused, 400, "part of the platform");
    }

    // The dashboard marks all its requests like this.
    let component = client(&server.running, "component");
    assert_eq!(send(&component, Request::get("/apps")).await.status, 200);
    let forwarded = with_header(Request::get("/apps"), "x-forwarded-for", "192.0.2.1");
    assert_eq!(send(&component, forwarded).await.status, 401);
    server.stop().await;
}
