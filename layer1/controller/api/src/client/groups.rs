//! Groups and their members.

use kit_http::ClientError;

use super::{Client, path};
use crate::{Group, MembershipChange, MembershipUpdate, NewGroup};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    pub async fn groups(&self) -> Result<Vec<Group>> {
        self.http.get_json("/groups").await
    }

    pub async fn group(&self, group: &str) -> Result<Group> {
        self.http.get_json(&path(&["groups", group])).await
    }

    pub async fn create_group(&self, group: &NewGroup) -> Result<Group> {
        self.http.post_json("/groups", group).await
    }

    /// Deletes a group that has no apps.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        self.http.delete(&path(&["groups", group])).await
    }

    /// Adds an app to a group, or replaces its short names.
    pub async fn join_group(
        &self,
        app: &str,
        update: &MembershipUpdate,
    ) -> Result<MembershipChange> {
        self.http.put_json(&path(&["apps", app, "group"]), update).await
    }

    pub async fn leave_group(&self, app: &str) -> Result<MembershipChange> {
        self.delete_json(&path(&["apps", app, "group"])).await
    }
}
