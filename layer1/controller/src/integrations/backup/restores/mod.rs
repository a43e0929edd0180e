//! Starts restores of one app or project from a scheduled backup, and reports on them. The worker carries them out.

pub(crate) mod catalog;
pub(crate) mod creation;
mod newer;
pub(crate) mod recovery;
pub(crate) mod undo;

use std::io::ErrorKind;

use axum::extract::Path;
use controller_api::{
    OperationMessage, OperationStatus, Restore, RestoreKind, RestoreOrigin, RestorePreview,
    RestoreRequest, Timestamp,
};
use kit_backup::RemoteBackup;
use kit_backup::age::Identity;
use kit_diagnostics::with_causes;
use kit_http::{ApiError, Json};
use kit_ids::OperationId;
use kit_pg::GenericClient;

use self::catalog::{Catalog, Content, Entry, is_admin_of};
use crate::apps::releases::Author;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::ownerships::Ownership;
use crate::store::queue::{self, Task};
use crate::store::restores::{Progress, Unfinished};

/// How many restores a team may run at a time.
const MAX_RUNNING: i64 = 3;
const MAX_PARTS: usize = 64;
const MAX_TEXT: usize = 1024;
const MAX_IDENTITIES: usize = 20;
const COPY_SUFFIX: &str = "-restored";

/// `POST /restores`
pub(crate) async fn start(
    controller: Controller,
    caller: Caller,
    author: Author,
    JsonBody(mut request): JsonBody<RestoreRequest>,
) -> Result<Json<Restore>> {
    for part in request.only.iter_mut().filter(|it| it.contains(":/") && !it.ends_with(":/")) {
        part.truncate(part.trim_end_matches('/').len());
    }
    let identities = parse_identities(request.identity.take().as_deref())?;
    check_fields(&request)?;
    let periods = find_periods(&controller, &caller, &request).await?;
    audit::note("kind", request.kind);
    audit::note("source", &request.source);
    let catalog = Catalog::read(&controller, &caller, &periods).await?.ok_or_else(no_schedule)?;
    let (entry, period) = select(&catalog, &periods, &request)?;
    let mut progress = locate(&caller, &catalog, entry, period, &identities).await?;
    progress.needs_repository = request.kind == RestoreKind::App
        && period.is_deleted
        && !request.replace
        && request.only.is_empty();
    let source_team = period.team.as_deref();
    let (target, ..) =
        find_target(&controller.client().await?, &caller, &request, source_team).await?;
    let newer = newer::describe(&controller, &caller, period, entry.time, &target).await?;

    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::operations::lock_starts(&change).await?;
    let (target, replaced, team) = find_target(change.tx(), &caller, &request, source_team).await?;
    progress.target = replaced;
    let mut report =
        new_report(&request, (target, team), entry.time, author_name(&author, &caller));
    let warning = |text| OperationMessage { text, is_warning: true, app: None };
    report.messages.extend(newer.into_iter().map(warning));
    let new = Unfinished { request, principal: Principal::new(&caller), report, progress };
    enqueue(change, new).await.map(Json)
}

/// A preview without its variables, and the snapshot, source and target that the restore would have.
pub(crate) async fn preview(
    controller: &Controller,
    caller: &Caller,
    request: RestoreRequest,
) -> Result<(RestorePreview, Progress)> {
    check_fields(&request)?;
    let periods = find_periods(controller, caller, &request).await?;
    let catalog = Catalog::read(controller, caller, &periods).await?.ok_or_else(no_schedule)?;
    let (entry, period) = select(&catalog, &periods, &request)?;
    let (name, target, _) =
        find_target(&controller.client().await?, caller, &request, period.team.as_deref()).await?;
    let newer_data = newer::describe(controller, caller, period, entry.time, &name).await?;
    let preview = RestorePreview { from: Timestamp(entry.time), reset_variables: None, newer_data };
    Ok((preview, Progress { target, ..new_progress(entry, period) }))
}

async fn find_periods(
    controller: &Controller,
    caller: &Caller,
    RestoreRequest { kind, source, .. }: &RestoreRequest,
) -> Result<Vec<Ownership>> {
    let periods = catalog::periods(&controller.client().await?, caller, *kind, source).await?;
    if periods.is_empty() {
        let text = format!(
            "cannot restore the {kind} {source:?}: it was not found, or you lack the role admin on the team that it belongs or \
             belonged to"
        );
        return Err(ApiError::object_not_found(text).into());
    }
    Ok(periods)
}

fn no_schedule() -> Error {
    Error::invalid(
        "the cluster has no scheduled backups: a cluster admin can set them up with `flynn cluster backup schedule`",
    )
}

/// The newest backup that is not later than the request's time.
fn select<'a>(
    catalog: &'a Catalog,
    periods: &'a [Ownership],
    RestoreRequest { kind, source, from, .. }: &RestoreRequest,
) -> Result<(&'a Entry, &'a Ownership)> {
    let found = catalog.until(periods, *from).next();
    found.ok_or_else(|| {
        let text = match catalog.during(periods).last() {
            Some((oldest, _)) => format!(
                "no backup of {kind} {source} is that old: the oldest is from {}",
                Timestamp(oldest.time)
            ),
            None => format!(
                "no backup of {kind} {source} was made while it belonged to one of your teams"
            ),
        };
        Error::invalid(text)
    })
}

fn new_progress(entry: &Entry, period: &Ownership) -> Progress {
    let mut progress = Progress {
        source: period.id.clone(),
        source_team: period.team.clone(),
        ..Progress::default()
    };
    match &entry.content {
        Content::Archive(name, size) => {
            progress.backup = Some(RemoteBackup::new(name.clone(), *size))
        }
        Content::Snapshot { id, .. } => progress.snapshot = Some(id.clone()),
    }
    progress
}

/// The progress of a new restore, with what the worker needs to open the backup.
async fn locate(
    caller: &Caller,
    catalog: &Catalog,
    entry: &Entry,
    period: &Ownership,
    identities: &[Identity],
) -> Result<Progress> {
    let mut progress = new_progress(entry, period);
    if let Some(backup) = progress.backup.as_mut().filter(|_| entry.is_encrypted) {
        unlock(caller, catalog, backup, identities.to_vec()).await?;
    }
    Ok(progress)
}

pub(crate) fn new_report(
    request: &RestoreRequest,
    (target, team): (String, String),
    from: chrono::DateTime<chrono::Utc>,
    author: String,
) -> Restore {
    Restore {
        reason: None,
        consent: None,
        failed_job: None,
        undoes: None,
        undoable_until: None,
        undone_by: None,
        id: OperationId::random(),
        kind: request.kind,
        origin: RestoreOrigin::Backup,
        source: request.source.clone(),
        target,
        team,
        from: Timestamp(from),
        only: request.only.clone(),
        replace: request.replace,
        status: OperationStatus::Running,
        author,
        messages: Vec::new(),
        error: None,
        created_at: Timestamp(chrono::Utc::now()),
        finished_at: None,
    }
}

fn author_name(author: &Author, caller: &Caller) -> String {
    Some(author.name()).filter(|it| !it.is_empty()).unwrap_or_else(|| caller.name())
}

/// Commits a new restore, unless the same one is running. The change has the lock of `lock_starts`.
async fn enqueue(change: Change<'_>, new: Unfinished) -> Result<Restore> {
    let Unfinished { request, report, progress, .. } = &new;
    if let Some((running, same)) = store::restores::running(change.tx(), report).await? {
        let lost = |progress: &Progress| {
            Vec::from_iter(progress.lost.iter().map(|it| it.current.volume.id.clone()))
        };
        let stored = store::restores::unfinished(change.tx(), &running.id).await?;
        let stored = stored.map(|it| it.progress).unwrap_or_default();
        let is_same_source = match report.origin {
            RestoreOrigin::Backup => running.from == report.from && lost(&stored) == lost(progress),
            RestoreOrigin::Clone | RestoreOrigin::Description => {
                stored.with_data == progress.with_data
                    && stored.with_workers == progress.with_workers
            }
            RestoreOrigin::Export => false,
        };
        if same == *request
            && running.team == report.team
            && running.undoes == report.undoes
            && running.origin == report.origin
            && is_same_source
        {
            return Ok(running);
        }
        let what = if running.origin.is_backup() { "restore" } else { "clone or import" };
        let text = format!("another {what} into {} is running: wait for it", report.target);
        return Err(ApiError::conflict(text).into());
    }
    let is_recovery = !progress.lost.is_empty();
    if !is_recovery
        && store::restores::running_in_team(change.tx(), &report.team).await? >= MAX_RUNNING
    {
        let text = format!(
            "a team can run at most {MAX_RUNNING} restores at a time, including clones and imports: try again when one has finished"
        );
        return Err(ApiError::rate_limited(text).with_retry(false).into());
    }
    store::restores::insert(&change, &new).await?;
    let Restore { id, team, target, from, only, replace, .. } = report;
    queue::add_copy(&change, &Task::Restore { id: id.clone() }, team).await?;
    audit::note("restore", id);
    audit::note("from", from);
    audit::note("target", target);
    audit::note("team", team);
    progress.source_team.iter().chain([team]).for_each(|team| audit::add_team(team));
    audit::note("only", only);
    audit::note("replace", replace);
    change.commit().await?;
    Ok(new.report)
}

/// `GET /restores`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Restore>>> {
    let db = controller.client().await?;
    let mut teams = store::apps::teams(&db).await?;
    teams.retain(|team| is_admin_of(&caller, Some(team)));
    let teams = (!caller.is_cluster_admin()).then_some(teams.as_slice());
    store::restores::list(&db, teams).await.map(Json)
}

/// `GET /restores/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Restore>> {
    find(&controller.client().await?, &caller, &id).await.map(Json)
}

async fn find(db: &impl GenericClient, caller: &Caller, id: &str) -> Result<Restore> {
    let missing = || Error::from(ApiError::object_not_found(format!("restore {id:?} not found")));
    let parsed = id.parse().map_err(|_| missing())?;
    let found = optional(store::restores::find(db, &parsed).await)?;
    let found = found.filter(|(_, team)| is_admin_of(caller, team.as_deref()));
    found.map(|(restore, _)| restore).ok_or_else(missing)
}

fn parse_identities(text: Option<&str>) -> Result<Vec<Identity>> {
    let parsed = text.map(Identity::parse_file).transpose();
    let parsed = parsed.map_err(|error| Error::field("identity", format!("is an {error}")))?;
    Some(parsed.unwrap_or_default())
        .filter(|keys| keys.len() <= MAX_IDENTITIES)
        .ok_or_else(|| Error::field("identity", format!("can have at most {MAX_IDENTITIES} keys")))
}

fn check_fields(request: &RestoreRequest) -> Result<()> {
    let RestoreRequest { only, replace, name, team, with, .. } = request;
    let is_line =
        |it: &String| (1..=MAX_TEXT).contains(&it.len()) && !it.contains(char::is_control);
    if only.len() > MAX_PARTS || !only.iter().all(is_line) {
        let what = format!("must be at most {MAX_PARTS} lines of 1 to {MAX_TEXT} bytes");
        return Err(Error::field("only", what));
    }
    if !only.is_empty() && !with.is_empty() {
        return Err(Error::field("with", "cannot be combined with only, which restores just data"));
    }
    if *replace && (name.is_some() || team.is_some()) {
        return Err(Error::field("replace", "cannot be combined with the name or team of a copy"));
    }
    name.as_deref().map_or(Ok(()), check::name_for_app)
}

/// Keeps only the key of this one file, so the identities never leave the request.
async fn unlock(
    caller: &Caller,
    catalog: &Catalog,
    backup: &mut RemoteBackup,
    mut identities: Vec<Identity>,
) -> Result<()> {
    let is_given = !identities.is_empty();
    identities.extend(catalog.drill_key.as_ref().and_then(|key| key.parse::<Identity>().ok()));
    let unlocked = backup.unlock(catalog.bucket.as_ref().ok_or(Error::NotFound)?, &identities);
    let error = match tokio::time::timeout(catalog::TIMEOUT, unlocked).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => error,
        Ok(Err(error)) => return Err(catalog::unavailable(caller, &with_causes(&error))),
        Err(_) => return Err(catalog::unavailable(caller, "the request timed out")),
    };
    let what = match is_given {
        true => {
            format!("does not open the backup ({error}): pass --identity a key of the schedule")
        }
        false => {
            "is required for this encrypted backup: pass --identity FILE, or ask a cluster admin"
                .to_owned()
        }
    };
    Err(Error::field("identity", what))
}

/// The target's name, its ID if it exists, and its team.
async fn find_target(
    db: &impl GenericClient,
    caller: &Caller,
    request: &RestoreRequest,
    source_team: Option<&str>,
) -> Result<(String, Option<String>, String)> {
    let RestoreRequest { kind, source, .. } = request;
    if request.replace {
        let current = catalog::periods(db, caller, *kind, source).await?.into_iter();
        let current = current.filter(|it| it.name == *source && it.until.is_none());
        let target = current.filter_map(|it| Some((it.name, Some(it.id), it.team?))).next();
        return target.ok_or_else(|| {
            Error::invalid(format!(
                "none of your teams has the {kind} {source} any more: omit --replace to restore it as a new {kind}"
            ))
        });
    }
    let team = request.team.as_deref().or(source_team);
    let team = team
        .ok_or_else(|| Error::field("team", "is required, because the former team was deleted"))?;
    if !is_admin_of(caller, Some(team))
        || !store::apps::teams(db).await?.iter().any(|it| it == team)
    {
        return Err(Error::field(
            "team",
            format!("{team:?} is not a team of which you are an admin"),
        ));
    }
    let mut name = request.name.clone().unwrap_or_else(|| source.clone());
    if request.name.is_none() && is_taken(db, *kind, &name).await? {
        let stem = String::from_iter(source.chars().take(check::MAX_APP_NAME - COPY_SUFFIX.len()));
        name = format!("{}{COPY_SUFFIX}", stem.trim_end_matches('-'));
    }
    if is_taken(db, *kind, &name).await? {
        let text = format!("the name {name} is in use: choose another one with --name");
        return Err(ApiError::object_exists(text).into());
    }
    Ok((name, None, team.to_owned()))
}

async fn is_taken(db: &impl GenericClient, kind: RestoreKind, name: &str) -> Result<bool> {
    match kind {
        RestoreKind::App => store::apps::is_name_taken(db, name).await,
        RestoreKind::Project => match optional(store::groups::find(db, name).await)? {
            Some(group) => Ok(store::compose::settings(db, &group.id).await?.is_some()),
            None => Ok(false),
        },
    }
}
