//! Compose projects (docs/adr/0046-compose.md): the endpoints that plan and start their operations.
//!
//! In `planning`, `source` turns a request's files into a target, and `rehearsal` tries it against the cluster. The worker
//! carries it out (`worker::compose`). Both change things through `members`, `release`, `routes` and `deletion`.
//! `definition` creates a project again, for `import` and for a `deleted` one.

pub(crate) mod bases;
pub(crate) mod catalog;
pub(crate) mod consents;
pub(crate) mod copies;
pub(crate) mod databases;
pub(crate) mod definition;
pub(crate) mod deleted;
pub(crate) mod deletion;
mod detached;
pub(crate) mod difference;
mod drift;
pub(crate) mod import;
pub(crate) mod kept_source;
pub(crate) mod layers;
pub(crate) mod members;
mod planning;
pub(crate) mod project;
mod rehearsal;
pub(crate) mod release;
pub(crate) mod routes;
mod selection;
mod source;
mod start;
pub(crate) mod startup;
pub(crate) mod status;

use axum::extract::Path;
use controller_api::{
    ComposeAction, ComposeChangeKind, ComposeOperation, ComposePlan, ComposeRequest, ComposeStep,
    Group, NewGroup, OperationStatus, Timestamp,
};
use kit_http::{ApiError, Json};
use kit_ids::OperationId;
use kit_pg::GenericClient;

use self::planning::{Planned, make_plan};
use crate::apps::releases::Author;
use crate::apps::{groups, hold};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::operations::{self, Order, Progress, Stage, Unfinished};
use crate::store::delegation::Principal;
use crate::store::queue::{self, Task};

/// The characters of a source's origin that a revision shows.
const MAX_ORIGIN: usize = 200;

/// `POST /compose/P/plan`
pub(crate) async fn plan(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ComposeRequest>,
) -> Result<Json<ComposePlan>> {
    Ok(Json(Box::pin(make_plan(&controller, &caller, name, request)).await?.plan))
}

/// `POST /compose/P/operations`
pub(crate) async fn start(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(name): Path<String>,
    JsonBody(mut request): JsonBody<ComposeRequest>,
) -> Result<Json<ComposeOperation>> {
    audit::note("project", check::single_line(&name, MAX_ORIGIN));
    audit::note("action", request.action);
    // `run` and `pull` do not deploy their files.
    let has_goal = request.selection.as_ref().is_some_and(|it| it.goal.is_some());
    let (digest, source) = (request.digest.take(), request.source.clone().filter(|_| !has_goal));
    let Planned { plan, project, settings, order } =
        Box::pin(make_plan(&controller, &caller, name, request)).await?;
    let Some(order) = order else { return Err(refused(&plan)) };
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    if let Some(project) = &project {
        store::groups::lock(&change, &project.group.id).await?;
        let latest = operations::latest(change.tx(), &project.group.id).await?;
        if let Some(running) = latest.as_ref().filter(|it| it.finished_at.is_none()) {
            return join(change.tx(), running.clone(), &order).await.map(Json);
        }
        if latest != project.latest {
            return Err(outdated());
        }
    }
    if !plan.refusals.is_empty() {
        return Err(refused(&plan));
    }
    if digest.is_some_and(|digest| digest != plan.digest) {
        return Err(outdated());
    }
    if let Some(service) = plan.uploads.first() {
        let text = match service.starts_with("./") {
            true => {
                format!("the directory {service} has not been uploaded: run `flynn compose up`")
            }
            false => format!("the build context of service {service} has not been uploaded"),
        };
        return Err(Error::invalid(text));
    }
    hold::refuse(change.tx(), &format!("change the project {}", plan.project)).await?;
    if let Some(project) = &project
        && !consents::take(&change, &project.members, &order, &plan).await?
    {
        return Err(outdated());
    }
    consents::audit(&plan);
    let group = match project {
        Some(project) => project.group,
        None => {
            let new = NewGroup { name: plan.project.clone(), team: plan.team.clone() };
            groups::create(&change, &caller, &new).await?
        }
    };
    store::compose::put(&change, &group.id, &settings).await?;
    let report = enqueue(&change, (&caller, &author), &group, &order, Vec::new()).await?;
    kept_source::record(&change, &group.id, &report, source, settings.rollback_to).await?;
    let changed = plan.services.iter().filter(|it| it.kind != ComposeChangeKind::Unchanged);
    audit::note("changes", Vec::from_iter(changed.map(|it| format!("{} {}", it.kind, it.app))));
    change.commit().await?;
    Ok(Json(report))
}

/// Stores a new operation, whose report begins with `steps`.
async fn enqueue(
    change: &Change<'_>,
    (caller, author): (&Caller, &Author),
    group: &Group,
    order: &Order,
    steps: Vec<ComposeStep>,
) -> Result<ComposeOperation> {
    let report = ComposeOperation {
        id: OperationId::random(),
        project: group.name.clone(),
        action: order.action,
        status: OperationStatus::Running,
        author: Some(author.name()).filter(|it| !it.is_empty()).unwrap_or_else(|| caller.name()),
        steps,
        error: None,
        revision: None,
        created_at: Timestamp(chrono::Utc::now()),
        finished_at: None,
    };
    let stage = if order.action == ComposeAction::Down { Stage::Stop } else { Stage::Apps };
    let new = Unfinished {
        group: Some(group.id.clone()),
        principal: Principal::new(caller),
        report,
        progress: Progress { stage, ..Progress::default() },
    };
    operations::insert(change, &group.team, &new, order).await?;
    queue::add_operation(change, &Task::Compose { id: new.report.id.clone() }).await?;
    audit::note("operation", &new.report.id);
    audit::add_team(&group.team);
    Ok(new.report)
}

/// A repeated command follows the operation that it has started before.
async fn join(
    db: &impl GenericClient,
    running: ComposeOperation,
    order: &Order,
) -> Result<ComposeOperation> {
    if operations::order(db, &running.id).await?.is_some_and(|it| it == *order) {
        return Ok(running);
    }
    Err(ApiError::conflict(format!(
        "another operation ({0} by {1}) is changing the project: follow it with `flynn compose -p {2} wait`, or \
         end it with `flynn compose -p {2} cancel`",
        running.action, running.author, running.project
    ))
    .into())
}

fn refused(plan: &ComposePlan) -> Error {
    let lines = Vec::from_iter(plan.refusals.iter().map(ToString::to_string));
    Error::invalid(format!("cannot change the project {}:\n{}", plan.project, lines.join("\n")))
}

fn outdated() -> Error {
    ApiError::conflict("the project has changed since it was planned: run the command again").into()
}
