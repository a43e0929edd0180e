//! `flynn volume recover`: replaces the volumes of lost hosts with their newest backups.

use chrono::{DateTime, Utc};
use controller_api::{LostVolume, Recovery, RecoveryRequest, Timestamp};
use kit_terminal::Table;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::{age, precise_time};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Recover the volumes of all apps on this host, or with -a those of one app
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Use no backup that started later than this: an age such as 2d, or "2026-03-01 14:30" (UTC)
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse)]
    from: Option<DateTime<Utc>>,
    /// Also use copies whose files changed while the backup read them
    #[arg(long)]
    allow_inconsistent: bool,
    /// The age key file of an encrypted archive, or - for stdin. The key is sent to the controller, which does not store it
    #[arg(long, value_name = "FILE")]
    identity: Option<String>,
    /// Only show the lost volumes and the age of their backups
    #[arg(long)]
    dry_run: bool,
    #[arg(short, long)]
    yes: bool,
    #[arg(short, long)]
    detach: bool,
}

pub(super) async fn run(args: &Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let request = request(args, context)?;
    let planned = controller.preview_recovery(&request).await?;
    show(&planned, context)?;
    if args.dry_run || planned.iter().all(|recovery| recovery.error.is_some()) {
        return conclude(planned.iter().flat_map(problems).collect());
    }
    context.stdout(
        "The apps restart on other hosts with the data of these backups, and without any later writes.\n\
         If a host returns, its copies are kept as removed volumes for a limited time.",
    )?;
    if !args.yes && !context.confirm("Continue?")? {
        return Err(Error::msg("nothing was changed"));
    }
    let started = controller.start_recovery(&request).await?;
    let mut errors = Vec::from_iter(started.iter().flat_map(problems));
    if !args.detach {
        crate::operation::announce(context)?;
    }
    for Recovery { kind, name, restore, .. } in started {
        let Some(restore) = restore else { continue };
        if args.detach {
            let id = restore.id;
            context.stderr(format!("To follow {name}, run `flynn backup restores {id}`."))?;
            continue;
        }
        let finished = crate::restore::follow(&controller, restore, false, context).await?;
        match finished.error {
            Some(error) => errors.push(format!("the {kind} {name} was not recovered: {error}")),
            None => context.stdout(format!(
                "Recovered the {kind} {name} from the backup of {}.",
                precise_time(finished.from)
            ))?,
        }
    }
    conclude(errors)
}

fn request(args: &Args, context: &mut Context<'_>) -> Result<RecoveryRequest> {
    let host =
        args.host.as_ref().map(|id| id.parse().map_err(|_| format!("invalid host ID {id:?}")));
    // The app of the current directory must not narrow the recovery of a host.
    let app = if host.is_none() || context.names_app { Some(context.target()?.app?) } else { None };
    let identity = args.identity.as_ref().map(|file| context.read_secret_file(file, "--identity"));
    Ok(RecoveryRequest {
        app,
        host: host.transpose().map_err(Error::msg)?,
        from: args.from.map(Timestamp),
        allow_inconsistent: args.allow_inconsistent,
        identity: identity.transpose()?,
    })
}

fn show(recoveries: &[Recovery], context: &mut Context<'_>) -> Result<()> {
    let mut table = Table::with_header(&["APP", "VOLUME", "HOST", "BACKUP", "AGE"]);
    for recovery in recoveries {
        for volume in &recovery.volumes {
            let from = recovery.from.filter(|_| volume.is_in_backup);
            table.row([
                volume.app_name.clone(),
                volume.label.clone(),
                volume.host.to_string(),
                from.map_or("none".to_owned(), precise_time),
                from.map_or("-".to_owned(), age),
            ]);
        }
    }
    context.table(&table)
}

/// What is not recovered, and why.
fn problems(recovery: &Recovery) -> Vec<String> {
    let Recovery { kind, name, volumes, error, .. } = recovery;
    if let Some(error) = error {
        return vec![format!("cannot recover the {kind} {name}: {error}")];
    }
    let describe = |LostVolume { id, app_name, label, host, .. }: &LostVolume| {
        format!(
            "the backup lacks the volume {label} of {app_name}, so its jobs keep waiting for {host}: to start them \
             with an empty one, run `flynn -a {app_name} volume decommission {id}`"
        )
    };
    volumes.iter().filter(|volume| !volume.is_in_backup).map(describe).collect()
}

fn conclude(errors: Vec<String>) -> Result<()> {
    errors.into_iter().reduce(|all, next| all + "\n" + &next).map(Error::msg).map_or(Ok(()), Err)
}
