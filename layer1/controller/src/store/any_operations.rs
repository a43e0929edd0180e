//! Queries across the tables of all kinds of operations.

use controller_api::{
    AnyOperation, ComposeStep, ConsentRequired, MoveProgress, OperationStatus, Timestamp,
};
use kit_ids::{AppId, GroupId, OperationId};
use kit_pg::{Json, Row};
use serde::Deserialize;

use super::{Db, cancellations, one, rows, uncached};
use crate::error::Result;

const LISTED: i64 = 100;

/// A compose operation outlives its team, and a later team with the same name does not inherit it.
const ALL: &str = "(SELECT 'resource' AS kind, own.id, app_id AS owner, apps.name AS app, NULL AS project, apps.team, \
         report, progress, own.created_at, finished_at \
       FROM operations AS own JOIN apps ON apps.id = app_id WHERE deleted_at IS NULL \
     UNION ALL SELECT 'restore', id, NULL, CASE WHEN report ->> 'kind' = 'app' THEN report ->> 'target' END, \
         CASE WHEN report ->> 'kind' = 'project' THEN report ->> 'target' END, team, \
         report, progress, created_at, finished_at FROM restores \
     UNION ALL SELECT 'compose', id, group_id, NULL, report ->> 'project', teams.name, \
         report, progress, own.created_at, finished_at \
       FROM compose_operations AS own LEFT JOIN teams ON teams.name = team AND teams.created_at <= own.created_at \
     UNION ALL SELECT 'backup', id, NULL, \
         CASE WHEN report #>> '{target,subject,kind}' = 'app' THEN report #>> '{target,subject,name}' END, \
         CASE WHEN report #>> '{target,subject,kind}' = 'project' THEN report #>> '{target,subject,name}' END, team, \
         report, progress, created_at, finished_at FROM backups \
     UNION ALL SELECT 'backup-setup', id, NULL, NULL, NULL, NULL, report, progress, created_at, finished_at \
       FROM backup_setups) AS merged";
const COLUMNS: &str = "kind, owner::text AS owner, app, project, team, \
     CASE WHEN finished_at IS NULL THEN progress ->> 'stage' END AS stage";

/// An operation's kind, with the object on which its rights depend.
pub(crate) enum Kind {
    Resource(AppId),
    Restore,
    /// `None` if the project was deleted.
    Compose(Option<GroupId>),
    Backup,
    BackupSetup,
}

/// The objects whose operations are listed.
pub(crate) struct Owners {
    pub(crate) apps: Vec<String>,
    /// The teams whose restores and backups are listed.
    pub(crate) restoring_teams: Vec<String>,
    /// The teams whose compose operations are listed.
    pub(crate) teams: Vec<String>,
    pub(crate) projects: Vec<String>,
}

/// The fields that the reports of all kinds have.
#[derive(Deserialize)]
struct Report {
    id: OperationId,
    status: OperationStatus,
    author: String,
    #[serde(default, alias = "steps")]
    messages: Vec<ComposeStep>,
    progress: Option<MoveProgress>,
    error: Option<String>,
    consent: Option<ConsentRequired>,
    created_at: Timestamp,
    finished_at: Option<Timestamp>,
}

pub(crate) async fn find(db: &impl Db, id: &OperationId) -> Result<(Kind, AnyOperation)> {
    let query = format!("SELECT {COLUMNS}, report FROM {ALL} WHERE id = $1::text::uuid");
    one(db, &query, &[&id.as_str()], from_row).await
}

/// The running operations and the latest others, the newest first, without their messages. `owners` is `None` for all.
/// With `app`, they are those of that app and of `project`. Scheduled backups are listed only while they run.
pub(crate) async fn list(
    db: &impl Db,
    owners: Option<&Owners>,
    app: Option<&str>,
    project: Option<&str>,
) -> Result<Vec<(Kind, AnyOperation)>> {
    let query = format!(
        "SELECT {COLUMNS}, report - 'messages' - 'steps' AS report FROM (SELECT * FROM {ALL} \
           WHERE ($1::text[] IS NULL OR kind = 'resource' AND owner = ANY($1::text[]::uuid[]) \
             OR kind IN ('restore', 'backup') AND team = ANY($2) \
             OR kind = 'compose' AND (team = ANY($3) OR owner = ANY($4::text[]::uuid[]))) \
           AND (kind <> 'backup' OR finished_at IS NULL OR report -> 'is_manual' = 'true') \
           AND ($5::text IS NULL OR app = $5 OR project = $6) \
           ORDER BY finished_at IS NOT NULL, created_at DESC LIMIT $7) AS latest ORDER BY created_at DESC"
    );
    let values = params! {
        owners.map(|it| &it.apps), owners.map(|it| &it.restoring_teams), owners.map(|it| &it.teams),
        owners.map(|it| &it.projects), app, project, LISTED,
    };
    uncached::all(db, &query, values, from_row).await
}

fn from_row(row: &Row) -> Result<(Kind, AnyOperation)> {
    let name = rows::text(row, "kind")?;
    let kind = match name.as_str() {
        "resource" => Kind::Resource(rows::parsed(row, "owner")?),
        "restore" => Kind::Restore,
        "compose" => Kind::Compose(rows::maybe(row, "owner")?),
        "backup" => Kind::Backup,
        _ => Kind::BackupSetup,
    };
    let Json(report) = row.try_get::<_, Json<Report>>("report")?;
    let operation = AnyOperation {
        id: report.id,
        kind: name,
        action: action(&kind, &rows::json(row, "report")?),
        app: row.try_get("app")?,
        project: row.try_get("project")?,
        team: row.try_get("team")?,
        author: report.author,
        status: report.status,
        stage: row.try_get("stage")?,
        canceled_by: report.error.as_deref().and_then(cancellations::requester_in),
        can_cancel: false,
        messages: report.messages,
        progress: report.progress.filter(|_| report.finished_at.is_none()),
        error: report.error,
        consent: report.consent,
        created_at: report.created_at,
        finished_at: report.finished_at,
    };
    Ok((kind, operation))
}

fn action(kind: &Kind, report: &serde_json::Value) -> String {
    let text = |field: &str| report[field].as_str().unwrap_or_default();
    match kind {
        Kind::Resource(_) => {
            let rehearse = if report["dry_run"] == true { "rehearse " } else { "" };
            let undo = if report["undo"] == true { "undo " } else { "" };
            format!("{rehearse}{undo}{} {}", text("kind"), text("provider"))
        }
        Kind::Restore if !text("undoes").is_empty() => {
            format!("undo restore {:.8}", text("undoes"))
        }
        Kind::Restore if text("origin") == "clone" => format!("clone {}", text("source")),
        Kind::Restore if !text("origin").is_empty() => format!("import {}", text("source")),
        Kind::Restore => {
            let only = report["only"].as_array().into_iter().flatten();
            let only = Vec::from_iter(only.filter_map(|part| part.as_str())).join(", ");
            let of = if only.is_empty() { "" } else { " of " };
            format!("restore {only}{of}{} from {}", text("source"), text("from"))
        }
        Kind::Compose(_) => format!("compose {}", text("action")),
        Kind::Backup if text("target") == "repository" => "check backups".to_owned(),
        Kind::Backup => "back up".to_owned(),
        Kind::BackupSetup => "set up continuous backup".to_owned(),
    }
}
