//! Switches apps to an operation's resource. If it replaces a managed database of a compose project, as a fork may, the
//! whole project follows, because its services would otherwise write to two databases.

use controller_api::{App, OperationKind, Resource, Role};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::{Next, Run, message};
use crate::apps::releases;
use crate::apps::resources::logins;
use crate::apps::switch::{self, DatabaseSwitch, Places};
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
    /// The database that the operation's apps stop using.
    fn old_database(&self) -> Option<&Resource> {
        let progress = &self.operation.progress;
        // Version 0.5.0 stored a replaced database only in `switched`.
        progress.before.as_ref().or(progress.switched.as_ref().map(|(old, _)| old))
    }

    /// `None` if the operation only adds or removes variables.
    pub(super) async fn database_switch(
        &self,
        db: &impl GenericClient,
    ) -> Result<Option<DatabaseSwitch>> {
        let is_removal = self.operation.report.kind == OperationKind::Remove;
        let Some(old) = self.old_database().filter(|_| !is_removal) else { return Ok(None) };
        let switch = DatabaseSwitch::new(&old.env, &self.resource(db).await?.resource.env);
        Ok(Some(switch.with_readers(self.operation.progress.readers.clone())))
    }

    /// The second half of an app's switch, once its current release has the new credentials.
    pub(super) async fn complete_switch(&mut self, change: &Change<'_>, id: &AppId) -> Result<()> {
        let Some(switch) = self.database_switch(change.tx()).await? else { return Ok(()) };
        let app = store::apps::lock(change, id).await?;
        let release = releases::current_or_empty(change.tx(), &app).await?;
        let warnings = Box::pin(switch.complete(change, id, &release)).await?;
        self.add_all(warnings.iter().map(|text| message(text, true, Some(id))));
        Ok(())
    }

    /// Names what still has the replaced or removed database, after all apps have followed.
    pub(super) async fn report_old_database(&mut self, db: &impl GenericClient) -> Result<()> {
        let Some(old) = self.old_database() else { return Ok(()) };
        let markers = switch::markers(&old.env);
        let app = store::apps::find_any(db, self.operation.report.app.as_str()).await?;
        let state = match self.operation.report.kind == OperationKind::Remove {
            true => "has the removed resource's credentials",
            false => "uses the old database",
        };
        self.report_copies(db, &markers, app.team_name(), state).await;
        Ok(())
    }

    /// If the app or its project uses the read-only login of the replaced database, this gets the passwords for its switch, and gives
    /// a new database such a login. The replaced one may be unavailable, which must not prevent its replacement.
    pub(super) async fn find_readers(&mut self) -> Result<()> {
        let Some(replaced) = &self.operation.report.replaced else { return Ok(()) };
        let client = self.worker.client().await?;
        let id = &self.operation.report.app;
        let old = store::resources::find(&client, replaced).await?.resource;
        let new = self.resource(&client).await?.resource;
        let app = store::apps::find(&client, id.as_str()).await?;
        let services =
            members(&client, &app).await?.into_values().filter(|it| old.apps.contains(&it.id));
        let mut is_used = false;
        for app in Vec::from_iter(services.map(|it| it.app).chain([app])) {
            let release = releases::current_or_empty(&client, &app).await?;
            let places = Places::of_app(&client, &store::apps::id(&app)?, release).await?;
            is_used |= !places.containing(switch::reader_name(&old.env).as_slice()).is_empty();
        }
        drop(client);
        if !is_used {
            return Ok(());
        }
        let controller = self.controller();
        if self.operation.progress.has_created {
            logins::add_reader(controller, &new).await?;
        }
        self.operation.progress.readers = [
            logins::reader_password(controller, &old).await.unwrap_or_default(),
            logins::reader_password(controller, &new).await?,
        ];
        Ok(())
    }

    /// Notes whether `old` is a database of the app's project.
    pub(super) async fn plan_switch(
        &mut self,
        db: &impl GenericClient,
        caller: &Caller,
        (app, old): (&App, &Resource),
    ) -> Result<()> {
        let members = members(db, app).await?;
        let is_old = |database: &Resource| database.id == old.id;
        let Some(owner) = members.values().find(|it| it.database.as_ref().is_some_and(is_old))
        else {
            return Ok(());
        };
        let latest = store::compose::operations::latest(db, &owner.group).await?;
        if latest.is_some_and(|it| it.finished_at.is_none()) {
            return Err(ApiError::service_unavailable(
                "an operation is changing the app's project",
            )
            .into());
        }
        let mut users =
            members.values().filter(|it| it.id == owner.id || old.apps.contains(&it.id));
        if !users.all(|it| caller.can(&it.app, Role::Admin)) {
            return Err(Error::invalid(format!(
                "replacing the project's database {} requires the role admin on all services that use it",
                owner.name
            )));
        }
        self.operation.progress.switched = Some((old.clone(), owner.name.clone()));
        Ok(())
    }

    /// Records the project's new database once the operation's own app uses it.
    pub(super) async fn switch_project(&mut self, change: &Change<'_>) -> Result<Next> {
        let Some((old, service)) = self.operation.progress.switched.clone() else {
            self.report_old_database(change.tx()).await?;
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
