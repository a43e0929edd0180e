//! `flynn limit`: shows and sets the per-job resource limits of process types.

use std::collections::BTreeMap;

use controller_api::{LimitsChange, Resources};
use kit_terminal::Table;
use kit_units::format_size;

use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};
use crate::limits::{apply, read};

/// Manage resource limits
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn limit [list] [-t <proc>] [--json]\nflynn limit set <proc> <var>=<val>..."
)]
pub(crate) struct Args {
    /// Show only this process type
    #[arg(short = 't', long)]
    process_type: Option<String>,
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set limits: memory=512MB, temp_disk=2GB, cpu=0.5 (half a CPU; also cpu=500), max_fd=10000
    Set {
        /// Process type to change
        process_type: String,
        /// KEY=VALUE
        #[arg(required = true)]
        limits: Vec<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list(args.process_type.as_deref(), args.json, context).await,
        Some(_) if args.json => Err(Error::msg("--json applies only to the list of limits")),
        Some(Action::Set { process_type, limits }) => set(&process_type, &limits, context).await,
    }
}

async fn list(process_type: Option<&str>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let Some(release) = deploy::current(&controller, &app).await? else {
        return if json { context.json(&serde_json::Map::new()) } else { Ok(()) };
    };
    if let Some(name) = process_type.filter(|name| !release.processes.contains_key(*name)) {
        return Err(Error::msg(format!("unknown process type {name:?}")));
    }
    let all = release.processes.iter().map(|(name, process)| (name.as_str(), &process.resources));
    let shown: BTreeMap<_, _> =
        all.filter(|(name, _)| process_type.is_none_or(|wanted| wanted == *name)).collect();
    if json {
        return context.json(&shown);
    }
    let mut table = Table::new();
    for (name, resources) in shown {
        table.row(row(name, resources));
    }
    context.table(&table)
}

/// `web:`, then one cell for each kind with a limit, by name.
pub fn row(name: &str, resources: &Resources) -> Vec<String> {
    let limits = resources.0.iter().filter_map(|(kind, resource)| match kind.as_str() {
        "memory" | "temp_disk" => Some(format!("{kind}={}", format_size(resource.limit?))),
        _ => Some(format!("{kind}={}", resource.limit?)),
    });
    let mut cells: Vec<String> = limits.collect();
    cells.sort();
    if cells.is_empty() {
        cells.push(String::new());
    }
    cells.insert(0, format!("{name}:"));
    cells
}

async fn set(process_type: &str, limits: &[String], context: &mut Context<'_>) -> Result<()> {
    let mut resources = Resources::default();
    apply(&read(limits, context)?, &mut resources);
    let limits = LimitsChange::from_resources(&resources);
    let (controller, app) = context.controller_and_app()?;
    let send = || controller.change_limits(&app, process_type, &limits);
    let change = deploy::send_when_idle(&controller, &app, context, send).await?;
    let finished = deploy::finish_change(&controller, &app, &change, context).await;
    change.warnings.iter().try_for_each(|text| context.stderr(format!("Warning: {text}")))?;
    finished?;
    if context.is_terminal() || change.unchanged {
        return Ok(());
    }
    context.stdout(format!("Created release {}", change.release))
}
