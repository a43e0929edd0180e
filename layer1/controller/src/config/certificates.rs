//! Whether certificates are requested, from which CA, and for which domains.

use std::net::SocketAddr;

use acme::{DnsEndpoints, ExternalAccount, is_public, is_valid_for_order};
use kit_http::Proxy;

/// The value of `ACME_DIRECTORY` that disables automatic certificates.
const OFF: &str = "off";
/// The default of `ACME_PREVIEW_BUDGET` with a public CA. Let's Encrypt issues 50 a week for a registered domain.
const PREVIEW_BUDGET: u32 = 20;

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
    pub(crate) fn from_env(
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
    pub(crate) fn covers(&self, domain: &str) -> bool {
        let below = domain.strip_prefix("*.").filter(|_| self.dns_hook.is_some());
        let domain = below.unwrap_or(domain);
        if self.is_public() { is_public(domain) } else { is_valid_for_order(domain) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(directory: Option<&str>, cluster: &str) -> Option<CertificateSettings> {
        let get = |name: &str| match name {
            "ACME_DIRECTORY" => directory.map(str::to_owned),
            "ACME_CONTACT" => Some("a@b.io, c@d.io".to_owned()),
            _ => None,
        };
        CertificateSettings::from_env(get, Some(cluster)).unwrap()
    }

    #[test]
    fn only_clusters_with_a_public_domain_order_by_default() {
        let default = read(None, "flynn.io").unwrap();
        assert_eq!((default.directory.as_str(), default.contact.len()), (acme::LETS_ENCRYPT, 2));
        assert!(default.covers("shop.flynn.io") && !default.covers("shop.test"));
        assert!(!default.covers("*.flynn.io") && !default.covers("*"));
        let by_dns = CertificateSettings { dns_hook: Some("http://hook".to_owned()), ..default };
        assert!(by_dns.covers("*.flynn.io") && !by_dns.covers("*.test") && !by_dns.covers("*"));
        for (directory, cluster) in [
            (None, "flynn.localhost"),
            (None, "flynn.test"),
            (None, "flynn.example.com"),
            (Some("off"), "flynn.io"),
        ] {
            assert!(read(directory, cluster).is_none(), "{directory:?} {cluster}");
        }
    }

    #[test]
    fn an_external_account_needs_an_id_and_a_base64_key() {
        let read = |id: Option<&str>, key: Option<&str>| {
            let get = |name: &str| match name {
                "ACME_EAB_KID" => id.map(str::to_owned),
                "ACME_EAB_HMAC_KEY" => key.map(str::to_owned),
                _ => None,
            };
            CertificateSettings::from_env(get, Some("flynn.io"))
        };
        assert!(read(Some("id"), Some("a2V5")).unwrap().unwrap().external_account.is_some());
        for (id, key) in [(Some("id"), None), (None, Some("a2V5")), (Some("id"), Some("!"))] {
            assert_eq!(read(id, key).unwrap_err(), CertificateSettingsError::ExternalAccount);
        }
    }

    #[test]
    fn previews_have_a_budget_with_a_public_authority() {
        assert_eq!(read(None, "flynn.io").unwrap().preview_budget, Some(PREVIEW_BUDGET));
        assert_eq!(read(Some("http://10.0.0.2/directory"), "a.test").unwrap().preview_budget, None);
        let with = |budget: &str| {
            let get = |name: &str| (name == "ACME_PREVIEW_BUDGET").then(|| budget.to_owned());
            CertificateSettings::from_env(get, Some("flynn.io"))
        };
        assert_eq!(with("0").unwrap().unwrap().preview_budget, Some(0));
        assert!(with("many").unwrap_err().to_string().contains("ACME_PREVIEW_BUDGET"));
    }

    #[test]
    fn an_own_authority_issues_for_private_names() {
        let own = read(Some("http://10.0.0.2/directory"), "flynn.localhost").unwrap();
        assert!(own.covers("shop.test") && !own.covers("shop.flynn.localhost"));
        let public = read(Some("https://acme.zerossl.com/v2/DV90"), "flynn.localhost").unwrap();
        assert!(public.covers("shop.flynn.io") && !public.covers("shop.test"));
        let error = CertificateSettings::from_env(|_| Some("yes".to_owned()), None).unwrap_err();
        assert!(error.to_string().contains("\"yes\""), "{error}");
    }
}
