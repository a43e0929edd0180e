//! Requests about the settings of a team's PostgreSQL or MariaDB server.

use http::Method;
use kit_http::{ClientError, Request};

use super::{Client, path};
use crate::{ServerSettings, ServerSettingsChange};

impl Client {
    pub async fn server_settings(&self, server: &str) -> Result<ServerSettings, ClientError> {
        self.http.get_json(&path(&["database-servers", server, "settings"])).await
    }

    /// Returns the new settings, which apply when the server has restarted.
    pub async fn change_server_settings(
        &self,
        server: &str,
        change: &ServerSettingsChange,
    ) -> Result<ServerSettings, ClientError> {
        let request = Request::new(Method::PATCH, &path(&["database-servers", server, "settings"]));
        self.http.call(request.json(change)?).await
    }
}
