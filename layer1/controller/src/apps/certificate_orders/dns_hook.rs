//! DNS records for challenges, set and removed by the operator's webhook: there is no common API for zones.
//!
//! The hook receives `POST URL` with `{"action": "set", "name": "_acme-challenge.shop.example", "value": "…"}` and
//! returns status 2xx once the domain's name servers have the TXT record. `remove` deletes it.

use std::time::Duration;

use acme::{Cause, OrderError, Proof};
use http::Method;
use kit_http::{Client, ClientError, Proxy, Request};
use serde_json::json;

/// How long the hook may take until the name servers have a record.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub(super) struct DnsHook {
    http: Client,
    url: String,
}

impl DnsHook {
    pub(super) fn new(url: &str, proxy: Proxy) -> Result<Self, acme::AuthorityError> {
        let mut http = Client::builder(url).proxy(proxy).request_timeout(TIMEOUT);
        if url.starts_with("https:") {
            http = http.tls(kit_tls::client_config(kit_tls::system_roots(None)?));
        }
        Ok(Self { http: http.build()?, url: url.to_owned() })
    }

    /// Sets the records for a domain.
    pub(super) async fn set(&self, domain: &str, proofs: &[Proof]) -> Result<(), OrderError> {
        for proof in proofs {
            self.send("set", domain, proof).await.map_err(|error| {
                let causes = kit_diagnostics::with_causes(&error);
                OrderError::new(Cause::Unreachable, format!("ACME_DNS_HOOK failed: {causes}"))
            })?;
        }
        Ok(())
    }

    /// Removes them. A leftover record is harmless.
    pub(super) async fn remove(&self, domain: &str, proofs: &[Proof]) {
        for proof in proofs {
            if let Err(error) = self.send("remove", domain, proof).await {
                let error = kit_diagnostics::with_causes(&error);
                tracing::warn!(domain, %error, "ACME_DNS_HOOK did not remove a record");
            }
        }
    }

    async fn send(&self, action: &str, domain: &str, proof: &Proof) -> Result<(), ClientError> {
        let name = format!("_acme-challenge.{}", domain.trim_start_matches("*."));
        let body = json!({ "action": action, "name": name, "value": proof.dns_value });
        self.http.send(Request::new(Method::POST, &self.url).json(&body)?).await.map(drop)
    }
}
