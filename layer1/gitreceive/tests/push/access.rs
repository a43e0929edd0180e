//! Pushes and clones with tokens. In the other tests the fake controller is an old one without `/authorize`.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use controller_api::{Action, AuthorizeRequest, Role};
use kit_auth::Credentials;
use kit_http::ApiError;
use serde_json::json;

use crate::controller::{APP, Controller, NAME, until};
use crate::http::keyed;
use crate::world::{KEY, World, noise, said};

/// The accounts of the fake controller. With any token, [`KEY`] is the credential of components.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accounts {
    /// Each token's role on the app.
    pub(crate) tokens: BTreeMap<&'static str, Option<Role>>,
    /// `METHOD PATH CREDENTIAL` of each request.
    pub(crate) calls: Vec<String>,
}

pub(crate) async fn guard(
    State(controller): State<Controller>,
    request: Request,
    next: Next,
) -> Response {
    let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(Credentials::Basic { password, .. } | Credentials::Bearer(password)) =
        header.and_then(Credentials::parse)
    else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    let call = format!("{} {} {password}", request.method(), request.uri().path());
    controller.state().accounts.calls.push(call);
    let tokens = controller.state().accounts.tokens.clone();
    let is_outside = request.headers().contains_key("x-forwarded-for");
    if password == KEY && (tokens.is_empty() || !is_outside) {
        return next.run(request).await;
    }
    let Some(&role) = tokens.get(password.as_str()) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    let mut app = json!({"id": APP, "name": NAME, "former_names": ["former"]});
    // There is only one app, so it stands for that of another team too.
    if password == "blue-token" {
        app["team"] = "blue".into();
    }
    match request.uri().path() {
        "/apps" => return Json(Vec::from_iter(role.map(|_| app))).into_response(),
        "/authorize" => {}
        _ if role >= Some(Role::Deployer) => return next.run(request).await,
        _ => return StatusCode::NOT_FOUND.into_response(),
    }
    let body = to_bytes(request.into_body(), 1024).await.unwrap();
    let wanted: AuthorizeRequest = serde_json::from_slice(&body).unwrap();
    let needed = if wanted.action == Action::AddResource { Role::Admin } else { Role::Deployer };
    match role.filter(|_| matches!(wanted.app.as_deref(), Some(APP | NAME))) {
        None => ApiError::object_not_found("app not found").into_response(),
        Some(role) if role < needed => {
            ApiError::forbidden(format!("this requires the role {needed}")).into_response()
        }
        Some(_) => Json(json!({ "app": app })).into_response(),
    }
}

pub(crate) fn add_tokens(world: &World) {
    world.controller.state().accounts.tokens = BTreeMap::from([
        ("stranger-token", None),
        ("viewer-token", Some(Role::Viewer)),
        ("deployer-token", Some(Role::Deployer)),
        ("admin-token", Some(Role::Admin)),
    ]);
}

fn url(world: &World, token: &str, app: &str) -> String {
    format!("http://user:{token}@{}/{app}.git", world.server.addr())
}

#[tokio::test(flavor = "multi_thread")]
async fn git_shows_why_it_is_refused() {
    let (world, work) = World::with_repository().await;
    add_tokens(&world);
    for (token, app, want) in [
        ("wrong", NAME, "remote: Run `flynn login`"),
        (KEY, NAME, "remote: Run `flynn login`"),
        ("viewer-token", NAME, "remote: this requires the role deployer"),
        ("viewer-token", "former", "remote: this app was renamed"),
        ("stranger-token", NAME, "remote: unknown app\n"),
        ("stranger-token", "former", "remote: unknown app\n"),
        ("stranger-token", "missing", "remote: unknown app\n"),
    ] {
        let url = url(&world, token, app);
        for args in [["push", &url, "master"], ["clone", &url, "copy"]] {
            let done = work.command(&args).output().await.unwrap();
            assert!(
                !done.status.success() && said(&done).contains(want),
                "{args:?}: {}",
                said(&done)
            );
        }
    }
    // Neither git nor Git LFS can skip the first request.
    let object = format!("info/lfs/objects/{}", "0".repeat(64));
    for (method, path) in [
        (Method::POST, "git-receive-pack"),
        (Method::POST, "git-upload-pack"),
        (Method::POST, "info/lfs/objects/batch"),
        (Method::PUT, &object),
        (Method::GET, &object),
    ] {
        let request = kit_http::Request::new(method, &format!("/demo.git/{path}"));
        let response = keyed(&world, "viewer-token").send_raw(request).await.unwrap();
        assert_eq!(response.status(), 403, "{path}");
    }
    assert!(world.controller.state().builds.is_empty() && world.blobs.names().is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_changes_the_app_with_the_credential_of_its_sender() {
    let (world, work) = World::with_repository().await;
    add_tokens(&world);
    world.controller.state().plan.types = "web,release";
    work.write("app.json", r#"{"addons": ["heroku-redis"]}"#);
    work.commit("two").await;
    let (accepted, output) = work.push(&url(&world, "deployer-token", NAME), &["master"]).await;
    let want = "this requires the role admin. An admin of the app must make the first push";
    assert!(!accepted && output.contains(want), "{output}");
    assert!(world.controller.state().resources.is_empty());

    work.push_ok(&url(&world, "admin-token", NAME), &["master"]).await;
    let state = world.controller.snapshot();
    let is_change = |call: &&String| {
        !["GET ", "/authorize", "PUT /build-claims/"].iter().any(|part| call.contains(part))
    };
    let changes: Vec<_> = state.accounts.calls.iter().filter(is_change).cloned().collect();
    let want = [
        format!("POST /apps/{APP}/pushes deployer-token"),
        format!("POST /apps/{APP}/pushes admin-token"),
        "POST /providers/redis/resources admin-token".to_owned(),
        format!("POST /apps/{APP}/jobs {KEY}"),
        format!("POST /apps/{APP}/deploy-build admin-token"),
        format!("POST /apps/{APP}/jobs admin-token"),
        format!("POST /apps/{APP}/deploy-build admin-token"),
    ];
    assert_eq!(changes, want);
    let build = &state.builds[0];
    let sent = format!("{}{}", build.request, String::from_utf8_lossy(&build.stdin));
    // The second text is the header's value.
    assert!(!sent.contains("admin-token") && !sent.contains("dXNlcjphZG1pbi10b2tlbg"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_stops_a_build_and_a_download() {
    let (world, work) = World::with_repository().await;
    add_tokens(&world);
    world.controller.hold.send_replace(true);
    let build = || world.controller.state().builds.first().cloned();
    let revoke = async {
        until("the build has its source", || build().is_some_and(|build| build.is_fed)).await;
        world.controller.state().accounts.tokens.remove("deployer-token");
    };
    let url = url(&world, "deployer-token", NAME);
    let ((accepted, output), ()) = tokio::join!(work.push(&url, &["master"]), revoke);
    assert!(!accepted && output.contains("the push was stopped: your credential"), "{output}");
    until("the build has SIGTERM", || build().unwrap().signals == [15]).await;
    assert!(world.controller.state().releases.is_empty() && world.blobs.names().is_empty());

    // At this rate the download would take more than a minute.
    let (oid, size) = ("0".repeat(64), 64 << 20);
    world.blobs.put(&format!("/repos/{APP}.lfs/{oid}"), noise(1, 1 << 20).repeat(size >> 20));
    let request = kit_http::Request::get(&format!("/demo.git/info/lfs/objects/{oid}"));
    let response = keyed(&world, "admin-token").send(request).await.unwrap();
    world.controller.state().accounts.tokens.insert("admin-token", Some(Role::Viewer));
    let (mut body, mut received) = (std::pin::pin!(response.into_stream(None)), 0);
    while let Some(Ok(bytes)) = futures_util::StreamExt::next(&mut body).await {
        received += bytes.len();
        tokio::time::sleep(std::time::Duration::from_micros(bytes.len() as u64)).await;
    }
    assert!(received < size, "the download has completed");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_ssh_key_is_shared_by_team_and_name() {
    for (list, want) in [("demo", None), ("blog/demo", None), ("shop/demo", Some("shared"))] {
        let settings = [("SSH_CLIENT_KEY", "shared"), ("SSH_CLIENT_KEY_APPS", list)];
        let world = World::start_with(&settings, |_| {}).await;
        world.controller.state().team = "shop";
        world.repository("work").await.push_ok(&world.url(), &["master"]).await;
        let request = world.controller.state().builds[0].request.clone();
        assert_eq!(request["env"]["SSH_CLIENT_KEY"].as_str(), want, "{list}");
        world.stop().await;
    }
}
