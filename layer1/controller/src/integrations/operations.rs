//! Lists, shows and cancels operations of all kinds. A cancellation is only recorded here: the worker decides its effect.

use std::collections::BTreeMap;

use access::Scope;
use axum::extract::Path;
use controller_api::{AnyOperation, ComposeOperation, OperationStatus, Role};
use kit_http::{ApiError, Json, Query};
use kit_ids::GroupId;
use kit_pg::GenericClient;

use super::backup::restores::catalog::is_admin_of;
use super::compose::project;
use crate::apps::resources::operations::shows_message;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::{Caller, Visible, refused};
use crate::state::Controller;
use crate::store::any_operations::{self, Kind, Owners};
use crate::store::change::Change;
use crate::store::{self, cancellations};

/// A caller's roles on operations.
struct Access<'a> {
    caller: &'a Caller,
    apps: Visible,
    /// The projects on which the caller has a role through their services.
    projects: BTreeMap<GroupId, Role>,
}

/// An operation as a caller sees it.
struct Shown {
    kind: Kind,
    role: Role,
    operation: AnyOperation,
}

/// A cancellation requires the role that starts an operation of this kind.
fn role_to_cancel(kind: &Kind) -> Role {
    match kind {
        Kind::Compose(_) => Role::Deployer,
        Kind::Resource(_) | Kind::Restore | Kind::Backup => Role::Admin,
        Kind::BackupSetup => Role::ClusterAdmin,
    }
}

impl<'a> Access<'a> {
    async fn new(db: &impl GenericClient, caller: &'a Caller) -> Result<Self> {
        let grants = caller.rights.grants.iter().chain(&caller.rights.limit);
        let on_apps =
            Vec::from_iter(grants.filter(|it| matches!(it.scope, Scope::App(_))).cloned());
        let mut projects = BTreeMap::new();
        if !on_apps.is_empty() {
            for name in store::compose::names(db, &on_apps).await? {
                projects.extend(project::role(db, caller, &name).await?);
            }
        }
        Ok(Self { caller, apps: caller.visible(db).await?, projects })
    }

    /// `None` if the operation is hidden.
    fn role(&self, kind: &Kind, team: Option<&str>) -> Option<Role> {
        match kind {
            _ if self.caller.is_cluster_admin() => Some(Role::ClusterAdmin),
            Kind::Resource(app) => self.apps.role(app),
            Kind::Restore | Kind::Backup => is_admin_of(self.caller, team).then_some(Role::Admin),
            Kind::Compose(project) => {
                let on_project = project.as_ref().and_then(|id| self.projects.get(id)).copied();
                team.and_then(|team| self.caller.rights.role_on_team(team)).max(on_project)
            }
            Kind::BackupSetup => None,
        }
    }

    /// Selects what [`Self::role`] admits, so that hidden operations do not count against a list's limit.
    async fn owners(&self, db: &impl GenericClient) -> Result<Option<Owners>> {
        let Some(apps) = self.apps.ids() else { return Ok(None) };
        let all = store::apps::teams(db).await?;
        let teams = |kind: Kind| {
            Vec::from_iter(
                all.iter().filter(|team| self.role(&kind, Some(team)).is_some()).cloned(),
            )
        };
        Ok(Some(Owners {
            apps,
            restoring_teams: teams(Kind::Restore),
            teams: teams(Kind::Compose(None)),
            projects: self.projects.keys().map(ToString::to_string).collect(),
        }))
    }

    async fn show(
        &self,
        db: &impl GenericClient,
        (kind, mut operation): (Kind, AnyOperation),
    ) -> Result<Option<Shown>> {
        let Some(role) = self.role(&kind, operation.team.as_deref()) else { return Ok(None) };
        if matches!(kind, Kind::Resource(_)) {
            operation.messages.retain(|it| shows_message(&self.apps, it.app.as_ref()));
        }
        operation.consent.take_if(|consent| role < consent.risk.role());
        if operation.status == OperationStatus::Running {
            operation.canceled_by = cancellations::requester(db, &operation.id).await?;
            operation.can_cancel = role >= role_to_cancel(&kind);
        }
        Ok(Some(Shown { kind, role, operation }))
    }
}

#[derive(Debug, serde::Deserialize)]
pub(crate) struct ListOptions {
    app: Option<String>,
}

/// `GET /operations`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Query(options): Query<ListOptions>,
) -> Result<Json<Vec<AnyOperation>>> {
    let db = controller.client().await?;
    let mut app = None;
    if let Some(name) = &options.app {
        let found = caller.app(&db, name, Role::Viewer).await;
        app = Some(found.map_err(|error| error.if_not_found(missing("app", name)))?);
    }
    let name = app.as_ref().map(|app| app.name.as_str());
    let project = app.as_ref().and_then(|app| Some(app.group.as_ref()?.name.as_str()));
    let access = Access::new(&db, &caller).await?;
    let owners = access.owners(&db).await?;
    let mut listed = Vec::new();
    for stored in any_operations::list(&db, owners.as_ref(), name, project).await? {
        listed.extend(access.show(&db, stored).await?.map(|it| it.operation));
    }
    Ok(Json(listed))
}

/// `GET /operations/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<AnyOperation>> {
    let found = find(&controller.client().await?, &caller, &id).await;
    Ok(Json(found.map_err(|error| error.if_not_found(missing("operation", &id)))?.operation))
}

/// `POST /operations/:id/cancel`
pub(crate) async fn cancel(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<AnyOperation>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let found = find(change.tx(), &caller, &id).await;
    let found = found.map_err(|error| error.if_not_found(missing("operation", &id)))?;
    Ok(Json(request_cancellation(change, &caller, found).await?))
}

/// `GET /compose/P/operations/:id`
pub(crate) async fn get_compose(
    controller: Controller,
    caller: Caller,
    Path((project, id)): Path<(String, String)>,
) -> Result<Json<ComposeOperation>> {
    Ok(Json(find_compose(&controller.client().await?, &caller, &project, &id).await?.1))
}

/// `DELETE /compose/P/operations/:id`
pub(crate) async fn cancel_compose(
    controller: Controller,
    caller: Caller,
    Path((project, id)): Path<(String, String)>,
) -> Result<Json<ComposeOperation>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let (found, report) = find_compose(change.tx(), &caller, &project, &id).await?;
    request_cancellation(change, &caller, found).await?;
    Ok(Json(report))
}

/// The response of an endpoint that has started an operation.
pub(crate) async fn describe(
    db: &impl GenericClient,
    caller: &Caller,
    id: &kit_ids::OperationId,
) -> Result<AnyOperation> {
    Ok(find(db, caller, id.as_str()).await?.operation)
}

async fn find(db: &impl GenericClient, caller: &Caller, id: &str) -> Result<Shown> {
    let id = id.parse().map_err(|_| Error::NotFound)?;
    let access = Box::pin(Access::new(db, caller)).await?;
    access.show(db, any_operations::find(db, &id).await?).await?.ok_or(Error::NotFound)
}

async fn find_compose(
    db: &impl GenericClient,
    caller: &Caller,
    project: &str,
    id: &str,
) -> Result<(Shown, ComposeOperation)> {
    let found = find(db, caller, id).await?;
    let report = store::compose::operations::find(db, &found.operation.id).await?;
    if report.project == project { Ok((found, report)) } else { Err(Error::NotFound) }
}

async fn request_cancellation(
    change: Change<'_>,
    caller: &Caller,
    Shown { kind, role, mut operation }: Shown,
) -> Result<AnyOperation> {
    let object = if operation.project.is_some() { "project" } else { "app" };
    access::require(Some(role), role_to_cancel(&kind))
        .map_err(|denied| refused(denied, object, operation.target()))?;
    if !cancellations::request(&change, &operation.id, &caller.name()).await? {
        return Err(ApiError::conflict("the operation has already finished").into());
    }
    if let Kind::Resource(app) = &kind {
        audit::set_app_id(app);
    }
    operation.team.iter().for_each(|team| audit::add_team(team));
    audit::note("operation", &operation.id);
    audit::note("action", &operation.action);
    audit::note("project", &operation.project);
    operation.canceled_by = cancellations::requester(change.tx(), &operation.id).await?;
    change.commit().await?;
    Ok(operation)
}

/// It has a body, by which clients tell it from the response of a controller that lacks the endpoint.
fn missing(object: &str, name: &str) -> Error {
    ApiError::object_not_found(format!("{object} {name:?} not found")).into()
}
