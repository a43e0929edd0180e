//! Requests for the cluster's domain.

use kit_http::{ClientError, Ignored};

use super::Client;
use crate::{DnsProviderSettings, DomainMigration, DomainStatus, WildcardStatus};

const WILDCARD: &str = "/domain/wildcard";

impl Client {
    pub async fn domain(&self) -> Result<DomainStatus, ClientError> {
        self.http.get_json("/domain").await
    }

    /// Starts a migration, or resumes the failed one to the same domain.
    pub async fn migrate_domain(
        &self,
        migration: &DomainMigration,
    ) -> Result<DomainMigration, ClientError> {
        self.http.put_json("/domain", migration).await
    }

    pub async fn wildcard(&self) -> Result<WildcardStatus, ClientError> {
        self.http.get_json(WILDCARD).await
    }

    /// Checks and stores the credentials. The wildcard certificate is issued afterwards.
    pub async fn set_dns_provider(
        &self,
        settings: &DnsProviderSettings,
    ) -> Result<WildcardStatus, ClientError> {
        self.http.put_json(WILDCARD, settings).await
    }

    pub async fn remove_dns_provider(&self) -> Result<(), ClientError> {
        self.delete_json::<Ignored>(WILDCARD).await.map(drop)
    }
}
