//! Decides how the clients of a source connect, so that its password reaches no impostor.
//!
//! A probe, which sends no password, finds out what the server supports. The clients then enforce that themselves, so a
//! server that has deceived the probe gains nothing. libpq can verify a certificate with the public CAs, or require SCRAM
//! with channel binding, but it cannot pin a certificate that is not self-signed. So a relay on loopback does that.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use appliance_provider::{Result, Source, failure};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kit_tasks::Tasks;
use kit_tls::Pin;
use sha2::{Digest as _, Sha256};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const KEEPALIVE: Duration = Duration::from_secs(10);
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const PROTOCOL_3_0: [u8; 4] = [0, 3, 0, 0];
const BOUND_MECHANISM: &[u8] = b"SCRAM-SHA-256-PLUS";
/// How much of the server's first message is read.
const MAX_MESSAGE: u32 = 1024;

/// The settings with which clients connect to a source.
pub(super) struct Trusted {
    pub(super) source: Source,
    /// Dropping it stops the relay.
    _relay: Option<oneshot::Sender<()>>,
}

/// How a server proves its identity.
enum Proof {
    PublicCertificate,
    ChannelBinding,
    /// It has only this certificate, which anybody could have created.
    Unverified(CertificateDer<'static>),
    Unencrypted,
}

/// Fails unless the server can be verified, or the user has accepted it.
pub(super) async fn establish(tasks: &Tasks, source: &Source) -> Result<Trusted> {
    let with = |ssl_mode: &str, channel_binding: &str| Source {
        ssl_mode: ssl_mode.to_owned(),
        channel_binding: channel_binding.to_owned(),
        ..source.clone()
    };
    let direct = |source| Ok(Trusted { source, _relay: None });
    let proof = match source.ssl_mode.as_str() {
        "verify-full" => Proof::PublicCertificate,
        "disable" => Proof::Unencrypted,
        // After a failure, psql reports the cause, and cannot be made to send the password.
        _ => match tokio::time::timeout(PROBE_TIMEOUT, probe(source)).await {
            Ok(Ok(proof)) => proof,
            Ok(Err(_)) | Err(_) => Proof::ChannelBinding,
        },
    };
    let may_be_unbound = source.channel_binding != "require";

    match proof {
        Proof::PublicCertificate => direct(with("verify-full", &source.channel_binding)),
        Proof::Unencrypted if may_be_unbound && source.ssl_mode != "require" => {
            let problem = "the password and the data would cross the network unencrypted: enable TLS on the source's \
                           server and remove sslmode from the URL, or restore a dump file";
            require_consent(
                source,
                &format!("unencrypted:{}:{}", source.host, source.port),
                problem,
            )?;
            direct(with("disable", "disable"))
        }
        Proof::Unverified(certificate) if may_be_unbound => {
            let problem = "the password was not sent, because the source's server has no certificate from a public CA \
                           and does not offer SCRAM with channel binding. Give its role a SCRAM-SHA-256 password, \
                           restore a dump file, or compare the SHA-256 fingerprint below with that of its certificate";
            require_consent(source, &fingerprint(&certificate), problem)?;
            let (port, relay) = start_relay(tasks, source, Pin::of(&certificate))
                .await
                .map_err(|error| failure("cannot start a relay to the source", &error))?;
            let source =
                Source { address: Ipv4Addr::LOCALHOST.into(), port, ..with("disable", "disable") };
            Ok(Trusted { source, _relay: Some(relay) })
        }
        Proof::ChannelBinding | Proof::Unverified(_) | Proof::Unencrypted => {
            direct(with("require", "require"))
        }
    }
}

fn require_consent(source: &Source, server: &str, problem: &str) -> Result<()> {
    if source.accepted_server.as_deref() == Some(server) {
        return Ok(());
    }
    Err(Source::unverified(problem, server))
}

/// As `openssl x509 -fingerprint -sha256` prints it.
fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    let digest = Sha256::digest(certificate.as_ref());
    Vec::from_iter(digest.iter().map(|byte| format!("{byte:02X}"))).join(":")
}

async fn probe(source: &Source) -> io::Result<Proof> {
    let config = kit_tls::client_config_unverified();
    let Some(mut stream) = connect(source, &config).await? else { return Ok(Proof::Unencrypted) };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let (leaf, intermediates) = chain.split_first().ok_or(io::ErrorKind::InvalidData)?;
    let verifier = kit_tls::system_roots(None).ok().and_then(|roots| {
        let provider = config.crypto_provider().clone();
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()
    });
    let name = server_name(source)?;
    if verifier.is_some_and(|verifier| {
        verifier.verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now()).is_ok()
    }) {
        return Ok(Proof::PublicCertificate);
    }

    let parameters = format!("user\0{}\0database\0{}\0\0", source.user, source.database);
    let length = u32::try_from(parameters.len() + 8).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes()[..], &PROTOCOL_3_0, parameters.as_bytes()].concat())
        .await?;
    stream.flush().await?;
    // Anything but a request to authenticate is an error, such as a missing entry in pg_hba.conf.
    if stream.read_u8().await? != b'R' {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let length = stream.read_u32().await?.saturating_sub(4).min(MAX_MESSAGE);
    let mut request = vec![0; length as usize];
    stream.read_exact(&mut request).await?;
    let offers_binding = request.windows(BOUND_MECHANISM.len()).any(|name| name == BOUND_MECHANISM);
    Ok(if offers_binding { Proof::ChannelBinding } else { Proof::Unverified(leaf.clone()) })
}

fn server_name(source: &Source) -> io::Result<ServerName<'static>> {
    ServerName::try_from(source.host.clone()).map_err(io::Error::other)
}

/// `None` if the server has no TLS.
async fn connect(
    source: &Source,
    config: &ClientConfig,
) -> io::Result<Option<TlsStream<TcpStream>>> {
    let mut stream = TcpStream::connect((source.address, source.port)).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    stream.write_all(&SSL_REQUEST).await?;
    if stream.read_u8().await? != b'S' {
        return Ok(None);
    }
    let mut config = config.clone();
    config.alpn_protocols.clear();
    TlsConnector::from(Arc::new(config)).connect(server_name(source)?, stream).await.map(Some)
}

/// Returns a port of loopback whose connections go to the source, if it has the certificate with this pin.
async fn start_relay(
    tasks: &Tasks,
    source: &Source,
    pin: Pin,
) -> io::Result<(u16, oneshot::Sender<()>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let port = listener.local_addr()?.port();
    let (running, mut stopped) = oneshot::channel();
    let source = source.clone();
    tasks.spawn_until_stop("relay to a source", async move {
        let config = kit_tls::client_config_pinned(pin);
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = &mut stopped => return,
                accepted = listener.accept() => {
                    let Ok((client, _)) = accepted else { return };
                    connections.push(forward(client, &source, &config));
                }
                Some(result) = connections.next() => {
                    if let Err(error) = result {
                        tracing::info!(%error, "a connection to a source has failed");
                    }
                }
            }
        }
    });
    Ok((port, running))
}

async fn forward(mut client: TcpStream, source: &Source, config: &ClientConfig) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut server = connect(source, config).await?.ok_or(io::ErrorKind::InvalidData)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
