//! Requests for shared and write-only variables.

use std::collections::BTreeSet;

use kit_http::{ClientError, Request};

use super::path::with_query;
use super::{Client, path};
use crate::{SharedEnvChange, SharedVariable, SharedVariableUse, write_only};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    pub async fn shared_env(&self, team: &str) -> Result<Vec<SharedVariable>> {
        self.list(&path(&["teams", team, "env"])).await
    }

    /// Returns all variables of the team after the change.
    pub async fn change_shared_env(
        &self,
        team: &str,
        change: &SharedEnvChange,
    ) -> Result<Vec<SharedVariable>> {
        let request = Request::new(http::Method::PATCH, &path(&["teams", team, "env"]));
        self.http.call(request.json(change)?).await
    }

    /// The app's variables that refer to shared ones.
    pub async fn shared_env_uses(&self, app: &str) -> Result<Vec<SharedVariableUse>> {
        self.http.get_json(&path(&["apps", app, "shared-env"])).await
    }

    /// Those of the values that belong to the app. Requires the component key.
    pub async fn write_only_values(
        &self,
        app: &str,
        ids: &BTreeSet<String>,
    ) -> Result<write_only::Values> {
        let ids = Vec::from_iter(ids.iter().map(String::as_str)).join(",");
        let path = with_query(&path(&["apps", app, "write-only-values"]), &[("ids", ids)]);
        self.http.get_json(&path).await
    }
}
