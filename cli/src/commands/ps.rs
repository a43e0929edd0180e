//! `flynn ps`: the app's jobs.

use controller_api::{Job, JobState};
use kit_terminal::Table;

use crate::context::Context;
use crate::deploy;
use crate::error::Result;
use crate::job::{how_it_exited, note_sleeping, shown_id};
use crate::render::ago;

/// The process type that is shown for one-off jobs.
const ONE_OFF: &str = "run";

/// List the app's running and pending jobs, oldest first
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn ps [-a] [-c] [-q] [-t <type>] [--json]")]
pub(crate) struct Args {
    /// Show all jobs
    #[arg(short, long)]
    all: bool,
    /// Show each job's command
    #[arg(short, long)]
    command: bool,
    /// Show only job IDs
    #[arg(short, long)]
    quiet: bool,
    /// Show only jobs of this process type; `run` selects one-off jobs
    #[arg(short = 't', long = "type")]
    process_type: Option<String>,
    /// Print JSON
    #[arg(long, conflicts_with = "quiet")]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut jobs = controller.jobs(&app).await?;
    let is_unseen = |name: &&str| jobs.iter().all(|job| job.process_type != *name);
    let unseen = args.process_type.as_deref().filter(|name| !["", ONE_OFF].contains(name));
    if let Some(name) = unseen.filter(is_unseen) {
        let release = deploy::current(&controller, &app).await?.unwrap_or_default();
        if !release.processes.contains_key(name) {
            context.stderr(format!("warning: {app} has no process type {name:?}"))?;
            context.stderr("hint: list its process types with `flynn scale`")?;
        }
    }
    jobs.retain(|job| args.shows(job));
    jobs.sort_by_key(|job| job.created_at);
    if args.json {
        return context.json(&jobs);
    }
    if args.quiet {
        let ids: String = jobs.iter().map(|job| format!("{}\n", shown_id(job))).collect();
        return context.print(&ids);
    }
    context.print(&table(&jobs, args.command).render())?;
    note_sleeping(&controller, &app, context).await
}

impl Args {
    fn shows(&self, job: &Job) -> bool {
        let names = [job.process_type.as_str(), shown_type(job)];
        let is_of_type = self.process_type.as_deref().is_none_or(|wanted| names.contains(&wanted));
        let is_shown = self.all || matches!(job.state, Some(JobState::Up | JobState::Pending));
        is_of_type && is_shown
    }
}

fn table(jobs: &[Job], with_command: bool) -> Table {
    let mut header = vec!["ID", "TYPE", "STATE", "CREATED", "RELEASE"];
    if with_command {
        header.push("COMMAND");
    }
    // Scripts count columns, so this one appears only if it has content.
    let now = chrono::Utc::now();
    let with_reason = jobs.iter().any(|job| !reason(job, now).is_empty());
    if with_reason {
        header.push("WHY");
    }
    let with_name = jobs.iter().any(|job| !job.name.is_empty());
    if with_name {
        header.push("NAME");
    }
    let mut table = Table::with_header(&header);
    for job in jobs {
        let mut cells = vec![
            shown_id(job),
            shown_type(job).to_owned(),
            job.state.map(|state| state.to_string()).unwrap_or_default(),
            ago(job.created_at.map(|at| at.0), now),
            job.release.as_ref().map(ToString::to_string).unwrap_or_default(),
        ];
        if with_command {
            cells.push(job.args.join(" "));
        }
        if with_reason {
            cells.push(reason(job, now));
        }
        if with_name {
            cells.push(job.name.clone());
        }
        table.row(cells);
    }
    table
}

fn shown_type(job: &Job) -> &str {
    if job.process_type.is_empty() { ONE_OFF } else { &job.process_type }
}

/// Why a job is pending, or how and when it exited.
pub fn reason(job: &Job, now: chrono::DateTime<chrono::Utc>) -> String {
    let Some(how) = how_it_exited(job) else { return job.host_error.clone().unwrap_or_default() };
    let when = ago(job.updated_at.map(|at| at.0), now);
    if when.is_empty() { how } else { format!("{how}, {when}") }
}
