//! The HTTP client for Flynn's services: JSON calls, other requests, event streams and upgrades. It
//! does not support cookies or compression.

mod config;
mod connect;
mod error;
mod events;
mod keys;
mod proxy;
mod request;
mod response;
mod server_check;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, LOCATION, PROXY_AUTHORIZATION,
    UPGRADE, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub use config::ClientBuilder;
pub use connect::{Resolve, Resolved};
pub use error::ClientError;
pub use events::EventStream;
pub use keys::KeySource;
pub use proxy::{PROXY_VARIABLES, Proxy};
pub use request::Request;
pub use response::Response;
pub use server_check::ServerCheck;

use crate::upgrade::{Upgraded, complete};

/// The default `User-Agent`. Registries and CDNs may refuse requests without one.
const AGENT: &str = concat!("flynn/", env!("CARGO_PKG_VERSION"));

/// Maximum number of redirects of a request.
const MAX_REDIRECTS: usize = 10;

/// The shortest and the longest delay between two attempts of a call.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// Limits the repetitions after lost connections, because the request itself may be their cause.
const MAX_RESENDS: u32 = 3;

/// A client of a service. Clones share their connections.
///
/// Paths are relative to the base URL. Absolute URLs are possible, but do not get the client's key.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
    /// Used instead of the fixed key, if there is one.
    keys: Option<Arc<dyn KeySource>>,
    /// Added to every request.
    headers: Arc<HeaderMap>,
    follows_redirects: bool,
    server_check: Option<Arc<ServerCheck>>,
}

#[derive(Debug)]
struct Inner {
    /// The base URLs of the servers. If one cannot be reached, the next one is used. Never empty.
    bases: Vec<Uri>,
    /// Index of the base URL that answered last.
    current: AtomicUsize,
    http: hyper_util::client::legacy::Client<connect::Connector, Body>,
    authorization: Option<HeaderValue>,
    headers: Vec<(HeaderName, HeaderValue)>,
    proxy: Arc<Proxy>,
    request_timeout: Duration,
    stream_timeout: Duration,
    retry_for: Duration,
    max_body: usize,
}

impl Client {
    /// A client of the service at `url` with all defaults.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        Self::builder(url).build()
    }

    /// A builder for a client of the service at `url`.
    pub fn builder(url: &str) -> ClientBuilder {
        ClientBuilder::new(vec![url.to_owned()])
    }

    /// A builder for a client of a service with several servers. If one cannot be reached, the next
    /// one is used.
    pub fn builder_any<I: IntoIterator<Item = String>>(urls: I) -> ClientBuilder {
        ClientBuilder::new(urls.into_iter().collect())
    }

    /// Asks `keys` for the key of each request. A request that was refused is repeated once if there
    /// is another key by then.
    #[must_use]
    pub fn with_keys(self, keys: Arc<dyn KeySource>) -> Self {
        Self { keys: Some(keys), ..self }
    }

    /// Adds these headers to every request. An `Authorization` header replaces the client's key, and
    /// is also sent to absolute URLs.
    #[must_use]
    pub fn with_headers(self, headers: HeaderMap) -> Self {
        Self { headers: Arc::new(headers), ..self }
    }

    /// Refuses a server that fails this check.
    #[must_use]
    pub fn with_server_check(self, check: ServerCheck) -> Self {
        Self { server_check: Some(Arc::new(check)), ..self }
    }

    /// Whether requests are sent with a key.
    pub fn has_key(&self) -> bool {
        self.keys.is_some() || self.inner.authorization.is_some()
    }

    /// The base URL that answered last.
    pub fn base(&self) -> &Uri {
        let current = self.inner.current.load(Ordering::Relaxed);
        &self.inner.bases[current % self.inner.bases.len()]
    }

    /// Sends a GET request and decodes the JSON response.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.call(Request::get(path)).await
    }

    /// Sends a PUT request with JSON and decodes the JSON response. An empty response counts as
    /// `null`: use `()`, an `Option` or [`crate::Ignored`] for it.
    pub async fn put_json<B, T>(&self, path: &str, body: &B) -> Result<T, ClientError>
    where
        B: Serialize + ?Sized,
        T: DeserializeOwned,
    {
        self.call(Request::new(Method::PUT, path).json(body)?).await
    }

    /// Sends a POST request with JSON. See [`put_json`](Self::put_json).
    pub async fn post_json<B, T>(&self, path: &str, body: &B) -> Result<T, ClientError>
    where
        B: Serialize + ?Sized,
        T: DeserializeOwned,
    {
        self.call(Request::new(Method::POST, path).json(body)?).await
    }

    /// Sends a DELETE request and ignores the response's body.
    pub async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.call::<crate::Ignored>(Request::new(Method::DELETE, path)).await.map(drop)
    }

    /// Sends a request and decodes the JSON response. With [`ClientBuilder::retry_for`] it is
    /// repeated after errors that may pass. A GET request is also repeated after a lost connection,
    /// because a server that stops closes its idle connections while a request may be on its way.
    pub async fn call<T: DeserializeOwned>(&self, request: Request) -> Result<T, ClientError> {
        if !request.is_repeatable() {
            return self.call_once(request).await;
        }
        let give_up = Instant::now() + self.inner.retry_for;
        let mut pause = kit_backoff::Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random());
        let mut resends = if request.method == Method::GET { MAX_RESENDS } else { 0 };
        loop {
            let result = self.call_once(request.again()).await;
            let pause = match &result {
                Err(ClientError::Transport { .. }) if resends > 0 => {
                    resends -= 1;
                    pause.next_delay()
                }
                Err(error) if error.is_retryable() => pause.next_delay(),
                Ok(_) | Err(_) => return result,
            };
            if Instant::now() + pause >= give_up {
                return result;
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn call_once<T: DeserializeOwned>(&self, request: Request) -> Result<T, ClientError> {
        let within = request.timeout.unwrap_or(self.inner.request_timeout);
        let whole = async { self.send_following(request).await?.checked().await?.json().await };
        self.with_request_timeout("the complete response", within, whole).await
    }

    /// Applies the time limit of a request. After a timeout, the next request uses another server,
    /// because this one and the pooled connections to it may be dead.
    async fn with_request_timeout<T>(
        &self,
        what: &'static str,
        within: Duration,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let (current, count) = (&self.inner.current, self.inner.bases.len());
        let at = current.load(Ordering::Relaxed);
        let done = with_timeout(what, within, work).await;
        if count > 1 && matches!(done, Err(ClientError::Timeout { .. })) {
            let next = (at + 1) % count;
            // Another request may have switched the server already.
            let _ = current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
        }
        done
    }

    /// Sends a request and returns the response when its head has arrived. A status other than 2xx
    /// is an error.
    pub async fn send(&self, request: Request) -> Result<Response, ClientError> {
        let within = request.timeout.unwrap_or(self.inner.request_timeout);
        let checked = async { self.send_following(request).await?.checked().await };
        self.with_request_timeout("the answer", within, checked).await
    }

    /// A client that treats a redirect as an error status. It is for a server that must not choose where the caller
    /// connects.
    #[must_use]
    pub fn without_redirects(self) -> Self {
        Self { follows_redirects: false, ..self }
    }

    /// Like [`send`](Self::send), but returns responses with any status. Redirects are followed.
    pub async fn send_raw(&self, request: Request) -> Result<Response, ClientError> {
        let within = request.timeout.unwrap_or(self.inner.request_timeout);
        self.with_request_timeout("the answer", within, self.send_following(request)).await
    }

    /// Opens an event stream. With `last_id`, it continues after this event if the server supports
    /// it.
    pub async fn events(
        &self,
        path: &str,
        last_id: Option<&str>,
    ) -> Result<EventStream, ClientError> {
        let mut request = Request::get(path);
        if let Some(id) = last_id {
            request = request.header(HeaderName::from_static("last-event-id"), id)?;
        }
        self.events_of(request).await
    }

    /// Opens an event stream with any request.
    pub async fn events_of(&self, request: Request) -> Result<EventStream, ClientError> {
        let request = request.header(ACCEPT, "text/event-stream")?;
        let silence = self.inner.stream_timeout;
        Ok(EventStream::new(self.send(request).await?, silence))
    }

    /// Sends a request to upgrade the connection to `protocol`. The server must answer `101`.
    pub async fn upgrade(&self, request: Request, protocol: &str) -> Result<Upgraded, ClientError> {
        let request = request.header(CONNECTION, "upgrade")?.header(UPGRADE, protocol)?;
        let response = self.send_raw(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let status = response.status();
            // Error responses have their own message. A success without an upgrade is an error,
            // too.
            with_timeout("the answer", self.inner.request_timeout, response.checked()).await?;
            return Err(ClientError::NotUpgraded { status });
        }
        let url = response.url().to_string();
        let upgrade = hyper::upgrade::on(response.into_inner());
        complete(upgrade).await.map_err(|source| ClientError::Upgrade { url, source })
    }

    /// Sends the request with the client's key and follows redirects. The future is boxed, because the compiler would
    /// otherwise analyze all of it again for every caller.
    fn send_following(&self, request: Request) -> BoxFuture<'_, Result<Response, ClientError>> {
        match &self.server_check {
            Some(check) => Box::pin(check.send(self, request)),
            None => Box::pin(self.send_with_key(request)),
        }
    }

    async fn send_with_key(&self, mut request: Request) -> Result<Response, ClientError> {
        request.headers.extend(HeaderMap::clone(&self.headers));
        let Some(keys) = &self.keys else {
            return self.send_to_any(request, self.inner.authorization.as_ref()).await;
        };
        let key = keys.key(None).await;
        let again = request.is_repeatable().then(|| request.again());
        let authorization = key.as_deref().map(basic).transpose()?;
        let response = self.send_to_any(request, authorization.as_ref()).await?;
        let Some(again) = again.filter(|_| response.status() == StatusCode::UNAUTHORIZED) else {
            return Ok(response);
        };
        let newer = keys.key(Some(key.as_deref().unwrap_or_default())).await;
        if newer == key {
            return Ok(response);
        }
        let authorization = newer.as_deref().map(basic).transpose()?;
        self.send_to_any(again, authorization.as_ref()).await
    }

    /// Sends the request to the first server that can be reached.
    async fn send_to_any(
        &self,
        mut request: Request,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, ClientError> {
        let first = self.inner.current.load(Ordering::Relaxed);
        let count = self.inner.bases.len();
        for turn in 0..count {
            let at = (first + turn) % count;
            let url = request::join(&self.inner.bases[at], &request.path)?;
            let is_last = turn + 1 == count || !request.is_repeatable();
            let attempt = if is_last { request.take() } else { request.again() };
            match self.follow(attempt, url, &self.inner.bases[at], authorization).await {
                Err(error) if error.is_connect() && !is_last => {
                    tracing::debug!(%error, "cannot reach the server, trying the next one");
                }
                result => {
                    self.inner.current.store(at, Ordering::Relaxed);
                    return result;
                }
            }
        }
        Err(ClientError::NoServer)
    }

    async fn follow(
        &self,
        mut request: Request,
        mut url: Uri,
        base: &Uri,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, ClientError> {
        for _ in 0..=MAX_REDIRECTS {
            let is_repeatable = request.is_repeatable();
            let attempt = if is_repeatable { request.again() } else { request.take() };
            // The key is only for the client's service, not for others to which it redirects.
            let authorization = authorization.filter(|_| is_same_server(&url, base));
            let response = self.send_once(attempt, &url, authorization).await?;
            let location = redirect(response.status(), response.headers(), &request.method);
            let Some(location) = location.filter(|_| self.follows_redirects) else {
                return Ok(response);
            };
            if !is_repeatable {
                return Err(ClientError::BodyNotRepeatable { location });
            }
            let next = request::join(&url, &location)?;
            if !is_same_server(&url, &next) {
                // Credentials are only for the server that the caller chose.
                request.headers.remove(AUTHORIZATION);
            }
            url = next;
        }
        Err(ClientError::TooManyRedirects { limit: MAX_REDIRECTS })
    }

    async fn send_once(
        &self,
        request: Request,
        url: &Uri,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, ClientError> {
        let mut request = build(request, url, authorization)?;
        request.headers_mut().extend(self.inner.headers.iter().cloned());
        // For https, the credentials go with CONNECT: the server must not see them.
        if url.scheme_str() == Some("http")
            && let Some(Ok(proxy)) = self.inner.proxy.server_for(url)
            && let Some(value) = &proxy.authorization
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value.clone());
        }
        let response = self.inner.http.request(request).await;
        match response {
            Ok(response) => Ok(Response::new(response, url.clone(), self.inner.max_body)),
            Err(source) if source.is_connect() => {
                Err(ClientError::Connect { url: url.to_string(), source: source.into() })
            }
            Err(source) => {
                Err(ClientError::Transport { url: url.to_string(), source: source.into() })
            }
        }
    }
}

fn build(
    request: Request,
    url: &Uri,
    authorization: Option<&HeaderValue>,
) -> Result<http::Request<Body>, ClientError> {
    let mut headers = request.headers;
    if !headers.contains_key(ACCEPT) {
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    }
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    if !is_read && !headers.contains_key(CONTENT_TYPE) {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    if let (Some(value), false) = (authorization, headers.contains_key(AUTHORIZATION)) {
        headers.insert(AUTHORIZATION, value.clone());
    }
    let body = match request.body {
        request::Payload::Whole(bytes) => {
            // hyper omits a length of zero, and some servers respond with 411 (RFC 9110, 8.6).
            if bytes.is_empty() && matches!(request.method, Method::POST | Method::PUT) {
                headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from(0_u16));
            }
            Body::from(bytes)
        }
        request::Payload::Stream(body) => body,
    };
    let mut whole = http::Request::new(body);
    *whole.method_mut() = request.method;
    *whole.uri_mut() = url.clone();
    *whole.headers_mut() = headers;
    Ok(whole)
}

fn is_same_server(one: &Uri, other: &Uri) -> bool {
    one.authority() == other.authority() && one.scheme() == other.scheme()
}

/// The target of a redirect: 307 and 308 for all methods, others only for GET and HEAD.
fn redirect(status: StatusCode, headers: &HeaderMap, method: &Method) -> Option<String> {
    let is_followed = match status.as_u16() {
        307 | 308 => true,
        301..=303 => *method == Method::GET || *method == Method::HEAD,
        _ => false,
    };
    let location = headers.get(LOCATION).filter(|_| is_followed)?;
    location.to_str().ok().map(str::to_owned)
}

async fn with_timeout<T>(
    what: &'static str,
    within: Duration,
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    match tokio::time::timeout(within, work).await {
        Ok(result) => result,
        Err(_) => Err(ClientError::Timeout { what, within }),
    }
}

/// The value of an `Authorization` header with an empty user name and the key as password.
fn basic(key: &str) -> Result<HeaderValue, ClientError> {
    use base64::Engine as _;
    let encoded = base64::engine::general_purpose::STANDARD.encode(format!(":{key}"));
    let value = HeaderValue::from_maybe_shared(Bytes::from(format!("Basic {encoded}")));
    let mut value =
        value.map_err(|_| ClientError::BadHeader { name: AUTHORIZATION.to_string() })?;
    value.set_sensitive(true);
    Ok(value)
}
