//! Builds that would expose a Django project's key, or a site that asks for a password.

use controller_api::{ConsentRequired, Promotion, Release, Risk};
use serde_json::{Value, json};

use crate::sqlite::{build, make_current};
use crate::support::Server;

const KEY: &str = "DJANGO_SECRET_KEY";

fn finding(risk: Risk) -> Option<Value> {
    Some(json!({"risk": risk, "evidence": "the setting"}))
}

/// Returns the ID of the new app.
async fn create_app(server: &Server, name: &str) -> String {
    server.post("/apps", &json!({ "name": name }).to_string()).await.field("id")
}

/// Replaces the app's routes by one, which has an allow list if `is_restricted`.
async fn set_route(server: &Server, app: &str, is_restricted: bool) {
    let path = format!("/apps/{app}/routes");
    for route in server.api().app_routes(app).await.unwrap() {
        server.delete(&format!("{path}/http/{}", route.id.unwrap())).await.ok();
    }
    let mut route =
        json!({"type": "http", "domain": format!("{app}.test"), "service": format!("{app}-web")});
    if is_restricted {
        route["settings"] = json!({"allow": ["192.0.2.0/24"]});
    } else {
        route["settings"] = json!({"public": true});
    }
    server.post(&path, &route.to_string()).await.ok();
}

async fn deploy(server: &Server, app: &str, finding: Option<Value>) -> Release {
    let release = build(server, app, finding).await.unwrap();
    make_current(server, &release).await;
    release
}

/// Gives a new app a slug of version 0.6.0, whose build has printed `output`.
async fn deploy_warned(server: &Server, name: &str, output: &str) {
    let app = create_app(server, name).await;
    let release = deploy(server, name, None).await.id.unwrap();
    let insert = format!(
        "WITH build AS (INSERT INTO builds \
           (app_id, key_app_id, number, state, kind, source, requester, release_id, finished_at) \
           VALUES ('{app}', '{app}', 1, 'succeeded', 'push', '', '{{}}', '{release}', now()) RETURNING id) \
         INSERT INTO build_output SELECT id, 1, '{output}' FROM build"
    );
    server.sql(&insert).await;
}

async fn unsafe_names(server: &Server) -> Vec<String> {
    server.api().unsafe_apps().await.unwrap().into_iter().map(|found| found.app).collect()
}

#[tokio::test]
async fn only_a_new_django_app_gets_a_key_and_the_others_are_listed() {
    let server = Server::start().await;
    let api = server.api();
    for name in ["shop", "live"] {
        create_app(&server, name).await;
    }
    let django = || finding(Risk::RepositoryKey);

    let first = deploy(&server, "shop", django()).await;
    assert_eq!(first.env[KEY].len(), 64);
    assert_eq!(deploy(&server, "shop", django()).await.env[KEY], first.env[KEY]);
    let promotion = Promotion { from: "shop".to_owned(), release: String::new() };
    drop(api.promote("live", &promotion).await.unwrap());
    assert_ne!(api.app_releases("live").await.unwrap()[0].env[KEY], first.env[KEY]);

    let output = " !     DEBUG is True in settings, so error pages show code and settings to every visitor: set DEBUG = False\n \
         !     SECRET_KEY in settings is the one for development, and whoever can read the repository can forge sessions";
    deploy_warned(&server, "old", output).await;
    assert_eq!(unsafe_names(&server).await, ["old", "old"]);
    assert!(!deploy(&server, "old", django()).await.env.contains_key(KEY));
    assert_eq!(unsafe_names(&server).await, ["old"]);
    api.add_consent("old", Risk::RepositoryKey, "").await.unwrap();
    assert!(unsafe_names(&server).await.is_empty());
}

#[tokio::test]
async fn a_site_that_asks_for_a_password_needs_restricted_routes_or_consent() {
    let server = Server::start().await;
    create_app(&server, "staff").await;
    let site = || finding(Risk::PublicSite);

    set_route(&server, "staff", false).await;
    let error = build(&server, "staff", site()).await.unwrap_err();
    let refusal = error.api().unwrap();
    assert_eq!(ConsentRequired::from_error(refusal).unwrap().risk, Risk::PublicSite);
    assert!(refusal.message.contains("route update staff.test --add-user NAME"), "{error}");
    set_route(&server, "staff", true).await;
    deploy(&server, "staff", site()).await;
    assert!(unsafe_names(&server).await.is_empty());

    // Neither an update nor a new route opens it without the consent.
    let routes = "/apps/staff/routes";
    let id = server.api().app_routes("staff").await.unwrap().remove(0).id.unwrap();
    let body = |domain: &str, settings: Value| {
        json!({"type": "http", "domain": domain, "service": "staff-web", "settings": settings})
            .to_string()
    };
    let opened = body("staff.test", json!({"allow": []}));
    let public = body("open.test", json!({"public": true}));
    let updated = server.put(&format!("{routes}/http/{id}"), &opened).await;
    let added = server.post(routes, &public).await;
    for refused in [updated, added] {
        assert!(refused.body.contains("consent add public-site"), "{refused:?}");
    }
    server.api().add_consent("staff", Risk::PublicSite, "").await.unwrap();
    set_route(&server, "staff", false).await;
    server.delete("/apps/staff/consents/public-site").await.ok();
    // It is open already.
    server.post(routes, &public).await.ok();

    for (name, output) in [
        ("auth", "static.json: ignoring the unsupported setting basic_auth"),
        ("laravel", "Ignoring public/.htaccess, so the files that it protects are public"),
        ("nginx", "Ignoring public/data/.htaccess, so the files that it protects are public"),
    ] {
        deploy_warned(&server, name, output).await;
        set_route(&server, name, false).await;
    }
    assert_eq!(unsafe_names(&server).await, ["auth", "nginx", "staff"]);

    for app in ["auth", "staff"] {
        server.api().add_consent(app, Risk::PublicSite, "").await.unwrap();
    }
    deploy(&server, "staff", site()).await;
    assert_eq!(unsafe_names(&server).await, ["nginx"]);
}
