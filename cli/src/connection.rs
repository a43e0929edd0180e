//! Creates HTTP clients for a cluster's services, with its key and TLS pin.

mod events;
pub(crate) mod retry;
mod version;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) use controller_api::Client as Controller;
use kit_http::{Client, ClientBuilder, ClientError, ServerCheck};

pub(crate) use events::Events;

use crate::error::Error;
use crate::rc::Cluster;

/// How long retryable errors are retried.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Stopping a job alone can take 30 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to test whether a cluster has a public certificate.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

static IGNORES_PROXY: AtomicBool = AtomicBool::new(false);
static ACCEPTS_OLDER_CLUSTER: AtomicBool = AtomicBool::new(false);

/// Makes this process connect to clusters directly. For the installer, whose proxy is for the internet.
pub fn ignore_proxy() {
    IGNORES_PROXY.store(true, Ordering::Relaxed);
}

/// Makes this process accept a cluster that is older than it. For `flynn-host cli`: a host is updated before the
/// controller, and the operator needs the command to repair an update that has stopped in between.
pub fn accept_older_cluster() {
    ACCEPTS_OLDER_CLUSTER.store(true, Ordering::Relaxed);
}

/// Creates a client for the cluster's controller. Its first request fails if the cluster is older than this client.
pub(crate) fn connect(cluster: &Cluster) -> Result<Controller, Error> {
    connect_as(cluster, None)
}

/// Like [`connect`], for requests that may create a release.
pub(crate) fn connect_as(cluster: &Cluster, author: Option<&str>) -> Result<Controller, Error> {
    let http = client_of(cluster, &cluster.controller_url, author)?;
    if ACCEPTS_OLDER_CLUSTER.load(Ordering::Relaxed) {
        return Ok(Controller::from_http(http));
    }
    let check = ServerCheck::new("/ping", version::refuse_older_cluster);
    Ok(Controller::from_http(http.with_server_check(check)))
}

/// Like `connect`, but accepts an older cluster. It is for setting up the config file, which the cluster's own client
/// uses too, and for the cluster's own jobs, which run during its update.
pub fn connect_to_any_version(cluster: &Cluster) -> Result<Controller, Error> {
    client_of(cluster, &cluster.controller_url, None).map(Controller::from_http)
}

/// Turns a not-found error into `None`.
pub(crate) fn optional<T>(result: Result<T, ClientError>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Like [`optional`], but a missing app remains an error.
pub(crate) fn optional_in_app<T>(result: Result<T, ClientError>) -> Result<Option<T>, Error> {
    match result.map_err(Error::from) {
        Err(error) if error.is_missing_in_app() => Ok(None),
        other => other.map(Some),
    }
}

/// Whether the requested object does not exist, by status or by error code.
pub(crate) fn is_missing(error: &ClientError) -> bool {
    let code = error.api_code();
    error.is_not_found()
        || code == Some(kit_http::ErrorCode::NotFound)
        || code == Some(kit_http::ErrorCode::ObjectNotFound)
}

/// Creates a client for the cluster's image registry.
pub(crate) fn image_client(cluster: &Cluster) -> Result<Client, Error> {
    if cluster.image_url.is_empty() {
        return Err(Error::msg("the cluster has no ImageURL in ~/.flynnrc"));
    }
    client_of(cluster, &cluster.image_url, None)
}

/// A client with the cluster's key for one of its services.
fn client_of(cluster: &Cluster, url: &str, author: Option<&str>) -> Result<Client, Error> {
    let mut builder = builder_for(cluster, url)?
        .key(&cluster.key)
        .request_timeout(CALL_TIMEOUT)
        .retry_for(RETRY_FOR);
    if let Some(author) = author {
        builder = builder.text_header(controller_api::AUTHOR_HEADER, author);
    }
    Ok(builder.build()?)
}

/// Whether other machines can verify a pinned cluster without its pin. The pinned certificate does not count, because
/// this machine may be the only one that trusts the cluster's CA.
pub(crate) async fn works_without_pin(cluster: &Cluster) -> bool {
    let Some(domain) = cluster.controller_url.strip_prefix("https://controller.") else {
        return false;
    };
    let (url, unpinned) = (format!("https://dashboard.{domain}"), Cluster::default());
    let probe = async { accepts(&unpinned, &url).await && !accepts(cluster, &url).await };
    tokio::time::timeout(PROBE_TIMEOUT, probe).await.unwrap_or(false)
}

/// Whether a client with the cluster's TLS settings can connect to the URL. It sends no key.
async fn accepts(cluster: &Cluster, url: &str) -> bool {
    let Ok(Ok(client)) = builder_for(cluster, url).map(ClientBuilder::build) else { return false };
    let response = client.send(kit_http::Request::get(kit_http::STATUS_PATH)).await;
    !response.is_err_and(|error| error.is_connect())
}

/// The proxy and TLS settings for one of the cluster's services.
fn builder_for(cluster: &Cluster, url: &str) -> Result<ClientBuilder, Error> {
    let mut builder = Client::builder(url);
    if !IGNORES_PROXY.load(Ordering::Relaxed) {
        builder = builder.proxy(kit_http::Proxy::from_env());
    }
    let Some(rest) = url.strip_prefix("https://") else { return Ok(builder) };
    // These names keep the certificate that other clients pin. The same routers have a public one for the dashboard
    // (docs/adr/0054-clients-without-a-pin.md).
    let host = rest.split([':', '/']).next().unwrap_or(rest);
    let domain = host.strip_prefix("controller.").or(host.strip_prefix("images."));
    if let Some(domain) = domain.filter(|_| cluster.tls_pin.is_empty()) {
        builder = builder.fallback_server_name(host, &format!("dashboard.{domain}"));
    }
    Ok(builder.tls(cluster_trust(cluster)?))
}

/// A pin replaces verification against the system's root certificates.
fn cluster_trust(cluster: &Cluster) -> Result<Arc<rustls::ClientConfig>, Error> {
    if cluster.tls_pin.is_empty() {
        return public_trust();
    }
    let pin: kit_tls::Pin =
        cluster.tls_pin.parse().map_err(|error| Error::msg(format!("invalid TLS pin: {error}")))?;
    Ok(kit_tls::client_config_pinned(pin))
}

/// A TLS configuration that trusts the system's root certificates.
pub(crate) fn public_trust() -> Result<Arc<rustls::ClientConfig>, Error> {
    let bundle = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let roots =
        kit_tls::system_roots(bundle.as_deref()).map_err(|error| Error::msg(error.to_string()))?;
    Ok(kit_tls::client_config(roots))
}
