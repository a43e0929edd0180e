//! Lists the hosts and diagnoses the cluster.

use kit_http::ClientError;

use super::Client;
use crate::{ClusterHost, Diagnosis, PlainHttpClient, UnsafeApp};

impl Client {
    /// All members of the cluster, including those that do not respond.
    pub async fn hosts(&self) -> Result<Vec<ClusterHost>, ClientError> {
        self.http.get_json("/hosts").await
    }

    /// For the update of a controller that still accepts plain HTTP. Later ones respond 404.
    pub async fn plain_http_clients(&self) -> Result<Vec<PlainHttpClient>, ClientError> {
        self.http.get_json("/plain-http-clients").await
    }

    /// The apps in a state that Flynn would now refuse or prevent, sorted by name.
    pub async fn unsafe_apps(&self) -> Result<Vec<UnsafeApp>, ClientError> {
        self.http.get_json("/unsafe-apps").await
    }

    /// The findings of `flynn-host doctor`.
    pub async fn diagnose(&self) -> Result<Diagnosis, ClientError> {
        self.http.get_json("/doctor").await
    }
}
