//! The join tokens that this host has issued, and the port on which new hosts present them
//! (docs/adr/0034-join.md).
//!
//! The port is open only while a token is valid. Tokens exist only in memory, as digests, so a
//! restart of the daemon revokes them.

mod admission;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use host_api::{EncryptionMode, JOIN_PATH, JoinSetup, JoinToken, NewJoinToken};
use kit_clock::Mono;
use kit_http::{ApiError, Json, ServeOptions};
use kit_ids::HostId;
use kit_tls::{Authority, Identity, Pin, TlsError, Validity};
use sha2::{Digest as _, Sha256};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::host::Host;

const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3600);
const MAX_USES: usize = 100;
const MAX_TOKENS: usize = 100;
/// Anybody can connect to the port, so its connections are limited in number and duration.
const MAX_CONNECTIONS: usize = 128;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the port stays open after the last token has expired or was revoked.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// The join port, while it is open.
#[derive(Debug, Default)]
pub(crate) struct JoinPort(Mutex<Option<OpenPort>>);

#[derive(Debug)]
struct OpenPort {
    addr: SocketAddrV4,
    pin: Pin,
    /// By the SHA-256 of their secrets.
    tokens: BTreeMap<[u8; 32], Issued>,
}

#[derive(Debug)]
struct Issued {
    expires: Mono,
    uses: usize,
    /// The hosts that it has admitted. They may repeat their request.
    used_by: BTreeMap<Ipv4Addr, HostId>,
    setup: JoinSetup,
}

/// `POST /host/join-tokens`
pub(crate) async fn create_token(
    State(host): State<Arc<Host>>,
    Json(new): Json<NewJoinToken>,
) -> Result<Json<JoinToken>, ApiError> {
    let lifetime = Duration::from_secs(new.valid_seconds);
    if lifetime.is_zero() || lifetime > MAX_LIFETIME {
        let range = format!("must be 1 to {}", MAX_LIFETIME.as_secs());
        return Err(ApiError::validation("valid_seconds", range));
    }
    if !(1..=MAX_USES).contains(&new.uses) {
        return Err(ApiError::validation("uses", format!("must be 1 to {MAX_USES}")));
    }
    let mut guard = host.join_port.0.lock().await;
    let port = match &mut *guard {
        Some(port) => port,
        closed @ None => closed.insert(open(&host).await?),
    };
    if port.tokens.len() >= MAX_TOKENS {
        return Err(ApiError::conflict(format!(
            "this host has {MAX_TOKENS} join tokens: revoke them with `flynn-host join-token --revoke`"
        )));
    }
    let secret = format!("{:032x}", rand::random::<u128>());
    let (expires, used_by) = (host.clock.mono() + lifetime, BTreeMap::new());
    let issued = Issued { expires, uses: new.uses, used_by, setup: new.setup };
    port.tokens.insert(digest(&secret), issued);
    tracing::info!(uses = new.uses, seconds = new.valid_seconds, "issued a join token");
    let expires_at = (host.clock.wall().since_epoch() + lifetime).as_secs();
    // With WireGuard, a new host may be outside of this host's NAT.
    let (mode, list) = host.network.peer_list().await;
    let own = list.get(host.config.external_ip).filter(|_| mode >= EncryptionMode::Sending);
    let addr = own.map_or(port.addr, |own| SocketAddrV4::new(*own.endpoint.ip(), port.addr.port()));
    Ok(Json(JoinToken { addr, expires_at, pin: port.pin.to_string(), secret }))
}

/// `DELETE /host/join-tokens`
pub(crate) async fn revoke_tokens(State(host): State<Arc<Host>>) {
    if let Some(port) = host.join_port.0.lock().await.as_mut() {
        port.tokens.clear();
        tracing::info!("revoked all join tokens");
    }
}

fn digest(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

async fn open(host: &Arc<Host>) -> Result<OpenPort, ApiError> {
    let ip = host.config.external_ip;
    let identity = identity(host).map_err(|error| ApiError::internal(&error))?;
    let tls = kit_tls::server_config(&identity).map_err(|error| ApiError::internal(&error))?;
    let mut addr = host.config.listen.first().copied().unwrap_or((ip, host_api::PORT).into());
    // If the API has any free port, so has this listener.
    if addr.port() != 0 {
        addr.set_port(addr.port().saturating_add(1));
    }
    let failed =
        |error| ApiError::conflict(format!("cannot listen for new hosts on {addr}: {error}"));
    let listener = TcpListener::bind(addr).await.map_err(failed)?;
    let addr = SocketAddrV4::new(ip, listener.local_addr().map_err(failed)?.port());
    host.tasks.spawn_until_stop("join port", serve(host.clone(), listener, tls.into()));
    Ok(OpenPort { addr, pin: identity.pin(), tokens: BTreeMap::new() })
}

/// Clients check only the pin, not the name or the dates.
fn identity(host: &Host) -> Result<Identity, TlsError> {
    let validity = Validity::starting(host.clock.wall(), MAX_LIFETIME);
    Authority::generate("Flynn join", validity)?.issue(&["join.invalid"], validity)
}

/// Accepts connections until no token is left.
async fn serve(host: Arc<Host>, listener: TcpListener, tls: TlsAcceptor) {
    let routes = Router::new().route(JOIN_PATH, post(admission::join));
    let router = kit_http::finish(routes.with_state(host.clone()));
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((stream, peer)) = accepted else {
                    // For example without free file descriptors.
                    tokio::time::sleep(EXPIRY_INTERVAL).await;
                    continue;
                };
                let Ok(slot) = slots.clone().try_acquire_owned() else { continue };
                let work = respond(host.clone(), stream, peer, tls.clone(), router.clone());
                host.tasks.spawn_until_stop("join request", async move {
                    let _slot = slot;
                    let _ = timeout(CONNECTION_TIMEOUT, work).await;
                });
            }
            _ = expiry.tick() => {
                let Ok(mut guard) = host.join_port.0.try_lock() else { continue };
                if let Some(port) = guard.as_mut() {
                    port.tokens.retain(|_, token| host.clock.mono() < token.expires);
                }
                if guard.take_if(|port| port.tokens.is_empty()).is_some() {
                    // Under the lock, because the next token opens the same port.
                    drop(listener);
                    return;
                }
            }
        }
    }
}

async fn respond(
    host: Arc<Host>,
    stream: TcpStream,
    peer: SocketAddr,
    tls: TlsAcceptor,
    router: Router,
) {
    if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        let options = ServeOptions { header_timeout: HANDSHAKE_TIMEOUT, ..ServeOptions::default() };
        kit_http::serve_connection(&host.tasks, stream, Some(peer), &router, options).await;
    }
}
