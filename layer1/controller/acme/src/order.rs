//! One order: from the account to the certificate.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Error, ExternalAccountKey,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};

use crate::problem::{Cause, OrderError};
use crate::transport::Transport;

/// For a connection to one address of the authority.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest answer of an authority.
const MAX_ANSWER: usize = 1 << 20;

/// How long the authority may take to check a domain, and again to issue the certificate.
const POLL_POLICY: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_secs(90));

/// A certificate authority, given by the URL of its directory.
#[derive(Clone, Debug)]
pub struct Authority {
    http: kit_http::Client,
    directory: String,
    contact: Vec<String>,
    external_account: Option<ExternalAccount>,
}

/// The credentials that bind an ACME account to a customer account of the CA (RFC 8555, 7.3.4).
#[derive(Clone)]
pub struct ExternalAccount {
    id: String,
    key: Vec<u8>,
}

impl ExternalAccount {
    /// None if the key is not base64, in either alphabet.
    pub fn new(id: &str, key: &str) -> Option<Self> {
        let key = key.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
        Some(Self { id: id.to_owned(), key: URL_SAFE_NO_PAD.decode(key).ok()? })
    }
}

impl std::fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExternalAccount").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Why an authority cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The root certificates are missing or invalid.
    #[error("cannot load the root certificates for the certificate authority")]
    Roots(#[from] kit_tls::TlsError),
    /// The URL is none.
    #[error("invalid ACME directory")]
    Url(#[from] kit_http::ClientError),
}

impl Authority {
    /// `contact` are the account's email addresses. A private authority needs `ca_cert`, the
    /// certificate of its own HTTPS server's issuer.
    pub fn new(
        directory: &str,
        contact: &[String],
        ca_cert: Option<&str>,
        proxy: kit_http::Proxy,
    ) -> Result<Self, AuthorityError> {
        let mut http = kit_http::Client::builder(directory)
            .connect_timeout(CONNECT_TIMEOUT)
            .proxy(proxy)
            .max_body(MAX_ANSWER);
        if directory.starts_with("https:") {
            let roots = match ca_cert {
                Some(pem) => kit_tls::roots(pem)?,
                None => kit_tls::system_roots(None)?,
            };
            http = http.tls(kit_tls::client_config(roots));
        }
        let contact = contact.iter().map(|address| match address.contains(':') {
            true => address.clone(),
            false => format!("mailto:{address}"),
        });
        let (http, contact) = (http.build()?, contact.collect());
        Ok(Self { http, directory: directory.to_owned(), contact, external_account: None })
    }

    /// Binds new accounts to an external one, which some CAs require.
    #[must_use]
    pub fn with_external_account(self, external_account: Option<ExternalAccount>) -> Self {
        Self { external_account, ..self }
    }

    /// Opens the stored account. Without one, or if the text is none, a new account is made: its credentials are
    /// the second result, and secret.
    pub async fn session(
        &self,
        stored: Option<&str>,
    ) -> Result<(Session, Option<String>), OrderError> {
        let transport = Transport::new(self.http.clone());
        let builder = Account::builder_with_http(Box::new(transport.clone()));
        let stored = stored.and_then(|text| serde_json::from_str::<AccountCredentials>(text).ok());
        let opened = match stored {
            Some(credentials) => {
                builder.from_credentials(credentials).await.map(|account| (account, None))
            }
            None => self.create(builder).await,
        };
        match opened {
            Ok((account, created)) => Ok((Session { account, transport }, created)),
            Err(error) => Err(OrderError::of("", &error, transport.retry_after())),
        }
    }

    async fn create(
        &self,
        builder: instant_acme::AccountBuilder,
    ) -> Result<(Account, Option<String>), Error> {
        let contact: Vec<&str> = self.contact.iter().map(String::as_str).collect();
        let wanted = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external = self.external_account.as_ref();
        let external = external.map(|it| ExternalAccountKey::new(it.id.clone(), &it.key));
        let (account, credentials) =
            builder.create(&wanted, self.directory.clone(), external.as_ref()).await?;
        Ok((account, Some(serde_json::to_string(&credentials)?)))
    }
}

/// How the authority checks that a domain leads to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChallengeKind {
    /// A request to port 80 (http-01).
    Http,
    /// A TLS handshake on port 443 (tls-alpn-01, RFC 8737).
    TlsAlpn,
    /// A record in the domain's zone (dns-01), which wildcards need.
    Dns,
}

/// What routers must answer, or DNS must contain, before the authority asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    pub token: String,
    pub key_authorization: String,
    /// The value of a TXT record for `_acme-challenge` below the domain.
    pub dns_value: String,
}

/// A certificate that the authority issued, with its key.
pub struct Issued {
    /// The certificate and its issuers as PEM.
    pub chain_pem: String,
    /// The private key as PEM, which is secret.
    pub key_pem: String,
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("chain_pem", &self.chain_pem).finish_non_exhaustive()
    }
}

/// An account with the authority, ready for orders.
pub struct Session {
    account: Account,
    transport: Transport,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("account", &self.account.id()).finish_non_exhaustive()
    }
}

/// An order whose domain is not proved yet.
pub struct PendingOrder {
    order: Order,
    domain: String,
    kind: ChallengeType,
    proofs: Vec<Proof>,
}

impl std::fmt::Debug for PendingOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingOrder").field("domain", &self.domain).finish_non_exhaustive()
    }
}

impl PendingOrder {
    /// What must be there before [`Session::finish`]: nothing if the authority checked the domain recently, two
    /// proofs for a wildcard, else one.
    pub fn proofs(&self) -> &[Proof] {
        &self.proofs
    }
}

impl Session {
    /// Begins an order for one domain. The certificate of a wildcard is valid for the name after the star, too.
    pub async fn begin(
        &self,
        domain: &str,
        kind: ChallengeKind,
    ) -> Result<PendingOrder, OrderError> {
        let failed = |error: Error| self.failure(domain, &error);
        let names = [domain.strip_prefix("*."), Some(domain)];
        let names: Vec<Identifier> =
            names.into_iter().flatten().map(|name| Identifier::Dns(name.to_owned())).collect();
        let mut order = self.account.new_order(&NewOrder::new(&names)).await.map_err(failed)?;
        let kind = match kind {
            ChallengeKind::Http => ChallengeType::Http01,
            ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
            ChallengeKind::Dns => ChallengeType::Dns01,
        };
        let mut proofs = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(failed)?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let Some(challenge) = authorization.challenge(kind.clone()) else {
                let text =
                    format!("the certificate authority does not offer the challenge {kind:?}");
                return Err(OrderError::new(Cause::Validation, text));
            };
            let answer = challenge.key_authorization();
            proofs.push(Proof {
                token: challenge.token.clone(),
                key_authorization: answer.as_str().to_owned(),
                dns_value: answer.dns_value(),
            });
        }
        Ok(PendingOrder { order, domain: domain.to_owned(), kind, proofs })
    }

    /// Lets the authority check the domain and returns the certificate. Routers must answer with the proof.
    pub async fn finish(&self, pending: PendingOrder) -> Result<Issued, OrderError> {
        let PendingOrder { mut order, domain, kind, proofs: _ } = pending;
        let failed = |error: Error| self.failure(&domain, &error);
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(failed)?;
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut challenge) = authorization.challenge(kind.clone())
            {
                challenge.set_ready().await.map_err(failed)?;
            }
        }
        match order.poll_ready(&POLL_POLICY).await {
            Ok(OrderStatus::Ready) => {}
            Ok(_) | Err(Error::Api(_)) => return Err(refusal(&mut order, &domain, &kind).await),
            Err(error) => return Err(failed(error)),
        }
        let key_pem = order.finalize().await.map_err(failed)?;
        let chain_pem = order.poll_certificate(&POLL_POLICY).await.map_err(failed)?;
        Ok(Issued { chain_pem, key_pem })
    }

    fn failure(&self, domain: &str, error: &Error) -> OrderError {
        OrderError::of(domain, error, self.transport.retry_after())
    }
}

/// Why the authority refused an order. The reason is with the challenge that failed.
async fn refusal(order: &mut Order, domain: &str, kind: &ChallengeType) -> OrderError {
    let reported = |problem: &Problem| match *kind == ChallengeType::Dns01 {
        true => OrderError::reported_for_dns(domain, problem),
        false => OrderError::reported(domain, problem),
    };
    let of_order = order.state().error.as_ref().map(reported);
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else { break };
        if let Some(problem) = state.challenges.iter().find_map(|one| one.error.as_ref()) {
            return reported(problem);
        }
    }
    of_order.unwrap_or_else(|| {
        OrderError::new(
            Cause::Validation,
            "the certificate authority rejected the request without a reason",
        )
    })
}
