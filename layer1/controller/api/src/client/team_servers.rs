//! Requests about the database servers of teams.

use http::Method;
use kit_http::{ClientError, Ignored, Request};

use super::resources::PROVISION_TIMEOUT;
use super::{Client, path};
use crate::{TeamServer, TeamServerChange};

impl Client {
    /// The servers of the caller's teams, and those that hold a database of the caller's apps.
    pub async fn team_servers(&self) -> Result<Vec<TeamServer>, ClientError> {
        self.http.get_json("/database-servers").await
    }

    pub async fn team_server(&self, name: &str) -> Result<TeamServer, ClientError> {
        self.http.get_json(&path(&["database-servers", name])).await
    }

    /// Returns the new settings. A new memory limit applies when the server has restarted.
    pub async fn change_team_server(
        &self,
        name: &str,
        change: &TeamServerChange,
    ) -> Result<TeamServer, ClientError> {
        let request = Request::new(Method::PATCH, &path(&["database-servers", name]));
        self.http.call(request.json(change)?.timeout(PROVISION_TIMEOUT)).await
    }

    /// Starts the jobs that a server lacks, and waits until it is ready.
    pub async fn start_team_server(&self, name: &str) -> Result<TeamServer, ClientError> {
        let request = Request::new(Method::POST, &path(&["database-servers", name, "start"]));
        self.http.call(request.timeout(PROVISION_TIMEOUT)).await
    }

    /// Deletes a server that has no resources, with the removed databases that it still keeps.
    pub async fn delete_team_server(&self, name: &str) -> Result<(), ClientError> {
        let request = Request::new(Method::DELETE, &path(&["database-servers", name]));
        self.http.call::<Ignored>(request).await.map(drop)
    }

    /// Like [`Self::delete_team_server`], even if that destroys removed databases of other teams' apps. Only a cluster
    /// admin can confirm that.
    pub async fn delete_team_server_confirmed(&self, name: &str) -> Result<(), ClientError> {
        self.http.delete(&format!("{}?confirm=true", path(&["database-servers", name]))).await
    }
}
