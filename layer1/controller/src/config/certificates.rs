//! Whether certificates are requested, from which CA, and for which domains.

use std::net::SocketAddr;

use acme::{DnsEndpoints, ExternalAccount, is_public, is_valid_for_order};
use kit_http::Proxy;

/// The value of `ACME_DIRECTORY` that disables automatic certificates.
const OFF: &str = "off";
/// The default of `ACME_PREVIEW_BUDGET` with a public CA. Let's Encrypt issues 50 a week for a registered domain.
pub const PREVIEW_BUDGET: u32 = 20;

#[derive(Clone, Debug)]
pub struct CertificateSettings {
    /// The URL of the CA's directory.
    pub directory: String,
    /// Contact email addresses for the CA.
    pub contact: Vec<String>,
    /// The certificate that signed the CA's own, as PEM; none for a CA that browsers trust.
    pub ca_cert: Option<String>,
    /// The webhook that sets DNS records. With one, all domains use DNS challenges.
    pub dns_hook: Option<String>,
    /// Where the built-in DNS providers connect to.
    pub dns_endpoints: DnsEndpoints,
    /// How many new certificates previews may get in seven days; `None` for no limit.
    pub preview_budget: Option<u32>,
    /// The customer account at a CA that requires one.
    pub external_account: Option<ExternalAccount>,
    /// The outbound proxy for the CA and the webhook.
    pub proxy: Proxy,
    /// The routers that serve challenge responses.
    pub routers: Routers,
}

/// How the routers are found.
#[derive(Clone, Debug)]
pub enum Routers {
    /// By the service `router-http`.
    Registered,
    /// At these addresses, in tests.
    At(Vec<SocketAddr>),
}

/// Why the settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateSettingsError {
    #[error("invalid ACME_DIRECTORY {0:?}: expected the URL of an ACME directory, or {OFF:?}")]
    Directory(String),
    #[error("ACME_EAB_KID and ACME_EAB_HMAC_KEY must be set together, and the key must be base64")]
    ExternalAccount,
    #[error("invalid ACME_PREVIEW_BUDGET {0:?}: expected a number of certificates per week")]
    PreviewBudget(String),
}

impl CertificateSettings {
    /// Reads the `ACME_` and proxy variables. Without `ACME_DIRECTORY`, certificates come from
    /// Let's Encrypt if the cluster's domain is public, and are disabled otherwise.
    pub fn from_env(
        get: impl Fn(&str) -> Option<String>,
        cluster_domain: Option<&str>,
    ) -> Result<Option<Self>, CertificateSettingsError> {
        let directory = match get("ACME_DIRECTORY") {
            Some(text) if text == OFF => return Ok(None),
            Some(url) if url.starts_with("https://") || url.starts_with("http://") => url,
            Some(text) => return Err(CertificateSettingsError::Directory(text)),
            None if cluster_domain.is_some_and(is_public) => acme::LETS_ENCRYPT.to_owned(),
            None => return Ok(None),
        };
        let contact = get("ACME_CONTACT").unwrap_or_default();
        let contact = contact.split([',', ' ']).filter(|address| !address.is_empty());
        let invalid = CertificateSettingsError::ExternalAccount;
        let external_account = match (get("ACME_EAB_KID"), get("ACME_EAB_HMAC_KEY")) {
            (None, None) => None,
            (Some(id), Some(key)) => Some(ExternalAccount::new(&id, &key).ok_or(invalid)?),
            (Some(_), None) | (None, Some(_)) => return Err(invalid),
        };
        let budget = get("ACME_PREVIEW_BUDGET")
            .map(|text| text.parse().map_err(|_| CertificateSettingsError::PreviewBudget(text)));
        let mut settings = Self {
            directory,
            contact: contact.map(str::to_owned).collect(),
            ca_cert: get("ACME_CA_CERT"),
            dns_hook: get("ACME_DNS_HOOK"),
            dns_endpoints: DnsEndpoints::default(),
            preview_budget: budget.transpose()?,
            external_account,
            proxy: Proxy::from_variables(&get),
            routers: Routers::Registered,
        };
        if settings.is_public() {
            settings.preview_budget.get_or_insert(PREVIEW_BUDGET);
        }
        Ok(Some(settings))
    }

    /// Whether the CA is public, as opposed to a private or test CA.
    pub(crate) fn is_public(&self) -> bool {
        self.directory.starts_with("https:") && self.ca_cert.is_none()
    }

    /// Whether a certificate can be requested for a domain in its normal form.
    pub fn covers(&self, domain: &str) -> bool {
        let below = domain.strip_prefix("*.").filter(|_| self.dns_hook.is_some());
        let domain = below.unwrap_or(domain);
        if self.is_public() { is_public(domain) } else { is_valid_for_order(domain) }
    }
}
