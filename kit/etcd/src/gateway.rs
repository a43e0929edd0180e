//! Requests to the gateway: failover between endpoints, and the token of the user.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use http::header::AUTHORIZATION;
use http::{HeaderName, Method, StatusCode};
use kit_http::{ClientError, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::{EtcdError, Settings};

/// How long an endpoint may be silent before the next one is used.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stream may be silent before it is closed, because its connection may be dead.
const STREAM_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE: usize = 64 << 20;
/// With this header, a member that has no leader fails at once.
const REQUIRE_LEADER: HeaderName = HeaderName::from_static("grpc-metadata-hasleader");

pub(crate) struct Gateway {
    http: kit_http::Client,
    urls: Vec<String>,
    /// The index of the URL in use.
    current: watch::Sender<usize>,
    user: Option<(String, String)>,
    /// Empty if etcd does not require authentication.
    token: Mutex<Option<String>>,
}

impl Gateway {
    pub(crate) fn new(settings: Settings) -> Result<Self, EtcdError> {
        let Settings { endpoints, user, tls, .. } = settings;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let urls: Vec<_> =
            endpoints.iter().map(|(host, port)| format!("{scheme}://{host}:{port}")).collect();
        let mut http = kit_http::Client::builder_any(urls.clone()).request_timeout(TIMEOUT);
        if let Some(tls) = tls {
            http = http.tls(tls);
        }
        let (http, current) = (http.build().map_err(unavailable)?, watch::Sender::new(0));
        Ok(Self { http, urls, current, user, token: Mutex::default() })
    }

    /// Calls `/v3/METHOD` on one endpoint after another, until one gives a result.
    pub(crate) async fn call(&self, method: &str, body: &Value) -> Result<Value, EtcdError> {
        let (first, mut reasons) = (*self.current.borrow(), Vec::new());
        for at in (first..self.urls.len()).chain(0..first) {
            let url = &self.urls[at];
            match self.call_as_user(url, method, body).await {
                Err(EtcdError::Unavailable(reason)) => reasons.push(format!("{url}: {reason}")),
                result => {
                    self.current.send_if_modified(|current| std::mem::replace(current, at) != at);
                    return result;
                }
            }
            // A token contains a log index. A member that was restored from an earlier snapshot waits for that
            // index instead of rejecting the token.
            *self.token.lock() = None;
        }
        Err(EtcdError::Unavailable(reasons.join("; ")))
    }

    /// Passes each message of a stream to `receive`, until that returns false or [`call`](Self::call) changes to
    /// another endpoint.
    pub(crate) async fn stream(
        &self,
        method: &str,
        body: &Value,
        mut receive: impl FnMut(Value) -> bool,
    ) -> Result<(), EtcdError> {
        let mut current = self.current.subscribe();
        let url = &self.urls[*current.borrow_and_update()];
        let token = self.token.lock().clone().unwrap_or_default();
        let read = async {
            let response = self.post(url, method, &token, body).await?;
            let mut pieces = pin!(response.into_stream(Some(STREAM_TIMEOUT)));
            let mut text = Vec::new();
            while let Some(piece) = pieces.next().await {
                append(&mut text, piece)?;
                while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                    if !receive(parse(StatusCode::OK, text.drain(..=end).as_slice())?) {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        tokio::select! {
            result = read => result,
            _ = current.changed() => Ok(()),
        }
    }

    async fn call_as_user(
        &self,
        url: &str,
        method: &str,
        body: &Value,
    ) -> Result<Value, EtcdError> {
        let Some((name, password)) = &self.user else {
            return self.call_once(url, method, "", body).await;
        };
        let known = self.token.lock().clone();
        if let Some(token) = known {
            match self.call_once(url, method, &token, body).await {
                Err(error) if error.needs_token() => *self.token.lock() = None,
                result => return result,
            }
        }
        let login = json!({ "name": name, "password": password });
        let token = match self.call_once(url, "auth/authenticate", "", &login).await {
            Ok(response) => response["token"].as_str().unwrap_or_default().to_owned(),
            // So an operator can configure all clients first, and enable it then.
            Err(error) if error.is("authentication is not enabled") => String::new(),
            Err(error) => return Err(error),
        };
        *self.token.lock() = Some(token.clone());
        match self.call_once(url, method, &token, body).await {
            // Users have changed again meanwhile.
            Err(error) if error.needs_token() => Err(EtcdError::Unavailable(error.to_string())),
            result => result,
        }
    }

    async fn call_once(
        &self,
        url: &str,
        method: &str,
        token: &str,
        body: &Value,
    ) -> Result<Value, EtcdError> {
        let response = self.post(url, method, token, body).await?;
        let (status, mut text) = (response.status(), Vec::new());
        let mut pieces = pin!(response.into_stream(Some(TIMEOUT)));
        while let Some(piece) = pieces.next().await {
            append(&mut text, piece)?;
        }
        parse(status, &text)
    }

    async fn post(
        &self,
        url: &str,
        method: &str,
        token: &str,
        body: &Value,
    ) -> Result<Response, EtcdError> {
        let send = async {
            let request = Request::new(Method::POST, &format!("{url}/v3/{method}")).json(body)?;
            let mut request = request.header(REQUIRE_LEADER, "true")?;
            if !token.is_empty() {
                request = request.header(AUTHORIZATION, token)?;
            }
            self.http.send_raw(request).await
        };
        send.await.map_err(unavailable)
    }
}

fn append(
    text: &mut Vec<u8>,
    piece: Result<impl AsRef<[u8]>, ClientError>,
) -> Result<(), EtcdError> {
    text.extend_from_slice(piece.map_err(unavailable)?.as_ref());
    if text.len() > MAX_RESPONSE {
        return Err(EtcdError::Unavailable(format!("the response exceeds {MAX_RESPONSE} bytes")));
    }
    Ok(())
}

/// Parses the first message of a body. Streaming calls nest it in `result`.
fn parse(status: StatusCode, text: &[u8]) -> Result<Value, EtcdError> {
    let first = serde_json::Deserializer::from_slice(text).into_iter::<Value>().next();
    let mut body = first.and_then(Result::ok).unwrap_or_default();
    if let Some(error) = EtcdError::from_json(&body) {
        return Err(error);
    }
    if let Some(result) = body.get_mut("result") {
        body = result.take();
    }
    if status.is_success() && body["header"].is_object() {
        return Ok(body);
    }
    let text = String::from_utf8_lossy(&text[..text.len().min(200)]);
    Err(if text.starts_with("CommonName") {
        let reason = "with authentication enabled, the client certificate must have no Common Name";
        EtcdError::Refused(reason.to_owned())
    } else if status == StatusCode::NOT_FOUND {
        EtcdError::Unavailable("no JSON gateway: check the port and enable-grpc-gateway".to_owned())
    } else {
        EtcdError::Unavailable(format!(
            "unexpected response with status {status}: {:?}",
            text.trim()
        ))
    })
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn unavailable(error: ClientError) -> EtcdError {
    // The outer errors only repeat the URL.
    let mut cause: &(dyn std::error::Error + 'static) = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    EtcdError::Unavailable(cause.to_string())
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("urls", &self.urls).finish_non_exhaustive()
    }
}
