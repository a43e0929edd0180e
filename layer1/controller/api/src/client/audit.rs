//! Reads and verifies the audit log.

use kit_http::{ClientError, Request};

use super::{Client, path::with_query};
use crate::{AuditEntry, AuditFilter, AuditVerification};

impl Client {
    /// The selected entries of the audit log, newest first.
    pub async fn audit_entries(
        &self,
        filter: &AuditFilter,
    ) -> Result<Vec<AuditEntry>, ClientError> {
        let pairs = [
            ("app", filter.app.clone()),
            ("actor", filter.actor.clone()),
            ("before_id", filter.before_id.map(|id| id.to_string())),
            ("count", filter.count.map(|count| count.to_string())),
        ];
        let pairs: Vec<_> =
            pairs.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        self.http.call(Request::get(&with_query("/audit", &pairs))).await
    }

    /// Verifies the hash chain, and that it contains the checkpoint of an earlier verification.
    pub async fn verify_audit_log(
        &self,
        checkpoint: Option<&str>,
    ) -> Result<AuditVerification, ClientError> {
        let pair = checkpoint.map(|checkpoint| ("checkpoint", checkpoint.to_owned()));
        self.http.call(Request::get(&with_query("/audit/verify", pair.as_slice()))).await
    }
}
