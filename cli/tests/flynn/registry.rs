//! A fake registry with a two-platform image and token authentication.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use kit_oci::{
    Descriptor, Digest, Index, Manifest, OCI_CONFIG, OCI_INDEX, OCI_LAYER, OCI_MANIFEST, Platform,
};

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
