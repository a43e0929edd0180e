//! `flynn cluster backup --list`: the archives and the incremental backups in a location.

use kit_backup::SourceError;
use kit_storage::Storage;
use kit_units::format_size;
use serde::Serialize;

use super::Args;
use super::place::Place;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render;

#[derive(Serialize)]
struct Row {
    name: String,
    /// For an incremental backup, the size of its content before deduplication and compression.
    size: u64,
    /// Only for an incremental backup. An archive's name has its state.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_complete: Option<bool>,
}

pub(super) async fn run(args: &Args, context: &mut Context<'_>) -> Result<()> {
    let rows = match &args.to {
        Some(to) => read_location(to, args, context).await?,
        None => read_schedule(context).await?,
    };
    if args.json {
        return context.json(&rows);
    }
    let has_sets = rows.iter().any(|row| row.is_complete.is_some());
    let rows = rows.into_iter().map(|row| {
        let format = match row.is_complete {
            None => "archive",
            Some(true) => "incremental",
            Some(false) => "incremental, incomplete",
        };
        [row.name, format_size(row.size), format.to_owned()]
    });
    context.table(&render::table([("NAME", true), ("SIZE", true), ("FORMAT", has_sets)], rows))
}

/// This needs no cluster.
async fn read_location(to: &str, args: &Args, context: &mut Context<'_>) -> Result<Vec<Row>> {
    let directory = context.environment.directory.clone();
    let place = Place::new(to, &directory)?;
    let archives = place.backups().await?.into_iter();
    let mut rows = Vec::from_iter(
        archives.map(|(it, size)| (it.time, Row { name: it.file_name(), size, is_complete: None })),
    );
    let location = match &place.0 {
        Storage::Folder(path) => path.display().to_string(),
        Storage::Bucket(_) => to.to_owned(),
    };
    let identity = args.identity.as_ref().map(|file| directory.join(file));
    let variable = |name: &str| std::env::var(name).ok();
    match kit_backup::list_sets(&location, identity.as_deref(), variable).await {
        Ok(sets) => rows.extend(sets.into_iter().map(|(name, parsed, size)| {
            (parsed.time, Row { name, size, is_complete: Some(parsed.is_complete) })
        })),
        Err(error @ SourceError::Encrypted(_)) => {
            context.warn([format!("the list lacks the incremental backups, because {error}")])?;
        }
        Err(error) => return Err(Error::about("cannot list the incremental backups")(error)),
    }
    rows.sort_by_key(|(time, _)| *time);
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

async fn read_schedule(context: &Context<'_>) -> Result<Vec<Row>> {
    let controller = context.controller()?;
    let settings = controller.backup_schedule().await.map_err(super::schedule::failed)?.settings;
    if !settings.incremental {
        return Err(Error::msg("the schedule stores archives, which the cluster does not list")
            .hint(format!("pass --to {}", settings.location)));
    }
    let sets = controller.backup_sets().await?.into_iter().rev();
    let rows = sets.map(|set| Row {
        name: set.set.unwrap_or_default(),
        size: set.size,
        is_complete: Some(set.error.is_none()),
    });
    Ok(rows.collect())
}
