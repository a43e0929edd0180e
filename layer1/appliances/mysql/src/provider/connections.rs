//! The connection limits of databases. On a team's server, an owner without a limit of its own has the server's
//! `max_user_connections`, which follows the memory.

use std::time::Duration;

use appliance_api::limits::{self, FIXED_CONNECTIONS};
use appliance_provider::{Connections, Result};

use super::Databases;
use crate::wire::Connection;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// This table exists once the fixed limits of earlier versions were removed. After that, an operator has set any limit.
const MARKER: &str = "fixed_limits_removed";

/// Shared servers have no default, and neither have those of earlier versions.
async fn has_default(server: &mut Connection) -> Result<bool> {
    Ok(server.row("SELECT @@global.max_user_connections > 0").await?.at(0) == "1")
}

impl Databases {
    /// The `MAX_USER_CONNECTIONS` of a new owner.
    pub(super) async fn owner_limit(&self, server: &mut Connection) -> Result<u16> {
        let default = if has_default(server).await? { 0 } else { FIXED_CONNECTIONS };
        Ok(self.app_connections.unwrap_or(default))
    }

    /// The connections of the database `name`, and why it refuses new ones.
    pub(super) async fn connections(
        &self,
        server: &mut Connection,
        name: &str,
    ) -> Result<(Connections, Option<String>)> {
        let query = format!(
            "SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE BINARY user = r.owner), \
               (SELECT MAX(max_user_connections) FROM mysql.user WHERE BINARY User = r.owner), \
               @@global.max_user_connections, @@max_connections, \
               (SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'THREADS_CONNECTED') \
             FROM flynn.resources r WHERE name = '{name}'"
        );
        let row = server.row(&query).await?;
        let [open, own, default, total, all] =
            [0, 1, 2, 3, 4].map(|column| row.at(column).parse::<u64>().unwrap_or(0));
        let limit = [own, default].into_iter().find(|limit| *limit > 0);
        let connections = Connections { open, limit, is_limit_shared: false };
        let problem = match connections.problem("mysql") {
            Some(problem) if own == 0 => {
                Some(limits::explain(problem, default, limits::database_connections, &self.service))
            }
            Some(problem) => Some(problem),
            None => (default > 0 && all >= total).then(|| {
                limits::server_is_full(total, total, limits::mariadb_connections, &self.service)
            }),
        };
        Ok((connections, problem))
    }

    /// Gives the owners from earlier versions the server's default, as soon as it has one.
    pub(super) async fn remove_fixed_limits(self) {
        loop {
            match self.try_remove_fixed_limits().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(error = error.message, "cannot check the connection limits");
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_remove_fixed_limits(&self) -> Result<bool> {
        let mut server = self.connect().await?;
        if !has_default(&mut server).await? {
            return Ok(false);
        }
        if !server.query(&format!("SHOW TABLES FROM flynn LIKE '{MARKER}'")).await?.is_empty() {
            return Ok(true);
        }
        let owners = format!(
            "SELECT owner FROM flynn.resources JOIN mysql.user ON BINARY User = owner \
             WHERE max_user_connections = {FIXED_CONNECTIONS}"
        );
        for row in server.query(&owners).await? {
            let alter = format!("ALTER USER IF EXISTS `{}` WITH MAX_USER_CONNECTIONS 0", row.at(0));
            server.execute(alter).await?;
        }
        server.execute(format!("CREATE TABLE IF NOT EXISTS flynn.{MARKER} (id INT)")).await?;
        Ok(true)
    }
}
