//! Records requests, and returns scripted responses where the real controller cannot produce them in a test: those
//! of lost connections, and of components that the fixture lacks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use controller_api::{VERSION, VERSION_HEADER};

/// A scripted controller, listening until the test ends.
pub(crate) struct Controller {
    pub(crate) url: String,
    script: Arc<Mutex<Script>>,
}

#[derive(Clone, Debug)]
struct Reply {
    status: StatusCode,
    headers: Vec<(&'static str, String)>,
    body: String,
    /// The real controller responds instead.
    is_forwarded: bool,
}

#[derive(Default)]
struct Script {
    /// The real controller, which gets all requests that have no scripted response.
    upstream: Option<kit_http::Client>,
    answers: BTreeMap<String, Vec<Reply>>,
    asked: Vec<String>,
    accepts_any_key: bool,
    /// What the responses report as the controller's version. A real controller's own header is replaced.
    version: Option<String>,
    /// How many requests only checked that version. They are not in `asked`.
    pings: usize,
    /// The key of the last request of each call.
    keys: BTreeMap<String, String>,
}

impl Controller {
    pub(crate) async fn start() -> Self {
        let version = Some(VERSION.to_owned());
        let script = Arc::new(Mutex::new(Script { version, ..Script::default() }));
        let app = Router::new().fallback(answer).with_state(script.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it listens"));
        #[expect(clippy::disallowed_methods, reason = "ends with the test's runtime")]
        tokio::spawn(async move { axum::serve(listener, app).await });
        Self { url, script }
    }

    pub(crate) async fn in_front_of(server: &fixture::Server) -> Self {
        let controller = Self::start().await;
        controller.script().upstream =
            Some(kit_http::Client::new(&server.url()).expect("a client"));
        controller
    }

    fn script(&self) -> std::sync::MutexGuard<'_, Script> {
        self.script.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The real controller responds to `call` after the responses that are scripted so far.
    pub(crate) fn forward(&self, call: &str) -> &Self {
        let reply = Reply { is_forwarded: true, ..Reply::empty(StatusCode::OK) };
        self.script().answers.entry(call.to_owned()).or_default().push(reply);
        self
    }

    /// Responds to `call` once with a bare 404.
    pub(crate) fn lack_once(&self, call: &str) -> &Self {
        self.answer_status(call, 404, "").forward(call)
    }

    /// The JSON body of the last request of `call`.
    pub(crate) fn last_body(&self, call: &str) -> serde_json::Value {
        let (changes, start) = (self.changes(), format!("{call} "));
        let body = changes.iter().rev().find_map(|change| change.strip_prefix(&start));
        serde_json::from_str(body.unwrap_or_else(|| panic!("no {call} in {changes:?}")))
            .expect("JSON")
    }

    /// Responds to `call`, such as `GET /apps`, with JSON. Several responses are returned in order,
    /// and the last one repeats.
    pub(crate) fn answer(&self, call: &str, json: &str) -> &Self {
        self.answer_status(call, 200, json)
    }

    pub(crate) fn answer_status(&self, call: &str, status: u16, body: &str) -> &Self {
        self.answer_headers(call, status, &[], body)
    }

    pub(crate) fn answer_headers(
        &self,
        call: &str,
        status: u16,
        headers: &[(&'static str, &str)],
        body: &str,
    ) -> &Self {
        let status = StatusCode::from_u16(status).expect("a status");
        let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let answer = Reply { status, headers, body: body.to_owned(), is_forwarded: false };
        self.script().answers.entry(call.to_owned()).or_default().push(answer);
        self
    }

    /// Responds to `call` with a stream of events.
    pub(crate) fn events(&self, call: &str, events: &[&str]) -> &Self {
        let stream: String = events.iter().map(|event| format!("data: {event}\n\n")).collect();
        self.answer(call, &stream)
    }

    /// All requests that changed something: method, path, body.
    pub(crate) fn changes(&self) -> Vec<String> {
        self.script().asked.iter().filter(|asked| !asked.starts_with("GET ")).cloned().collect()
    }

    pub(crate) fn report_version(&self, version: Option<&str>) {
        self.script().version = version.map(str::to_owned);
    }

    pub(crate) fn pings(&self) -> usize {
        self.script().pings
    }

    pub(crate) fn accept_any_key(&self) -> &Self {
        self.script().accepts_any_key = true;
        self
    }

    /// The key or token with which `call` was last requested.
    pub(crate) fn key_of(&self, call: &str) -> String {
        self.script().keys[call].clone()
    }

    pub(crate) fn asked(&self) -> Vec<String> {
        self.script().asked.clone()
    }
}

async fn answer(State(script): State<Arc<Mutex<Script>>>, request: Request) -> Response {
    let mut response = respond(&script, request).await;
    let version = script.lock().unwrap_or_else(PoisonError::into_inner).version.clone();
    response.headers_mut().remove(VERSION_HEADER);
    if let Some(version) = version {
        response.headers_mut().insert(VERSION_HEADER, version.parse().expect("a header's value"));
    }
    response
}

async fn respond(script: &Mutex<Script>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, 1 << 20).await.unwrap_or_default();
    let upstream =
        match scripted(&mut script.lock().unwrap_or_else(PoisonError::into_inner), &parts, &body) {
            Ok(reply) => return reply.into_response(),
            Err(upstream) => upstream,
        };
    let mut request = kit_http::Request::new(parts.method, &parts.uri.to_string()).body(body);
    for (name, value) in parts.headers.iter().filter(|(name, _)| *name != "host") {
        request = request.header(name.clone(), value.to_str().expect("text")).expect("a header");
    }
    let real = upstream.send_raw(request).await.expect("the controller responds");
    let (status, headers) = (real.status(), real.headers().clone());
    (status, headers, Body::from_stream(real.into_stream(None))).into_response()
}

/// Records a request. Returns its scripted response, or else the real controller.
fn scripted(script: &mut Script, parts: &Parts, body: &[u8]) -> Result<Reply, kit_http::Client> {
    if parts.uri.path() == "/ping" {
        script.pings += 1;
        return Ok(Reply::empty(StatusCode::OK));
    }
    let key = parts.headers.get("authorization").and_then(|value| value.to_str().ok());
    let mut call = format!("{} {}", parts.method, parts.uri);
    // The name of a snapshot differs in every run.
    call.truncate(call.find("?snapshot=").unwrap_or(call.len()));
    script.asked.push(format!("{call} {}", String::from_utf8_lossy(body)).trim_end().to_owned());
    let known = script.answers.get_mut(&call);
    let answer = known.map(|list| if list.len() > 1 { list.remove(0) } else { list[0].clone() });
    // The user name is empty, as clients have always sent it.
    let basic = key.and_then(|header| BASE64_STANDARD.decode(header.strip_prefix("Basic ")?).ok());
    let key = basic.as_ref().and_then(|pair| pair.strip_prefix(b":")).unwrap_or_default();
    script.keys.insert(call, String::from_utf8_lossy(key).into_owned());
    match &script.upstream {
        Some(upstream) => {
            answer.filter(|reply| !reply.is_forwarded).ok_or_else(|| upstream.clone())
        }
        None if key == b"kk" || script.accepts_any_key => {
            Ok(answer.unwrap_or_else(|| Reply::empty(StatusCode::NOT_FOUND)))
        }
        None => Ok(Reply::empty(StatusCode::UNAUTHORIZED)),
    }
}

impl Reply {
    fn empty(status: StatusCode) -> Self {
        Self { status, headers: Vec::new(), body: String::new(), is_forwarded: false }
    }

    fn into_response(self) -> Response {
        let is_stream = self.body.starts_with("data: ");
        let kind = if is_stream { "text/event-stream" } else { "application/json" };
        let has_body = !self.body.is_empty();
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        let kind = has_body.then(|| ("content-type", kind.to_owned()));
        for (name, value) in kind.into_iter().chain(self.headers) {
            response.headers_mut().insert(name, value.parse().expect("a header's value"));
        }
        response
    }
}
