//! The wildcard certificate for the cluster's domain, and the DNS provider that it needs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The provider for a name server that accepts dynamic updates.
pub const DNS_RFC2136: &str = "rfc2136";
pub const DNS_CLOUDFLARE: &str = "cloudflare";
/// Reported if there is no provider, but the controller has `ACME_DNS_HOOK`.
pub const DNS_HOOK: &str = "hook";

/// Where the cluster sets the TXT records of its wildcard certificate's DNS challenge.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DnsProviderSettings {
    /// `rfc2136` or `cloudflare`.
    pub provider: String,
    /// For `rfc2136`: the zone's primary name server, as `HOST[:PORT]`.
    #[serde(default)]
    pub server: String,
    /// Cloudflare's API token, or a TSIG key as `tsig-keygen` prints it or as `ALGORITHM:NAME:SECRET`. It is never
    /// returned.
    pub credentials: String,
}

impl std::fmt::Debug for DnsProviderSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("DnsProviderSettings");
        shown.field("provider", &self.provider).finish_non_exhaustive()
    }
}

/// The cluster's DNS provider without its credentials, its wildcard certificates, and the budget of previews.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WildcardStatus {
    /// `rfc2136`, `cloudflare`, or `hook` for `ACME_DNS_HOOK`. Null if the wildcard is off.
    pub provider: Option<String>,
    pub server: Option<String>,
    /// One for the cluster's domain, and one for each former domain that had one and still has routes.
    pub certificates: Vec<WildcardCertificate>,
    /// How many certificates of their own previews may get in seven days. Null if there is no limit.
    pub preview_budget: Option<u32>,
    /// How many of those they got in the last seven days.
    pub preview_certificates: u64,
}

/// A certificate that the routes directly below one domain share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WildcardCertificate {
    /// `*.DOMAIN`.
    pub domain: String,
    /// Null until it is issued.
    pub expires_at: Option<Timestamp>,
    /// Why the last request failed.
    pub problem: Option<String>,
    /// When it is next requested: initially, after a failure or for renewal.
    pub next_order: Timestamp,
    /// The number of routes that use it.
    pub routes: u64,
}
