//! Starts operations and reports on them. The worker carries them out, and repeats the checks of this module.

use axum::extract::Path;
use controller_api::OperationKind::{
    Add, Attach, Detach, Fork, Move, Recover, Remove, Restore, Rotate,
};
use controller_api::resource_variables::{self as variables, Vars};
use controller_api::{
    App, DatabaseEngine, Operation, OperationKind, OperationRequest, OperationStatus, Provider,
    Resource, Role, Timestamp,
};
use kit_http::{ApiError, Json};
use kit_ids::{AppId, OperationId, ResourceId};
use kit_pg::GenericClient;
use serde_json::json;

use super::rights::{self, Need};
use super::source_url::SourceUrl;
use super::{copies, provider_id};
use crate::apps::releases::{self, Author};
use crate::apps::resources::backups;
use crate::apps::{hold, protection};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::{Caller, Visible};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::operations::{Progress, Stage, Unfinished};
use crate::store::queue::{self, Task};
use crate::store::resources::Owned;

/// How many operations a team may run at a time.
const MAX_RUNNING: i64 = 50;

/// `POST /apps/A/operations`
pub(crate) async fn start(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(app): Path<String>,
    JsonBody(mut request): JsonBody<OperationRequest>,
) -> Result<Json<Operation>> {
    check_fields(&mut request)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find(change.tx(), &app).await?;
    let operation = queue(&change, &caller, &author, &app, request).await?;
    change.commit().await?;
    Ok(Json(operation))
}

/// Checks and stores an operation. If the same one is running, it returns that.
pub(crate) async fn queue(
    change: &Change<'_>,
    caller: &Caller,
    author: &Author,
    app: &App,
    request: OperationRequest,
) -> Result<Operation> {
    queue_after(change, caller, author, app, request, None).await
}

/// Like [`queue`]. A rotation may follow `earlier`, a move of its resource, for which the worker lets it wait.
pub(crate) async fn queue_after(
    change: &Change<'_>,
    caller: &Caller,
    author: &Author,
    app: &App,
    mut request: OperationRequest,
    earlier: Option<&Operation>,
) -> Result<Operation> {
    let (db, id) = (change.tx(), store::apps::id(app)?);
    let provider = find_provider(db, &request.provider).await?;
    request.provider.clone_from(&provider.name);
    let source_url = request.from.take();
    request.from = source_url.as_deref().map(SourceUrl::parse).transpose()?.map(|it| it.redacted());
    audit::note("kind", request.kind);
    audit::note("from", &request.from);
    audit::note("provider", &provider.name);
    audit::note("resource", &request.resource);
    audit::note("restore", &request.removed);
    audit::note("database", &request.database);
    audit::note("at", request.at);
    audit::note("options", Some(&request.options).filter(|it| !it.is_default()));
    audit::note("max_pause", request.max_pause);
    audit::note("dry_run", request.dry_run.then_some(true));
    audit::note("undo", request.undo.then_some(true));
    audit::note("update_apps", Some(&request.update_apps).filter(|it| !it.is_empty()));
    audit::note("update_teams", Some(&request.update_teams).filter(|it| !it.is_empty()));
    // The search for copies reads every app's release, so it must not hold the lock.
    let names_copies = !request.update_apps.is_empty() || !request.update_teams.is_empty();
    if names_copies && store::operations::same(db, &id, &request).await?.is_none() {
        Box::pin(check(db, caller, app, &provider, &request)).await?;
        Box::pin(copies::check_request(db, caller, &request)).await?;
    }
    store::operations::lock_starts(change).await?;
    // A repeated command joins its operation, whose progress would make the checks below fail.
    // A running copy from a URL would lack what was written since it began.
    if source_url.is_none()
        && let Some(running) = store::operations::same(db, &id, &request).await?
    {
        return Ok(shown(&caller.visible(db).await?, running));
    }
    check(db, caller, app, &provider, &request).await?;
    if !matches!(request.kind, Detach | Remove) {
        super::engines::require_available(db, &provider).await?;
    }
    hold::refuse(db, &format!("change the resources of {}", app.name)).await?;
    let env = releases::current_or_empty(db, app).await?.env;
    check_name(app, &env, &request)?;
    let replaced = replaced(db, &provider, &env, &request).await?;
    let report = Operation {
        id: OperationId::random(),
        app: id.clone(),
        kind: request.kind,
        provider: provider.name,
        status: OperationStatus::Running,
        author: Some(author.name())
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| caller.name()),
        resource: request.resource.clone().filter(|_| request.kind != Fork),
        replaced: replaced.filter(|old| old.apps.contains(&id)).and_then(|old| old.id),
        release: None,
        deployment: None,
        variables: Vec::new(),
        messages: Vec::new(),
        progress: None,
        dry_run: request.dry_run,
        undo: request.undo,
        error: None,
        consent: None,
        created_at: Timestamp(chrono::Utc::now()),
        finished_at: None,
    };
    if earlier.is_none() {
        refuse_busy(db, &store::operations::reserved(&request, &report)).await?;
    }
    if store::operations::running_in_team(db, &id).await? >= MAX_RUNNING {
        let text = format!(
            "a team can run at most {MAX_RUNNING} operations at a time: try again when one has finished"
        );
        return Err(ApiError::rate_limited(text).with_retry(false).into());
    }
    let stage = match request.kind {
        Add | Restore | Fork | Recover | Move => Stage::Provision,
        Attach | Detach | Remove => Stage::Deploy,
        Rotate => Stage::Rotate,
    };
    let progress = Progress { stage, source_url, ..Progress::default() };
    let new = Unfinished { request, principal: Principal::new(caller), report, progress };
    store::operations::insert(change, &new).await?;
    let task = Task::Operation { id: new.report.id.clone() };
    if matches!(new.request.kind, Fork | Recover | Move) || new.request.from.is_some() {
        queue::add_copy(change, &task, app.team_name()).await?;
    } else {
        queue::add_operation(change, &task).await?;
    }
    audit::note("operation", &new.report.id);
    Ok(new.report)
}

/// `GET /apps/A/operations`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Operation>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let (found, visible) =
        (store::operations::of_app(&client, &app).await?, caller.visible(&client).await?);
    Ok(Json(found.into_iter().map(|operation| shown(&visible, operation)).collect()))
}

/// `GET /apps/A/operations/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Operation>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let id = id.parse().map_err(|_| Error::NotFound)?;
    let operation = store::operations::find(&client, &app, &id).await?;
    Ok(Json(shown(&caller.visible(&client).await?, operation)))
}

fn shown(visible: &Visible, mut operation: Operation) -> Operation {
    operation.messages.retain(|it| shows_message(visible, it.app.as_ref()));
    operation
}

/// Whether a caller gets a message about this app. An operation also changes other apps that use its resource.
pub(crate) fn shows_message(visible: &Visible, app: Option<&AppId>) -> bool {
    app.is_none_or(|app| visible.can(app, Role::Viewer))
}

pub(crate) async fn find_provider(db: &impl GenericClient, name: &str) -> Result<Provider> {
    if let Some(provider) = optional(store::providers::find(db, name).await)? {
        return Ok(provider);
    }
    let names: Vec<_> = store::providers::list(db).await?.into_iter().map(|it| it.name).collect();
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let hint = install_hint(name, None);
    Err(Error::invalid(format!("unknown provider {name:?} (available: {names}){hint}")))
}

/// The end of an error about a missing provider, or a missing version of one: how to install it, if it is an optional part.
pub(crate) fn install_hint(provider: &str, version: Option<&str>) -> String {
    let (name, part) = match (provider, version) {
        ("mysql", None) => ("MySQL", "mariadb"),
        ("mongodb", None) => ("MongoDB", "mongodb"),
        ("postgres", Some("15")) => ("PostgreSQL 15", "postgres15"),
        _ => return String::new(),
    };
    format!(". To install {name}, run on a host: flynn-host update --add {part}")
}

/// Refuses missing fields and those of other kinds, and normalizes the name.
fn check_fields(request: &mut OperationRequest) -> Result<()> {
    let kind = request.kind;
    let has_source = kind == Restore && request.from.is_some();
    if has_source && (request.removed.is_some() || request.name.is_some()) {
        return Err(Error::field("from", "cannot be combined with removed or name"));
    }
    let with_resource: &[_] =
        if has_source { &[Restore] } else { &[Attach, Detach, Remove, Rotate, Fork, Move] };
    let fields: [(&str, bool, &[OperationKind], bool); 13] = [
        ("from", request.from.is_some(), &[Restore], false),
        ("max_pause", request.max_pause.is_some(), &[Move], false),
        ("dry_run", request.dry_run, &[Move], false),
        ("undo", request.undo, &[Move], false),
        ("options", !request.options.is_default(), &[Add, Move], false),
        ("resource", request.resource.is_some(), with_resource, true),
        ("removed", request.removed.is_some(), &[Restore], !has_source),
        ("database", request.database.is_some(), &[Recover], true),
        ("at", request.at.is_some(), &[Recover], true),
        ("name", request.name.is_some(), &[Add, Restore, Attach, Fork, Recover], false),
        ("replace", request.replace.is_some(), &[Attach, Fork, Recover], false),
        ("update_apps", !request.update_apps.is_empty(), &[Rotate], false),
        ("update_teams", !request.update_teams.is_empty(), &[Rotate], false),
    ];
    for (field, is_given, kinds, is_required) in fields {
        if is_given && !kinds.contains(&kind) {
            return Err(Error::field(field, format!("does not apply to the kind {kind}")));
        }
        if !is_given && is_required && kinds.contains(&kind) {
            return Err(Error::field(field, format!("is required for the kind {kind}")));
        }
    }
    for (field, text) in [("removed", &request.removed), ("database", &request.database)] {
        if text.as_ref().is_some_and(|text| text.len() > 255 || text.contains(char::is_control)) {
            return Err(Error::field(field, "must be a line of at most 255 bytes"));
        }
    }
    if let Some(name) = &mut request.name {
        let invalid = |why| Error::field("name", format!("is invalid: {why}"));
        *name = variables::parse_name(name).map_err(invalid)?;
        if request.replace.is_some() {
            return Err(Error::field("name", "cannot be combined with replace"));
        }
    }
    if kind == Attach && request.replace == request.resource {
        return Err(Error::field("replace", "must be another resource"));
    }
    if request.at.is_some_and(|at| at.0 > chrono::Utc::now()) {
        return Err(Error::field("at", "is in the future"));
    }
    Ok(())
}

/// Checks the caller's rights, and that the request's resources can be used as it asks.
pub(crate) async fn check(
    db: &impl GenericClient,
    caller: &Caller,
    app: &App,
    provider: &Provider,
    request: &OperationRequest,
) -> Result<()> {
    caller.require(app, Role::Admin)?;
    let (kind, id) = (request.kind, store::apps::id(app)?);
    let find = |field, resource| find_resource(db, caller, provider, field, resource);
    let require_attached = |owned: &Owned| match (&owned.resource.id, &app.name) {
        (Some(resource), name) if !owned.resource.apps.contains(&id) => {
            Err(Error::invalid(format!(
                "{name} does not have resource {resource}. To list its resources, run `flynn -a {name} resource`"
            )))
        }
        _ => Ok(()),
    };
    if let Some(replace) = &request.replace {
        require_attached(&find("replace", replace).await?)?;
    }
    let only_adds = matches!(kind, Add | Restore | Attach) && request.replace.is_none();
    if app.is_system() && !only_adds {
        return Err(Error::invalid(format!(
            "cannot {kind} a resource of {}: it is part of the platform",
            app.name
        )));
    }
    super::servers::check_options(db, caller, provider, app, &request.options).await?;
    if let Some(removed) = &request.removed {
        let (provider, apps) = (provider_id(provider)?, std::slice::from_ref(app));
        rights::check_provision(db, caller, &provider, apps, &json!({"restore": removed})).await?;
    }
    if let Some(database) = &request.database {
        backups::check_source(db, caller, &provider.name, database).await?;
    }
    let Some(resource) = &request.resource else { return Ok(()) };
    let owned = find("resource", resource).await?;
    let require = |need| rights::require(db, caller, &owned, need);
    match kind {
        Attach if !owned.resource.apps.contains(&id) => {
            require(Need::Owner).await?;
            rights::check_link(db, caller, &owned, app).await
        }
        Detach if owned.resource.apps == [id.clone()] => Err(Error::invalid(format!(
            "no other app has this resource, so it cannot be detached: run `flynn -a {} resource remove {} {resource}`",
            app.name, provider.name
        ))),
        Detach => require_attached(&owned),
        Remove => {
            require(Need::Owner).await?;
            require_attached(&owned)?;
            protection::data::check_resource_removal(db, &owned.resource).await
        }
        Rotate => {
            require(Need::Owner).await?;
            super::check_rotation(db, &owned.resource).await
        }
        Move => {
            require(Need::Owner).await?;
            require_attached(&owned)?;
            super::moves::check(db, &owned.resource, request).await
        }
        // Deployers can read the data with the credentials in their app's variables anyway.
        Fork => require(Need::User(Role::Deployer)).await,
        // Only a restore from a URL names a resource.
        Restore => {
            require(Need::Owner).await?;
            require_attached(&owned)?;
            protection::data::check_resource_overwrite(db, &owned.resource).await
        }
        Attach | Add | Recover => Ok(()),
    }
}

/// A resource that the caller cannot see is reported as a missing one.
async fn find_resource(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &Provider,
    field: &str,
    id: &ResourceId,
) -> Result<Owned> {
    let found = optional(super::find(db, caller, id.as_str(), Need::User(Role::Viewer)).await)?;
    found.filter(|owned| owned.resource.provider == provider.id).ok_or_else(|| {
        Error::field(field, format!("{id} is not a resource of provider {}", provider.name))
    })
}

/// Refuses a name whose variable the app already has. A fork replaces it.
pub(crate) fn check_name(app: &App, env: &Vars, request: &OperationRequest) -> Result<()> {
    let name = request.name.as_deref().filter(|_| !matches!(request.kind, Fork | Recover));
    let Some(variable) = name.map(variables::url_variable).filter(|it| env.contains_key(it)) else {
        return Ok(());
    };
    let text = format!(
        "{} already has {variable}: choose another name, or unset the variable first",
        app.name
    );
    Err(ApiError::validation_plain(text).with_detail(json!({"field": "name"})).into())
}

/// The resource whose place the operation's resource takes in these variables. It may be another app's.
pub(crate) async fn replaced(
    db: &impl GenericClient,
    provider: &Provider,
    env: &Vars,
    request: &OperationRequest,
) -> Result<Option<Resource>> {
    if let Some(id) = &request.replace {
        return Ok(Some(store::resources::find(db, id).await?.resource));
    }
    let (Fork | Recover, Some(engine)) = (request.kind, DatabaseEngine::find(&provider.name))
    else {
        return Ok(None);
    };
    let all = store::resources::of_provider(db, &provider_id(provider)?).await?;
    Ok(all.into_iter().find(|it| engine.is_selected(it, env, request.name.as_deref())))
}

/// Fails while an operation or a purge changes one of the resources with these IDs.
pub(crate) async fn refuse_busy(db: &impl GenericClient, resources: &[String]) -> Result<()> {
    super::kept::refuse_during_purge(db, resources).await?;
    let latest = store::operations::latest_of(db, resources).await?;
    let Some(running) = latest.filter(|it| it.status == OperationStatus::Running) else {
        return Ok(());
    };
    Err(ApiError::conflict(format!(
        "another operation ({}) is changing this resource: try again when it has finished. `flynn resource operations` lists an app's operations",
        running.kind
    ))
    .into())
}

/// Why the resource's apps may be unable to use it, if an operation is the cause.
pub(super) async fn problem(db: &impl GenericClient, resource: &str) -> Result<Option<String>> {
    let latest = store::operations::latest_of(db, &[resource.to_owned()]).await?;
    Ok(latest.and_then(|Operation { kind, status, messages, error, .. }| match status {
        OperationStatus::Running => {
            Some(format!("an operation ({kind}) is running: see `flynn resource operations`"))
        }
        OperationStatus::Failed if error.as_deref() == Some(copies::LEFT_BEHIND) => None,
        // One without a warning has changed nothing.
        OperationStatus::Failed if kind == Rotate && messages.iter().any(|it| it.is_warning) => {
            Some("the last rotation failed: see `flynn resource operations`".to_owned())
        }
        OperationStatus::Failed | OperationStatus::Complete => None,
    }))
}
