//! Pushes and pulls with tokens. In the other tests the fake controller is an old one without `/authorize`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use controller_api::{Action, AuthorizeRequest, Role};
use futures_util::StreamExt as _;
use kit_auth::Credentials;
use kit_http::{ApiError, Client};
use kit_oci::Digest;
use serde_json::json;

use crate::controller::{APP, Controller, NAME};
use crate::image::Image;
use crate::world::{KEY, World};

/// The accounts of the fake controller. With any token, [`KEY`] is the credential of components.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accounts {
    /// Each token's role on the app [`NAME`].
    tokens: BTreeMap<&'static str, Option<Role>>,
    /// `URI CREDENTIAL` of each POST request except `/authorize`.
    changes: Vec<String>,
}

pub(crate) async fn guard(
    State(controller): State<Controller>,
    request: Request,
    next: Next,
) -> Response {
    let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(Credentials::Basic { password, .. }) = header.and_then(Credentials::parse) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    let is_question = request.uri().path() == "/authorize";
    if request.method() == Method::POST && !is_question {
        controller.state().accounts.changes.push(format!("{} {password}", request.uri()));
    }
    let tokens = controller.state().accounts.tokens.clone();
    let is_outside = request.headers().contains_key("x-forwarded-for");
    if password == KEY && (tokens.is_empty() || !is_outside) {
        return next.run(request).await;
    }
    let Some(&role) = tokens.get(password.as_str()) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    if !is_question {
        return next.run(request).await;
    }
    let body = to_bytes(request.into_body(), 1024).await.unwrap();
    let wanted: AuthorizeRequest = serde_json::from_slice(&body).unwrap();
    let forbidden =
        |role| ApiError::forbidden(format!("this requires the role {role}")).into_response();
    match (wanted.action, role.filter(|_| matches!(wanted.app.as_deref(), Some(APP | NAME)))) {
        (Action::Login, _) => Json(json!({})).into_response(),
        (_, None) => ApiError::object_not_found("app not found").into_response(),
        (_, Some(Role::Viewer)) => forbidden(Role::Deployer),
        (_, Some(_)) => Json(json!({"app": {"id": APP, "name": NAME}})).into_response(),
    }
}

async fn start() -> World {
    let mut world = World::start().await;
    world.controller.state().accounts.tokens = BTreeMap::from([
        ("stranger", None),
        ("viewer", Some(Role::Viewer)),
        ("deployer", Some(Role::Deployer)),
    ]);
    log_in(&mut world, "deployer");
    world
}

fn log_in(world: &mut World, token: &str) {
    world.client = Client::builder(&world.url).key(token).build().unwrap();
}

#[tokio::test]
async fn pushes_and_pulls_need_the_role_deployer() {
    let mut world = start().await;
    let image = Image::new(&[&["a"]], &json!({"Cmd": ["/a"]}));
    assert_eq!(world.push(NAME, "latest", &image).await.status, StatusCode::CREATED);
    let want =
        [format!("/artifacts?app={APP} {KEY}"), format!("/apps/{APP}/deploy-build deployer")];
    assert_eq!(world.controller.state().accounts.changes, want);
    let blob = format!("/v2/demo/blobs/{}", Digest::sha256(&image.layers[0]));
    assert_eq!(world.send(Method::GET, &blob, "").await.body, image.layers[0][..]);
    // The controller has this app, but hides it.
    let hidden = world.send(Method::GET, "/v2/second/tags/list", "").await.error();
    let missing = world.send(Method::GET, "/v2/absent/tags/list", "").await.error();
    assert_eq!(hidden.replace("second", "absent"), missing);

    let upload = "/v2/demo/blobs/uploads/0f0e0d0c-1111-4222-8333-abcdefabcdef";
    for (token, login, head, want) in [
        ("viewer", 200, 404, "403 DENIED: this requires the role deployer"),
        ("stranger", 200, 404, "404 NAME_UNKNOWN: app \"demo\" not found"),
        ("wrong", 401, 401, "401 UNAUTHORIZED: docker login needs a valid token"),
        (KEY, 401, 401, "401 UNAUTHORIZED: docker login needs a valid token"),
    ] {
        log_in(&mut world, token);
        assert_eq!(world.send(Method::GET, "/v2/", "").await.status, login, "{token}");
        assert_eq!(world.send(Method::HEAD, &blob, "").await.status, head, "{token}");
        assert!(world.send(Method::GET, "/v2/_catalog", "").await.status.is_client_error());
        for (method, path) in [
            (Method::GET, blob.as_str()),
            (Method::GET, "/v2/demo/tags/list"),
            (Method::GET, "/v2/demo/manifests/latest"),
            (Method::PUT, "/v2/demo/cache/manifests/latest"),
            (Method::DELETE, "/v2/demo/manifests/latest"),
            (Method::POST, "/v2/demo/blobs/uploads/"),
            (Method::PATCH, upload),
        ] {
            let error = world.send(method, path, "").await.error();
            assert!(error.starts_with(want), "{token} {path}: {error}");
        }
    }
    world.stop().await;
}

#[tokio::test]
async fn a_revocation_ends_a_pull() {
    let world = start().await;
    let (digest, size) = (Digest::sha256(b"large"), 64 << 20);
    let file = digest.to_string().replace(':', "-");
    world.files.put(&format!("/repos/images/blobs/{file}"), vec![0; size]);
    world.files.put(&format!("/repos/images/apps/{APP}/uploads/{file}"), Vec::new());
    let request = kit_http::Request::get(&format!("/v2/demo/blobs/{digest}"));
    let response = world.client.send(request).await.unwrap();
    world.controller.state().accounts.tokens.remove("deployer");
    let (mut body, mut received) = (std::pin::pin!(response.into_stream(None)), 0);
    // At this rate the download would take more than a minute.
    while let Some(Ok(bytes)) = body.next().await {
        received += bytes.len();
        tokio::time::sleep(Duration::from_micros(bytes.len() as u64)).await;
    }
    assert!(received < size, "the download has completed");
    world.stop().await;
}
