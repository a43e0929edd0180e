//! TLS for the HTTPS listeners: key pairs are validated once, kept in memory, and selected by server name
//! from the published table.

use std::sync::Arc;
use std::{fmt, io};

use kit_tls::{ACME_TLS, Identity, TlsError};
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::config::{Config, KeyPairPem};
use crate::table::Tables;

/// Its domains do not offer HTTP/2. Over HTTP/2, git with some versions of libcurl, such as Debian 12's, can hang
/// forever at the end of a large push: <https://github.com/git/git/pull/1608>.
const GIT_SERVICE: &str = "gitreceive";

/// Parses a key pair and verifies that certificate and key match.
pub(crate) fn certified_key(cert: &str, key: &str) -> Result<Arc<CertifiedKey>, TlsError> {
    Identity::from_pem(cert, key).map(|identity| identity.certified_key())
}

/// Whether clients accept the certificate's names for this host.
pub(crate) fn covers(certificate: &CertifiedKey, host: &str) -> bool {
    let Ok(name) = ServerName::try_from(host) else { return false };
    let leaf = certificate.end_entity_cert().and_then(ParsedCertificate::try_from);
    leaf.is_ok_and(|leaf| verify_server_name(&leaf, &name).is_ok())
}

/// The certificates for names without one of their own.
#[derive(Clone, Debug)]
pub(crate) struct ClusterCertificates {
    current: Option<Arc<CertifiedKey>>,
    former: Vec<(String, Arc<CertifiedKey>)>,
}

impl ClusterCertificates {
    pub(crate) fn new(config: &Config) -> Result<Self, TlsError> {
        let parse = |pair: &KeyPairPem| certified_key(&pair.cert, pair.key.expose());
        let former = config.former_certificates.iter();
        let former = former.map(|(domain, pair)| Ok((domain.clone(), parse(pair)?)));
        Ok(Self {
            current: config.default_certificate.as_ref().map(parse).transpose()?,
            former: former.collect::<Result<_, TlsError>>()?,
        })
    }

    /// A former domain keeps its certificate, for itself and the names directly below it.
    pub(crate) fn for_name(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let parent = name.split_once('.').unwrap_or_default().1;
        let of = |name: &str| self.former.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
        let former = of(name).or_else(|| of(parent)).map(|(_, certificate)| certificate);
        former.or(self.current.as_ref()).cloned()
    }
}

/// TLS for all listeners of one port. Its session tickets are valid for all workers.
#[derive(Debug)]
pub(crate) struct Acceptor {
    tables: Arc<Tables>,
    port: u16,
    config: Arc<ServerConfig>,
    without_http2: Arc<ServerConfig>,
}

impl Acceptor {
    pub(crate) fn new(
        tables: &Arc<Tables>,
        port: u16,
        default: ClusterCertificates,
    ) -> Result<Self, rustls::Error> {
        let resolver = ByServerName { tables: tables.clone(), port, default };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        config.ticketer = rustls::crypto::aws_lc_rs::Ticketer::new()?;
        config.alpn_protocols = vec![b"http/1.1".to_vec(), ACME_TLS.to_vec()];
        let without_http2 = Arc::new(config.clone());
        config.alpn_protocols.insert(0, b"h2".to_vec());
        Ok(Self { tables: tables.clone(), port, config: Arc::new(config), without_http2 })
    }

    pub(crate) async fn accept<S>(&self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let handshake =
            LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let is_git = |name: &str| self.tables.routes_to(self.port, name, GIT_SERVICE);
        let is_git = handshake.client_hello().server_name().is_some_and(is_git);
        let config = if is_git { &self.without_http2 } else { &self.config };
        handshake.into_stream(config.clone()).await
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Uses the certificate of the name's route, or else the cluster's. For a name without a route the handshake
/// fails. Clients that send no name get the cluster's certificate.
struct ByServerName {
    tables: Arc<Tables>,
    port: u16,
    default: ClusterCertificates,
}

impl ResolvesServerCert for ByServerName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let Some(name) = hello.server_name() else { return self.default.current.clone() };
        if hello.alpn().is_some_and(|mut protocols| protocols.any(|one| one == ACME_TLS)) {
            return self.tables.challenge_certificate(self.port, name);
        }
        let own = self.tables.certificate(self.port, name)?;
        own.or_else(|| self.default.for_name(name))
    }
}

impl fmt::Debug for ByServerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByServerName").field("port", &self.port).finish_non_exhaustive()
    }
}
