//! Requests for the cluster's domain.

use kit_http::ClientError;

use super::Client;
use crate::{DomainMigration, DomainStatus};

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
}
