//! Moves a whole compose project when one of its apps replaces a managed database, as a fork or a recovery does.
//! Otherwise its services would write to two databases.

use controller_api::{App, Resource, Role};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::{Next, Run};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::integrations::compose::databases;
use crate::integrations::compose::project::{self, Members};
use crate::store;
use crate::store::change::Change;
use crate::store::operations::{Stage, Target};

async fn members(db: &impl GenericClient, app: &App) -> Result<Members> {
    let Some(group) = &app.group else { return Ok(Members::new()) };
    let members = project::members(db, &group.id).await?;
    let is_service = members.values().any(|it| app.id.as_ref() == Some(&it.id));
    Ok(if is_service { members } else { Members::new() })
}

impl Run<'_> {
    /// Notes whether `old` is a database of the app's project. Returns the apps that will follow.
    pub(super) async fn plan_switch(
        &mut self,
        db: &impl GenericClient,
        caller: &Caller,
        (app, old): (&App, &Resource),
    ) -> Result<Vec<AppId>> {
        let members = members(db, app).await?;
        let is_old = |database: &Resource| database.id == old.id;
        let Some(owner) = members.values().find(|it| it.database.as_ref().is_some_and(is_old))
        else {
            return Ok(Vec::new());
        };
        let latest = store::compose::operations::latest(db, &owner.group).await?;
        if latest.is_some_and(|it| it.finished_at.is_none()) {
            return Err(ApiError::service_unavailable(
                "an operation is changing the app's project",
            )
            .into());
        }
        let users = members.values().filter(|it| it.id == owner.id || old.apps.contains(&it.id));
        let users = Vec::from_iter(users);
        if !users.iter().all(|it| caller.can(&it.app, Role::Admin)) {
            return Err(Error::invalid(format!(
                "replacing the project's database {} requires the role admin on all services that use it",
                owner.name
            )));
        }
        self.operation.progress.switched = Some((old.clone(), owner.name.clone()));
        Ok(users.iter().map(|it| it.id.clone()).collect())
    }

    /// Records the project's new database once the operation's own app uses it.
    pub(super) async fn switch_project(&mut self, change: &Change<'_>) -> Result<Next> {
        let Some((old, service)) = self.operation.progress.switched.clone() else {
            return Ok(Next::Finish);
        };
        let app = store::apps::find(change.tx(), self.operation.report.app.as_str()).await?;
        let mut members = members(change.tx(), &app).await?;
        let Some(owner) = members.get_mut(&service) else { return Ok(Next::Finish) };
        let new = self.resource(change.tx()).await?.resource;
        databases::record(change, owner, new).await?;
        self.note(format!("It is now the database {service} of the whole project."));
        let others = members
            .into_values()
            .filter(|it| old.apps.contains(&it.id) && app.id.as_ref() != Some(&it.id));
        self.operation.progress.targets =
            others.map(|it| Target { app: it.id, deployment: None, failure: None }).collect();
        Ok(Next::Stage(Stage::Propagate))
    }
}
