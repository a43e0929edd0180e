//! `flynn backup`: backs up one app or compose project, and restores it.

mod create;

use chrono::{DateTime, Utc};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use controller_api::{
    BackupPart, DeletedSource, OperationStatus, Restore, RestoreKind, RestoreRequest,
    RestoreSetting, StoredBackup, Timestamp,
};
use kit_ids::OperationId;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::{self, age, precise_time, size};
use crate::restore::source;

/// List and create the backups of an app or compose project, and restore from them
///
/// The backups are stored where `flynn cluster backup schedule` stores the cluster's, and the list includes those. A
/// deleted app or project can be restored too. The commands require the role admin on the team that it belonged to.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Select a compose project instead of an app
    #[arg(short, long, global = true, value_name = "project")]
    project: Option<String>,
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Back up now, and wait for the result. The exit status is 1 unless the backup is complete
    Now(create::NowArgs),
    /// Show or set how often the app or project is backed up in addition to the cluster's backups
    ///
    /// Settings that you omit stay as they are. Without any, the exit status is 1 if the last backup failed or is
    /// incomplete.
    Schedule(create::ScheduleArgs),
    /// Restore into a new app or project, or with --replace into the existing one
    Restore(RestoreArgs),
    /// List the deleted apps and projects that you can restore
    Deleted,
    /// List the latest restores of your teams, follow one, or undo one
    Restores {
        /// The restore to follow; the command fails unless it succeeds
        #[arg(value_name = "id")]
        id: Option<OperationId>,
        #[command(subcommand)]
        action: Option<RestoresAction>,
    },
}

#[derive(Debug, clap::Subcommand)]
enum RestoresAction {
    /// Switch back to the databases and volumes that a restore has replaced, and unless it had --only, to the previous
    /// release
    Undo(UndoArgs),
}

#[derive(Debug, clap::Args)]
struct UndoArgs {
    /// The restore, as `flynn backup restores` lists it
    #[arg(value_name = "id")]
    id: OperationId,
    #[arg(short, long)]
    yes: bool,
    /// Print the undo's ID, and do not wait
    #[arg(short, long)]
    detach: bool,
}

#[derive(Debug, clap::Args)]
struct RestoreArgs {
    /// Use the newest backup that started no later than this: an age such as 2d, or "2026-03-01 14:30" (UTC) (default: the
    /// newest backup)
    #[arg(long, value_name = "time", value_parser = crate::time::parse)]
    from: Option<DateTime<Utc>>,
    /// Restore into the existing app or project, and restart it. The replaced databases and volumes stay restorable
    #[arg(long)]
    replace: bool,
    /// Restore only this data: a provider such as postgres, a volume as TYPE:PATH or by its name, or an ID. A copy with
    /// only some data is not started
    #[arg(long, value_name = "data", value_delimiter = ',')]
    only: Vec<String>,
    /// Name of the copy (default: the original's name if it is free, or else NAME-restored)
    #[arg(long, value_name = "name", conflicts_with = "replace")]
    name: Option<String>,
    /// Team of the copy (default: the original's team at the time of the backup)
    #[arg(long, value_name = "team", conflicts_with = "replace")]
    team: Option<String>,
    /// Also apply these settings. By default, schedules are paused, and drains and custom domains are left out
    #[arg(long, value_name = "settings", value_delimiter = ',', value_parser = setting_parser())]
    with: Vec<RestoreSetting>,
    /// Also restore volumes whose files changed while the backup read them
    #[arg(long)]
    allow_inconsistent: bool,
    /// The age key file of an encrypted backup, or - for stdin. The key is sent to the controller, which does not store it
    #[arg(long, value_name = "file")]
    identity: Option<String>,
    /// Skip the confirmation of --replace, and of a deleted app's backup if newer data is still kept
    #[arg(short, long)]
    yes: bool,
    /// Print the restore's ID, and do not wait
    #[arg(short, long)]
    detach: bool,
}

fn setting_parser() -> impl TypedValueParser<Value = RestoreSetting> {
    let names = RestoreSetting::ALL.iter().map(|setting| setting.as_str());
    PossibleValuesParser::new(names).try_map(|name| name.parse::<RestoreSetting>())
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Args { project, json, action } = args;
    let controller = context.controller()?;
    match action {
        None => {
            let (kind, name) = source(project.as_deref(), context)?;
            let backups = controller.stored_backups(kind, &name).await?;
            if backups.is_empty() && !json {
                return context.stderr(no_backups(kind, &name).description());
            }
            list_backups(&backups, json, context)
        }
        Some(Action::Now(args)) => {
            let subject = source(project.as_deref(), context)?;
            create::now(&controller, subject, &args, json, context).await
        }
        Some(Action::Schedule(args)) => {
            let subject = source(project.as_deref(), context)?;
            create::schedule(&controller, subject, &args, json, context).await
        }
        Some(Action::Deleted) if project.is_some() || context.names_app => {
            Err(Error::msg("flynn backup deleted takes neither -a nor -p"))
        }
        Some(Action::Deleted) => {
            list_deleted(controller.deleted_in_backups().await?, json, context)
        }
        Some(Action::Restore(args)) => {
            let (kind, name) = source(project.as_deref(), context)?;
            restore(&controller, RestoreRequest::new(kind, &name), args, json, context).await
        }
        Some(Action::Restores { id: Some(_), action: Some(_) }) => {
            Err(Error::msg("the ID must follow the verb")
                .hint("run `flynn backup restores undo <id>`"))
        }
        Some(Action::Restores { action: Some(RestoresAction::Undo(args)), .. }) => {
            let restore = controller.find_restore(&args.id).await?;
            if project.is_some() || context.names_app {
                let (kind, name) = source(project.as_deref(), context)?;
                if (kind, &name) != (restore.kind, &restore.target) {
                    let Restore { id, kind, target, .. } = restore;
                    let text = format!("restore {id} is one of the {kind} {target}, not of {name}");
                    return Err(Error::msg(text).hint("omit -a and -p"));
                }
            }
            undo(&controller, &restore, &args, json, context).await
        }
        Some(Action::Restores { id: Some(id), .. }) => {
            let restore = controller.find_restore(&id).await?;
            follow(&controller, restore, json, context).await
        }
        Some(Action::Restores { id: None, .. }) => {
            let mut restores = controller.restores().await?;
            if project.is_some() || context.names_app {
                let (kind, name) = source(project.as_deref(), context)?;
                restores.retain(|it| it.kind == kind && (it.source == name || it.target == name));
            }
            list_restores(restores, json, context)
        }
    }
}

fn list_backups(backups: &[StoredBackup], json: bool, context: &mut Context<'_>) -> Result<()> {
    if json {
        return context.json(&backups);
    }
    // Archives have no list of parts.
    let has_parts = backups.iter().any(|backup| backup.parts.is_some());
    let columns = ["TIME", "NAME", "TEAM", "STATE", "ENCRYPTED", "PARTS"]
        .map(|title| (title, has_parts || title != "PARTS"));
    let rows = backups.iter().map(|backup| {
        let encrypted = match (backup.is_encrypted, backup.needs_identity) {
            (false, _) => "no",
            (true, false) => "yes",
            (true, true) => "yes, needs --identity",
        };
        [
            precise_time(backup.time),
            format!("{}{}", backup.name, if backup.is_deleted { " (deleted)" } else { "" }),
            backup.team.clone().unwrap_or_else(|| "-".to_owned()),
            if backup.is_complete { "complete" } else { "incomplete" }.to_owned(),
            encrypted.to_owned(),
            match backup.parts.as_deref() {
                None => "unknown (archive)".to_owned(),
                Some([]) => "-".to_owned(),
                Some(parts) => Vec::from_iter(parts.iter().map(describe_part)).join(", "),
            },
        ]
    });
    context.table(&render::table(columns, rows))
}

fn describe_part(part: &BackupPart) -> String {
    match (&part.error, part.is_inconsistent) {
        (Some(_), _) => format!("{} (missing)", part.label),
        (None, true) => format!("{} (inconsistent)", part.label),
        (None, false) => format!("{} ({})", part.label, size(part.bytes)),
    }
}

fn list_deleted(deleted: Vec<DeletedSource>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let header = ["NAME", "KIND", "TEAM", "DELETED"];
    context.list(json, deleted, header, |DeletedSource { kind, name, team, deleted_at }| {
        [name, kind.to_string(), team.unwrap_or_else(|| "-".to_owned()), precise_time(deleted_at)]
    })
}

fn list_restores(restores: Vec<Restore>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let header =
        ["ID", "SOURCE", "TARGET", "DATA", "BACKUP", "STATUS", "STARTED", "AUTHOR", "ERROR"];
    context.list(json, restores, header, |restore| {
        let mode = match (&restore.undoes, restore.replace) {
            (Some(_), _) => "undo",
            (None, true) => "replace",
            (None, false) => "copy",
        };
        [
            restore.id.to_string(),
            restore.source,
            format!("{} ({mode})", restore.target),
            if restore.only.is_empty() { "all".to_owned() } else { restore.only.join(",") },
            precise_time(restore.from),
            restore.status.to_string(),
            age(restore.created_at),
            restore.author,
            restore.error.unwrap_or_default().lines().next().unwrap_or_default().to_owned(),
        ]
    })
}

async fn restore(
    controller: &Controller,
    source: RestoreRequest,
    args: RestoreArgs,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    args.name.as_deref().map_or(Ok(()), crate::app::check_name)?;
    let identity = args.identity.map(|file| context.read_secret_file(&file, "--identity"));
    let mut request = RestoreRequest {
        from: args.from.map(Timestamp),
        only: args.only.iter().map(|item| item.trim().to_owned()).collect(),
        replace: args.replace,
        name: args.name,
        team: args.team,
        with: args.with,
        allow_inconsistent: args.allow_inconsistent,
        identity: identity.transpose()?,
        ..source
    };
    if args.replace && !args.yes {
        if json {
            return Err(Error::msg("--replace needs a confirmation, which --json cannot show")
                .hint("pass -y/--yes"));
        }
        request.from = Some(confirm(controller, &request, context).await?);
    } else if !args.yes && !json && context.environment.reads_from_terminal {
        offer_newer_data(controller, &request, context).await?;
    }
    let started = controller.start_restore(&request).await?;
    wait(controller, started, args.detach, json, context).await
}

async fn undo(
    controller: &Controller,
    restore: &Restore,
    args: &UndoArgs,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let Restore { id, kind, target, only, created_at, .. } = restore;
    if !args.yes {
        if json {
            return Err(Error::msg("an undo needs a confirmation, which --json cannot show")
                .hint("pass -y/--yes"));
        }
        context.stdout(format!(
            "This returns {} of the {kind} {target} to the state before the restore of {}, and restarts its jobs.\n\
             Later writes remain only in the restored databases and volumes, which stay restorable for a limited time.",
            describe_data(only),
            precise_time(*created_at)
        ))?;
        if !context.confirm("Continue?")? {
            return Err(Error::msg("nothing was changed"));
        }
    }
    let started = controller.undo_restore(id).await?;
    wait(controller, started, args.detach, json, context).await
}

fn describe_data(only: &[String]) -> String {
    match only.is_empty() {
        true => "the release, variables, scale, databases and volumes".to_owned(),
        false => only.join(", "),
    }
}

async fn wait(
    controller: &Controller,
    started: Restore,
    detach: bool,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    if detach {
        let id = &started.id;
        context.stderr(format!("To follow it, run `flynn backup restores {id}`."))?;
        return if json { context.json(&started) } else { context.stdout(id) };
    }
    crate::operation::announce(context)?;
    follow(controller, started, json, context).await
}

/// Returns the time of the backup that the user has agreed to, so that one that is stored meanwhile is not used.
async fn confirm(
    controller: &Controller,
    request: &RestoreRequest,
    context: &mut Context<'_>,
) -> Result<Timestamp> {
    let RestoreRequest { kind, source, from, only, .. } = request;
    let backups = controller.stored_backups(*kind, source).await?;
    let found = backups.iter().find(|backup| from.is_none_or(|from| backup.time <= from));
    let backup = found.ok_or_else(|| match backups.last() {
        Some(oldest) => Error::msg(format!(
            "the oldest backup of {source} is from {}",
            precise_time(oldest.time)
        ))
        .hint("pass that time or a later one to --from"),
        None => no_backups(*kind, source),
    })?;
    let data = describe_data(only);
    context.stdout(format!(
        "This replaces {data} of the {kind} {source} with the backup that started at {}, and restarts its jobs.\n\
         The backup can contain changes from after its start. To check its data first, omit --replace.\n\
         Later writes remain only in the replaced databases and volumes, which stay restorable for a limited time.",
        precise_time(backup.time)
    ))?;
    if only.is_empty() {
        list_reset_variables(controller, request, backup, context).await?;
    }
    match context.confirm("Continue?")? {
        true => Ok(backup.time),
        false => Err(Error::msg("nothing was changed")),
    }
}

async fn list_reset_variables(
    controller: &Controller,
    request: &RestoreRequest,
    backup: &StoredBackup,
    context: &mut Context<'_>,
) -> Result<()> {
    let request = RestoreRequest { from: Some(backup.time), ..request.clone() };
    let reset = match backup.parts {
        Some(_) => controller.preview_restore(&request).await?.reset_variables,
        None => None,
    };
    let Some(mut reset) = reset else {
        return context.stdout("It resets every variable that has changed since the backup.");
    };
    reset.retain(|variables| !variables.names.is_empty());
    if reset.is_empty() {
        return context.stdout("No variable has changed since the backup.");
    }
    reset.iter().try_for_each(|it| {
        context.stdout(format!("It resets these variables of {}: {}", it.app, it.names.join(", ")))
    })
}

/// Scripts are not asked: the restore's own messages name the data too.
async fn offer_newer_data(
    controller: &Controller,
    request: &RestoreRequest,
    context: &mut Context<'_>,
) -> Result<()> {
    let preview = controller.preview_restore(request).await?;
    if preview.newer_data.is_empty() {
        return Ok(());
    }
    preview.newer_data.iter().try_for_each(|line| context.stdout(line))?;
    match context.confirm(&format!("Restore the backup of {}?", precise_time(preview.from)))? {
        true => Ok(()),
        false => Err(Error::msg("nothing was changed")),
    }
}

/// Prints the restore's messages until it has finished, and fails unless it is complete.
async fn follow(
    controller: &Controller,
    restore: Restore,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let restore = crate::restore::follow(controller, restore, json, context).await?;
    if restore.status != OperationStatus::Complete {
        return Err(Error::msg(restore.error.as_deref().unwrap_or("the restore failed")));
    }
    if json {
        return Ok(());
    }
    let Restore { kind, source, target, from, only, undoes, .. } = restore;
    if let Some(id) = undoes {
        return context.stdout(format!("Undid the restore {id} of the {kind} {target}."));
    }
    let data = if only.is_empty() { String::new() } else { format!("{} of ", only.join(", ")) };
    let copy = if source == target { String::new() } else { format!(" as {target}") };
    context.stdout(format!(
        "Restored {data}the {kind} {source}{copy} from the backup of {}.",
        precise_time(from)
    ))
}

/// The controller does not say why, so that other teams learn nothing about the name.
fn no_backups(kind: RestoreKind, name: &str) -> Error {
    let error = Error::msg(format!("no backup of the {kind} {name} is available to you"))
        .hint("a scheduled backup or one of `flynn backup now` must contain it, and you need the role admin on the team that owned it then");
    match kind {
        RestoreKind::App => error.hint("select a compose project with -p <project>"),
        RestoreKind::Project => error,
    }
}
