//! Lists the hosts and diagnoses the cluster.

use kit_http::ClientError;

use super::Client;
use crate::{ClusterHost, Diagnosis, PlainHttpClient};

impl Client {
    /// All members of the cluster, including those that do not respond.
    pub async fn hosts(&self) -> Result<Vec<ClusterHost>, ClientError> {
        self.http.get_json("/hosts").await
    }

    /// The credentials that were recently sent without TLS, the latest first.
    pub async fn plain_http_clients(&self) -> Result<Vec<PlainHttpClient>, ClientError> {
        self.http.get_json("/plain-http-clients").await
    }

    /// The findings of `flynn-host doctor`.
    pub async fn diagnose(&self) -> Result<Diagnosis, ClientError> {
        self.http.get_json("/doctor").await
    }
}
