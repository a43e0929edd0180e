//! Requests about the replicated databases behind resources: failover, backups and restores.

use kit_http::{ClientError, Ignored};
use serde_json::json;

use super::{Client, path};
use crate::{DatabaseBackups, DatabaseRestore, DatabaseRestoreRequest};

impl Client {
    /// Starts a failover to the server with this id, or to the sync.
    pub async fn fail_over_database(
        &self,
        service: &str,
        to: Option<&str>,
    ) -> Result<(), ClientError> {
        let url = path(&["databases", service, "failover"]);
        self.http.post_json::<_, Ignored>(&url, &json!({ "to": to })).await.map(drop)
    }

    /// Makes one server the primary without replicas. `accept_loss` allows a server that may lack acknowledged writes.
    pub async fn run_database_alone(
        &self,
        service: &str,
        server: Option<&str>,
        accept_loss: bool,
    ) -> Result<(), ClientError> {
        let url = path(&["databases", service, "alone"]);
        let body = json!({ "server": server, "accept_loss": accept_loss });
        self.http.post_json::<_, Ignored>(&url, &body).await.map(drop)
    }

    /// The status of the continuous backup.
    pub async fn database_backups(&self, service: &str) -> Result<DatabaseBackups, ClientError> {
        self.http.get_json(&path(&["databases", service, "backups"])).await
    }

    /// Starts a point-in-time restore. Poll [`database_restore`](Self::database_restore) for its result.
    pub async fn start_database_restore(
        &self,
        service: &str,
        request: &DatabaseRestoreRequest,
    ) -> Result<DatabaseRestore, ClientError> {
        self.http.post_json(&path(&["databases", service, "restores"]), request).await
    }

    pub async fn database_restore(
        &self,
        service: &str,
        id: &str,
    ) -> Result<DatabaseRestore, ClientError> {
        self.http.get_json(&path(&["databases", service, "restores", id])).await
    }
}
