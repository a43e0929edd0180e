//! Reads and sets a team's quota.

use kit_http::ClientError;

use super::{Client, path};
use crate::{QuotaLimits, TeamQuota};

impl Client {
    pub async fn quota(&self, team: &str) -> Result<TeamQuota, ClientError> {
        self.http.get_json(&path(&["teams", team, "quota"])).await
    }

    /// Replaces all limits of the team.
    pub async fn set_quota(
        &self,
        team: &str,
        limits: &QuotaLimits,
    ) -> Result<TeamQuota, ClientError> {
        self.http.put_json(&path(&["teams", team, "quota"]), limits).await
    }
}
