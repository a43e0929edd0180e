//! Starts restores of one app or project from a scheduled backup, and reports on them. The worker carries them out.

pub(crate) mod catalog;
pub(crate) mod undo;

use std::io::ErrorKind;

use axum::extract::Path;
use controller_api::{OperationStatus, Restore, RestoreKind, RestoreRequest, Timestamp};
use kit_backup::RemoteBackup;
use kit_backup::age::Identity;
use kit_diagnostics::with_causes;
use kit_http::{ApiError, Json};
use kit_ids::OperationId;
use kit_pg::GenericClient;

use self::catalog::{Catalog, is_admin_of};
use crate::apps::releases::Author;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::queue::{self, Task};
use crate::store::restores::{Progress, Unfinished};

/// How many restores a team may run at a time. Each reads a whole backup.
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
    let (kind, source) = (request.kind, request.source.clone());
    let periods = catalog::periods(&controller.client().await?, &caller, kind, &source).await?;
    if periods.is_empty() {
        let text = format!(
            "{kind} {source:?} not found: a restore requires the role admin on the team that it belongs or belonged to"
        );
        return Err(ApiError::object_not_found(text).into());
    }
    audit::note("kind", kind);
    audit::note("source", &source);
    let catalog = Catalog::read(&controller, &caller).await?.ok_or_else(|| {
        Error::invalid("the cluster has no scheduled backups: a cluster admin can set them up with `flynn cluster backup schedule`")
    })?;
    let found =
        catalog.during(&periods).find(|(name, ..)| request.from.is_none_or(|it| name.time <= it.0));
    let (name, size, period) = found.ok_or_else(|| {
        let text = match catalog.during(&periods).last() {
            Some((oldest, ..)) => format!(
                "no backup of {kind} {source} is that old: the oldest is from {}",
                Timestamp(oldest.time)
            ),
            None => format!(
                "no backup of {kind} {source} was made while it belonged to one of your teams"
            ),
        };
        Error::invalid(text)
    })?;
    let mut backup = RemoteBackup::new(name.file_name(), size);
    if name.is_encrypted {
        unlock(&caller, &catalog, &mut backup, identities).await?;
    }

    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::operations::lock_starts(&change).await?;
    let (target, replaced, team) =
        find_target(change.tx(), &caller, &request, period.team.as_deref()).await?;
    let report = Restore {
        failed_job: None,
        undoes: None,
        undoable_until: None,
        undone_by: None,
        id: OperationId::random(),
        kind,
        source,
        target,
        team,
        from: Timestamp(name.time),
        only: request.only.clone(),
        replace: request.replace,
        status: OperationStatus::Running,
        author: author_name(&author, &caller),
        messages: Vec::new(),
        error: None,
        created_at: Timestamp(chrono::Utc::now()),
        finished_at: None,
    };
    let progress = Progress {
        backup: Some(backup),
        source: period.id.clone(),
        source_team: period.team.clone(),
        target: replaced,
        ..Progress::default()
    };
    let new = Unfinished { request, principal: Principal::new(&caller), report, progress };
    enqueue(change, new).await
}

fn author_name(author: &Author, caller: &Caller) -> String {
    Some(author.name()).filter(|it| !it.is_empty()).unwrap_or_else(|| caller.name())
}

/// Commits a new restore, unless the same one is running. The change has the lock of `lock_starts`.
async fn enqueue(change: Change<'_>, new: Unfinished) -> Result<Json<Restore>> {
    let Unfinished { request, report, progress, .. } = &new;
    if let Some((running, same)) = store::restores::running(change.tx(), report).await? {
        if same == *request && running.team == report.team && running.undoes == report.undoes {
            return Ok(Json(running));
        }
        let text = format!("another restore into {} is running: wait for it", report.target);
        return Err(ApiError::conflict(text).into());
    }
    if store::restores::running_in_team(change.tx(), &report.team).await? >= MAX_RUNNING {
        let text = format!(
            "a team can run at most {MAX_RUNNING} restores at a time: try again when one has finished"
        );
        return Err(ApiError::rate_limited(text).with_retry(false).into());
    }
    store::restores::insert(&change, &new).await?;
    let Restore { id, team, target, from, only, replace, .. } = report;
    let task = match report.undoes {
        Some(_) => Task::RestoreUndo { id: id.clone() },
        None => Task::Restore { id: id.clone() },
    };
    queue::add_copy(&change, &task, team).await?;
    audit::note("restore", id);
    audit::note("from", from);
    audit::note("target", target);
    audit::note("team", team);
    progress.source_team.iter().chain([team]).for_each(|team| audit::add_team(team));
    audit::note("only", only);
    audit::note("replace", replace);
    change.commit().await?;
    Ok(Json(new.report))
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
    let unlocked = backup.unlock(&catalog.bucket, &identities);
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
