//! A project's services as they are in the cluster, and the caller's role on it.

use std::collections::BTreeMap;

use controller_api::{App, ComposeOperation, Group, OperationStatus, Resource, Role};
use kit_http::ApiError;
use kit_ids::{AppId, GroupId};
use kit_pg::GenericClient;

use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::{ServiceState, Settings};

/// A service that has an app.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) group: GroupId,
    pub(crate) id: AppId,
    pub(crate) app: App,
    pub(crate) state: ServiceState,
    /// The managed database that the service stands for.
    pub(crate) database: Option<Resource>,
}

pub(crate) type Members = BTreeMap<String, Member>;

impl Member {
    pub(crate) async fn save(&self, change: &Change<'_>) -> Result<()> {
        store::compose::put_service(change, &self.group, &self.name, &self.id, &self.state).await
    }

    /// Whether any of its formations requests a job.
    pub(crate) async fn is_scaled_up(&self, db: &impl GenericClient) -> Result<bool> {
        let formations = store::formations::of_app(db, &self.id).await?;
        Ok(formations.iter().flat_map(|it| it.processes.iter().flatten()).any(|(_, n)| *n > 0))
    }
}

pub(crate) async fn members(db: &impl GenericClient, group: &GroupId) -> Result<Members> {
    let mut members = summaries(db, group, true).await?;
    for name in Vec::from_iter(members.keys().cloned()) {
        let database = super::databases::find(db, &members, &name).await?;
        members.entry(name).and_modify(|member| member.database = database);
    }
    Ok(members)
}

async fn summaries(
    db: &impl GenericClient,
    group: &GroupId,
    with_definitions: bool,
) -> Result<Members> {
    let mut members = Members::new();
    for (name, id, state) in store::compose::services(db, group, with_definitions).await? {
        let Some(app) = optional(store::apps::find(db, id.as_str()).await)? else { continue };
        let group = group.clone();
        members.insert(name.clone(), Member { name, group, id, app, state, database: None });
    }
    Ok(members)
}

/// The ID of a project, and the caller's role on it.
pub(crate) async fn role(
    db: &impl GenericClient,
    caller: &Caller,
    name: &str,
) -> Result<Option<(GroupId, Role)>> {
    Ok(find_group(db, caller, name).await?.map(|(group, _, role)| (group.id, role)))
}

/// None if the group is missing or hidden. The role is that on the team, or else the lowest on any service.
async fn find_group(
    db: &impl GenericClient,
    caller: &Caller,
    name: &str,
) -> Result<Option<(Group, Members, Role)>> {
    let group = optional(store::groups::find(db, name).await)?;
    let Some(group) = group.filter(|group| group.name == name) else { return Ok(None) };
    let members = summaries(db, &group.id, false).await?;
    let on_services = members.values().map(|it| caller.role_on(&it.app)).min().flatten();
    let role = caller.rights.role_on_team(&group.team).max(on_services);
    Ok(role.map(|role| (group, members, role)))
}

/// A group on which the caller has a role. It is a project if it has settings.
pub(super) struct Project {
    pub(super) group: Group,
    pub(super) settings: Option<Settings>,
    /// They lack their definitions and databases.
    pub(super) members: Members,
    pub(super) latest: Option<ComposeOperation>,
    pub(super) role: Role,
}

impl Project {
    /// None if the group is missing or hidden.
    pub(super) async fn find(
        db: &impl GenericClient,
        caller: &Caller,
        name: &str,
    ) -> Result<Option<Self>> {
        let Some((group, members, role)) = find_group(db, caller, name).await? else {
            return Ok(None);
        };
        audit::add_team(&group.team);
        let settings = store::compose::settings(db, &group.id).await?;
        let latest = store::compose::operations::latest(db, &group.id).await?;
        Ok(Some(Self { group, settings, members, latest, role }))
    }

    /// An existing project on which the caller has at least `role`.
    pub(super) async fn require(
        db: &impl GenericClient,
        caller: &Caller,
        name: &str,
        role: Role,
    ) -> Result<Self> {
        let project = Self::find(db, caller, name).await?.filter(|it| it.settings.is_some());
        let project = project.ok_or(Error::NotFound)?;
        project.require_role(role)?;
        Ok(project)
    }

    pub(super) fn require_role(&self, needed: Role) -> Result<()> {
        let (name, has) = (&self.group.name, self.role);
        if has >= needed {
            return Ok(());
        }
        let text =
            format!("this requires the role {needed} on project {name:?}, but your role is {has}");
        Err(ApiError::forbidden(text).with_detail(serde_json::json!({ "role": needed })).into())
    }

    pub(super) fn running(&self) -> Option<&ComposeOperation> {
        self.latest.as_ref().filter(|it| it.status == OperationStatus::Running)
    }
}
