//! A fake registry with a two-platform image and token authentication, and tests of the registry client.

use std::io::{Read as _, Seek as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use cli::{ContainerImage, Environment};
use kit_oci::{
    Descriptor, Digest, Index, Manifest, OCI_CONFIG, OCI_INDEX, OCI_LAYER, OCI_MANIFEST, Platform,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

const LAYER: &[u8] = b"some layer";

/// The registry, listening until the test ends.
pub(crate) struct TestRegistry {
    pub(crate) host: String,
    /// Digests of the image for linux/arm64.
    pub(crate) manifest: String,
    pub(crate) config: String,
    pub(crate) layer: String,
}

struct Content {
    host: String,
    index: Vec<u8>,
    manifest: Vec<u8>,
    config: Vec<u8>,
}

impl TestRegistry {
    pub(crate) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let host = listener.local_addr().expect("it listens").to_string();
        let config = format!(
            r#"{{"architecture":"arm64","os":"linux","config":{{"Entrypoint":["/bin/serve"]}},
                "rootfs":{{"type":"layers","diff_ids":["{}"]}}}}"#,
            Digest::sha256(LAYER)
        )
        .into_bytes();
        let layers = vec![Descriptor::from_bytes(OCI_LAYER, LAYER)];
        let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &config), layers);
        let manifest = serde_json::to_vec(&manifest).expect("JSON");
        let image = |architecture: &str, document: &[u8]| Descriptor {
            platform: Some(Platform {
                architecture: architecture.to_owned(),
                os: "linux".to_owned(),
                variant: String::new(),
            }),
            ..Descriptor::from_bytes(OCI_MANIFEST, document)
        };
        let index = Index::new(vec![image("s390x", b"other"), image("arm64", &manifest)]);
        let registry = Self {
            host: host.clone(),
            manifest: Digest::sha256(&manifest).to_string(),
            config: Digest::sha256(&config).to_string(),
            layer: Digest::sha256(LAYER).to_string(),
        };
        let index = serde_json::to_vec(&index).expect("JSON");
        let content = Arc::new(Content { host, index, manifest, config });
        let app = Router::new().fallback(answer).with_state(content);
        #[expect(clippy::disallowed_methods, reason = "ends with the test's runtime")]
        tokio::spawn(async move { axum::serve(listener, app).await });
        registry
    }
}

async fn answer(State(content): State<Arc<Content>>, request: Request) -> Response {
    let path = request.uri().path();
    let (status, body) = if path == "/token" {
        token(request.uri().query().unwrap_or_default(), request.headers())
    } else if path.starts_with("/v2/shop/") && !sends(request.headers(), "Bearer secret") {
        let mut response = respond(StatusCode::UNAUTHORIZED, "", Vec::new());
        let realm = format!(r#"Bearer realm="http://{}/token",service="test""#, content.host);
        response.headers_mut().insert("www-authenticate", realm.parse().expect("a value"));
        return response;
    } else {
        find(&content, path)
    };
    let kind = if path.ends_with("/manifests/1") { OCI_INDEX } else { OCI_MANIFEST };
    respond(status, if path == "/token" { "application/json" } else { kind }, body)
}

fn token(query: &str, headers: &HeaderMap) -> (StatusCode, Vec<u8>) {
    assert_eq!(query, "service=test&scope=repository%3Ashop%2Fweb%3Apull");
    if sends(headers, "Basic bWU6cHc=") {
        return (StatusCode::OK, br#"{"token": "secret"}"#.to_vec());
    }
    (StatusCode::UNAUTHORIZED, Vec::new())
}

fn sends(headers: &HeaderMap, authorization: &str) -> bool {
    headers.get("authorization").is_some_and(|value| value == authorization)
}

fn find(content: &Content, path: &str) -> (StatusCode, Vec<u8>) {
    let name = path.rsplit('/').next().unwrap_or_default();
    if name == "1" && path.starts_with("/v2/shop/web/") {
        return (StatusCode::OK, content.index.clone());
    }
    let all = [content.manifest.as_slice(), &content.config, LAYER];
    match all.into_iter().find(|bytes| Digest::sha256(bytes).to_string() == name) {
        Some(bytes) => (StatusCode::OK, bytes.to_vec()),
        None => (StatusCode::NOT_FOUND, Vec::new()),
    }
}

fn respond(status: StatusCode, kind: &str, body: Vec<u8>) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert("content-type", kind.parse().expect("a value"));
    response
}

/// Starts a server that returns the text of `script` for each request's number and head, and closes the connection.
async fn scripted(script: impl Fn(usize, &str) -> String + Send + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let host = listener.local_addr().expect("it listens").to_string();
    #[expect(clippy::disallowed_methods, reason = "ends with the test's runtime")]
    tokio::spawn(async move {
        let mut number = 0;
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.is_ok_and(|count| count > 2) {}
            let response = script(number, &head);
            drop(stream.write_all(response.as_bytes()).await);
            number += 1;
        }
    });
    host
}

fn reply(status: u16, header: &str, body: &str) -> String {
    let header = if header.is_empty() { String::new() } else { format!("{header}\r\n") };
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\n{header}content-length: {length}\r\n\r\n{body}"
    )
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// The response of a registry that has the image `real/web:1`, and gives tokens to anonymous clients only.
fn serve(head: &str) -> String {
    let path = head.split(' ').nth(1).expect("a path");
    let authorization = header(head, "authorization");
    if path.starts_with("/token") {
        let is_valid = authorization.is_none() && path.ends_with("%3Areal%2Fweb%3Apull");
        return reply(if is_valid { 200 } else { 403 }, "", r#"{"token": "t"}"#);
    }
    if authorization != Some("Bearer t") {
        let host = header(head, "host").expect("a host");
        return reply(401, &format!(r#"www-authenticate: Bearer realm="http://{host}/token""#), "");
    }
    let mut config = serde_json::to_value(Platform::host()).expect("JSON");
    config["rootfs"] = serde_json::json!({"type": "layers", "diff_ids": [Digest::sha256(LAYER)]});
    let config = config.to_string();
    let described = Descriptor::from_bytes(OCI_CONFIG, config.as_bytes());
    if path.ends_with(described.digest.hex()) {
        reply(200, "", &config)
    } else if path.contains("/manifests/") {
        let manifest = Manifest::new(described, vec![Descriptor::from_bytes(OCI_LAYER, LAYER)]);
        let manifest = serde_json::to_string(&manifest).expect("JSON");
        reply(200, &format!("content-type: {OCI_MANIFEST}"), &manifest)
    } else if header(head, "range") == Some("bytes=7-") {
        reply(206, "", "yer")
    } else {
        reply(200, "", "some layer")
    }
}

/// Pulls the image and checks its layer.
async fn pull(reference: &str, environment: &Environment) -> Result<(), cli::PullError> {
    let mut image = ContainerImage::find(reference, environment).await?;
    let (mut file, mut layer) = (tempfile::tempfile().expect("a file"), Vec::new());
    image.save_layer(0, &mut file).await?;
    file.rewind().and_then(|()| file.read_to_end(&mut layer)).expect("the layer");
    assert_eq!(layer, LAYER);
    Ok(())
}

#[tokio::test]
async fn transient_failures_are_retried_and_layers_are_resumed() {
    let cut = |mut response: String, bytes: usize| {
        response.truncate(response.len() - bytes);
        response
    };
    let host = scripted(move |number, head| match number {
        // The token, the manifest and the configuration fail in turn.
        1 => reply(429, "retry-after: 2", ""),
        3 => reply(503, "", ""),
        5 => String::new(),
        6 => cut(serve(head), 1),
        // The layer breaks off after 4 bytes, and after 7 in a response that ignores the range.
        8 => cut(serve(head), 6),
        9 => cut(serve(head), 3),
        _ => serve(head),
    })
    .await;
    let start = Instant::now();
    pull(&format!("{host}/real/web:1"), &Environment::default()).await.expect("the image");
    assert!(start.elapsed() >= Duration::from_secs(3), "Retry-After is followed");
}

#[tokio::test]
async fn a_long_rate_limit_fails_at_once() {
    for until in ["3600", "Fri, 01 Jan 2100 00:00:00 GMT"] {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        let host = scripted(move |_, _| {
            counted.fetch_add(1, Ordering::Relaxed);
            reply(429, &format!("retry-after: {until}"), "")
        })
        .await;
        let error = pull(&format!("{host}/real/web:1"), &Environment::default()).await;
        let error = error.expect_err("a rate limit").to_string();
        assert!(error.contains("rate limit") && error.contains("try again in"), "{error}");
        assert_eq!(requests.load(Ordering::Relaxed), 1);
    }
}

#[tokio::test]
async fn a_redirect_to_another_registry_is_followed_without_the_first_login() {
    let target = scripted(|_, head| serve(head)).await;
    let host = scripted(move |_, head| {
        let path = head.split(' ').nth(1).expect("a path").replace("/alias/", "/real/web/");
        match header(head, "authorization") {
            None => reply(401, "www-authenticate: Basic", ""),
            Some("Basic bWU6cHc=") => reply(307, &format!("location: http://{target}{path}"), ""),
            Some(_) => reply(403, "", ""),
        }
    })
    .await;
    let home = tempfile::tempdir().expect("a directory");
    let login = format!(r#"{{"auths": {{"{host}": {{"auth": "bWU6cHc="}}}}}}"#);
    std::fs::create_dir(home.path().join(".docker")).expect("a directory");
    std::fs::write(home.path().join(".docker/config.json"), login).expect("a login");
    let environment = Environment { home: Some(home.path().to_owned()), ..Environment::default() };
    pull(&format!("{host}/alias:1"), &environment).await.expect("the image");
}
