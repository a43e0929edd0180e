//! Challenge records at the cluster's DNS provider. Each is stored before it is set, so that it is removed even after
//! a crash.

use std::net::SocketAddr;
use std::time::Duration;

use acme::{Cause, Connect, Connecting, DnsNetwork, DnsProvider, OrderError, Proof};
use controller_api::{DNS_CLOUDFLARE, DNS_RFC2136, DnsProviderSettings};
use kit_egress::{Egress, Url};
use kit_pg::Pool;

use crate::apps::egress;
use crate::config::CertificateSettings;
use crate::error::Result;
use crate::state::hosts::Hosts;
use crate::store::dns_provider as stored;

/// How long the name servers may take to serve a record.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);
/// It fits between the end of an order and the end of its claim.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub(crate) struct DnsRecords {
    pub(crate) pool: Pool,
    pub(crate) hosts: Hosts,
    pub(crate) resolver: Option<SocketAddr>,
}

impl DnsRecords {
    /// The inner error says what is wrong with the settings.
    pub(super) async fn open(
        &self,
        orders: &CertificateSettings,
        settings: &DnsProviderSettings,
    ) -> Result<Result<DnsProvider, OrderError>> {
        let policy = egress::policy(&self.pool.client().await?, &self.hosts).await?;
        let network = DnsNetwork {
            connect: Box::new(NameServers(Egress::new(policy))),
            resolver: self.resolver,
            proxy: orders.proxy.clone(),
            endpoints: orders.dns_endpoints.clone(),
        };
        let DnsProviderSettings { provider, server, credentials } = settings;
        let invalid = |text: String| Err(OrderError::new(Cause::Refused, text));
        Ok(match provider.as_str() {
            DNS_RFC2136 => DnsProvider::rfc2136(server, credentials, network),
            DNS_CLOUDFLARE if server.is_empty() => DnsProvider::cloudflare(credentials, network),
            DNS_CLOUDFLARE => invalid(format!("only the provider {DNS_RFC2136} takes a server")),
            _ => {
                invalid(format!("unknown DNS provider: expected {DNS_RFC2136} or {DNS_CLOUDFLARE}"))
            }
        })
    }

    /// The stored provider, if there is one.
    pub(super) async fn provider(
        &self,
        orders: &CertificateSettings,
    ) -> Result<Option<Result<DnsProvider, OrderError>>> {
        let settings = stored::find(&self.pool.client().await?).await?;
        let Some(settings) = settings else { return Ok(None) };
        self.open(orders, &settings).await.map(Some)
    }

    /// Sets the records, and waits until the name servers have them.
    pub(super) async fn set(
        &self,
        provider: &DnsProvider,
        domain: &str,
        proofs: &[Proof],
    ) -> Result<Result<(), OrderError>> {
        if proofs.is_empty() {
            return Ok(Ok(()));
        }
        let at = match provider.locate(domain).await {
            Ok(at) => at,
            Err(error) => return Ok(Err(error)),
        };
        let values: Vec<&str> = proofs.iter().map(|proof| proof.dns_value.as_str()).collect();
        for value in &values {
            stored::add_record(&self.pool.client().await?, domain, &at, value).await?;
            if let Err(error) = provider.add(&at, value).await {
                return Ok(Err(error));
            }
        }
        Ok(provider.wait(&at, &values, PROPAGATION_TIMEOUT).await)
    }

    /// Removes the records of `domain`, and all that are older than `age`. What remains is tried again later.
    pub(super) async fn remove(
        &self,
        orders: &CertificateSettings,
        domain: Option<&str>,
        age: Duration,
    ) {
        match tokio::time::timeout(REMOVAL_TIMEOUT, self.try_remove(orders, domain, age)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(?error, "cannot remove DNS challenge records"),
            Err(_) => tracing::warn!("timed out removing DNS challenge records"),
        }
    }

    async fn try_remove(
        &self,
        orders: &CertificateSettings,
        domain: Option<&str>,
        age: Duration,
    ) -> Result<()> {
        let records = stored::records(&self.pool.client().await?, domain, age).await?;
        let (abandoned, records): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|record| record.is_abandoned);
        for record in &abandoned {
            let (name, value) = (&record.at.name, &record.value);
            tracing::warn!(%name, %value, "giving up on removing a TXT record: delete it by hand");
            stored::delete_record(&self.pool.client().await?, record).await?;
        }
        if records.is_empty() {
            return Ok(());
        }
        let Some(Ok(provider)) = self.provider(orders).await? else { return Ok(()) };
        for record in &records {
            if let Err(error) = provider.remove(&record.at, &record.value).await {
                tracing::warn!(name = %record.at.name, %error, "cannot remove a TXT record");
                continue;
            }
            stored::delete_record(&self.pool.client().await?, record).await?;
        }
        Ok(())
    }
}

/// Connects to name servers under the egress policy.
#[derive(Debug)]
struct NameServers(Egress);

impl Connect for NameServers {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let url = format!("dns://{address}").parse::<Url>().map_err(|it| it.to_string())?;
            self.0.connect(&url).await.map_err(|error| error.to_string())
        })
    }
}
