//! Moves volumes to other hosts, and follows, lists and cancels such moves.

use std::time::Duration;

use controller_api::{MoveStep, NewVolumeMove, Volume, VolumeMove, short_id};
use kit_ids::VolumeId;
use kit_terminal::Table;

use super::existing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::time;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often in a row the controller may be unavailable while a move is followed.
const MAX_FAILURES: u32 = 240;
/// After how many polls a step's progress is shown again.
const PROGRESS_POLLS: u32 = 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Target host (default: the suitable host with the most free disk space)
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// Cancel the volume's move; its jobs return to the source host
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
    /// Do not wait until the move has finished
    #[arg(short = 'd', long = "detach", alias = "no-wait")]
    no_wait: bool,
    /// The volume as TYPE:PATH, such as web:/data, the name of a shared volume, or a volume ID
    volume: String,
}

pub(super) async fn run(args: &Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let name = args.volume.as_str();
    let to = args.to.as_ref().map(|id| id.parse().map_err(|_| format!("invalid host ID {id:?}")));
    let to = to.transpose().map_err(Error::msg)?;
    let volumes = existing(&controller, &app).await?;
    let moves = controller.volume_moves(&app).await?;
    let started = if args.cancel {
        let unfinished = moves.iter().filter(|it| {
            it.finished_at.is_none()
                && it.volumes.iter().any(|it| it.label == name || is_id(&it.source, name))
        });
        let unfinished: Vec<&VolumeMove> = unfinished.collect();
        let [found] = unfinished[..] else {
            let count = if unfinished.is_empty() { "no move" } else { "several moves" };
            return Err(Error::msg(format!("{app} has {count} of {name} in progress")).hint(
                format!("`flynn -a {app} volume moves` lists the moves and their volume IDs"),
            ));
        };
        controller.cancel_volume_move(&app, found.id.as_str()).await
    } else {
        let volume = choose(&volumes, &app, name)?;
        controller.move_volume(&app, &NewVolumeMove { volume, to }).await
    };
    let started = started?;
    if args.no_wait {
        return context.stderr(format!("To see the progress: flynn -a {app} volume moves"));
    }
    let result = follow(&controller, &app, started, context).await?;
    if args.cancel {
        if let Some(note) = &result.note {
            context.stderr(format!("warning: {note}"))?;
        }
        let (labels, from) = (result.labels(), &result.from);
        return context
            .stdout(format!("Cancelled the move of {labels}. The files stay on {from}."));
    }
    if result.step != MoveStep::Done {
        return Err(Error::msg(result.describe()));
    }
    context.stdout(format!("{}.", result.describe()))?;
    let from = &result.from;
    context.stderr(format!("The source is retained on {from}: flynn -a {app} volume removed"))
}

fn is_id(id: &VolumeId, text: &str) -> bool {
    [id.as_str(), short_id(id.as_str())].contains(&text)
}

fn choose(volumes: &[Volume], app: &str, name: &str) -> Result<VolumeId> {
    let name = name.strip_suffix('/').unwrap_or(name);
    let live = volumes.iter().filter(|it| it.decommissioned_at.is_none());
    let mut found = live.filter_map(|it| {
        let at = format!("{}:{}", it.job_type, it.path);
        it.id.clone().filter(|id| is_id(id, name) || it.label() == name || at == name)
    });
    let problem = match (found.next(), found.next()) {
        (Some(id), None) => return Ok(id),
        (Some(_), Some(_)) => format!("{app} has several volumes {name}, one for each job"),
        (None, _) => format!("{app} has no volume {name}"),
    };
    Err(Error::msg(problem).hint(format!("pass one of the IDs that `flynn -a {app} volume` lists")))
}

/// Prints the steps until the move has finished.
async fn follow(
    controller: &Controller,
    app: &str,
    mut current: VolumeMove,
    context: &mut Context<'_>,
) -> Result<VolumeMove> {
    let (mut shown, mut polls, mut failures) = (None::<VolumeMove>, 0, 0);
    while current.finished_at.is_none() {
        if shown.as_ref().is_none_or(|it| {
            it.step != current.step || (it.note != current.note && polls >= PROGRESS_POLLS)
        }) {
            context.stderr(current.describe())?;
            (shown, polls) = (Some(current.clone()), 0);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        polls += 1;
        let read = controller.volume_move(app, current.id.as_str()).await;
        match read {
            Ok(next) => (current, failures) = (next, 0),
            Err(error) if error.is_retryable() && failures < MAX_FAILURES => failures += 1,
            Err(error) => {
                let hint = format!("the move continues: see `flynn -a {app} volume moves`");
                return Err(Error::from(error).hint(hint));
            }
        }
    }
    Ok(current)
}

pub(super) async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let moves = controller.volume_moves(&app).await?;
    if json {
        return context.json(&moves);
    }
    let mut table =
        Table::with_header(&["STARTED", "VOLUME", "SOURCE ID", "FROM", "TO", "STEP", "DETAIL"]);
    for item in &moves {
        let detail: Vec<&str> = item.error.iter().chain(&item.note).map(String::as_str).collect();
        for volume in &item.volumes {
            table.row([
                time(item.created_at),
                volume.label.clone(),
                volume.source.to_string(),
                item.from.to_string(),
                item.to.to_string(),
                item.step.to_string(),
                if detail.is_empty() { "-".to_owned() } else { detail.join("; ") },
            ]);
        }
    }
    context.table(&table)
}
