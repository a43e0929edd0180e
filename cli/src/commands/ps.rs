//! `flynn ps`: the app's jobs.

use controller_api::{Job, JobState, Release};
use kit_terminal::Table;

use crate::context::Context;
use crate::deploy;
use crate::error::Result;
use crate::job::{how_it_exited, note_sleeping, short_job_id, shown_id};
use crate::render::{self, ago};

/// The process type that is shown for one-off jobs.
const ONE_OFF: &str = "run";
/// The width of a terminal that does not report its own.
const DEFAULT_COLUMNS: u16 = 80;
const MIN_REASON_WIDTH: usize = 20;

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
    #[arg(short = 't', long)]
    process_type: Option<String>,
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
    let table = match context.is_terminal() {
        true => {
            let releases = controller.app_releases(&app).await?;
            let columns = context.environment.columns.unwrap_or(DEFAULT_COLUMNS);
            terminal_table(&jobs, &args, &releases, columns.into())
        }
        false => piped_table(&jobs, &args),
    };
    context.table(&table)?;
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

fn piped_table(jobs: &[Job], args: &Args) -> Table {
    let now = chrono::Utc::now();
    // Scripts count columns, so some appear only if they have content.
    let columns = [
        ("ID", true),
        ("TYPE", true),
        ("STATE", true),
        ("CREATED", true),
        ("RELEASE", true),
        ("COMMAND", args.command),
        ("WHY", jobs.iter().any(|job| !reason(job, now).is_empty())),
        ("NAME", jobs.iter().any(|job| !job.name.is_empty())),
    ];
    let rows = jobs.iter().map(|job| {
        [
            shown_id(job),
            shown_type(job).to_owned(),
            job.state.map(|state| state.to_string()).unwrap_or_default(),
            ago(job.created_at.map(|at| at.0), now),
            job.release.as_ref().map(ToString::to_string).unwrap_or_default(),
            job.args.join(" "),
            reason(job, now),
            job.name.clone(),
        ]
    });
    render::table(columns, rows)
}

/// Has names in place of IDs, and wraps the reasons to fit `width`.
fn terminal_table(jobs: &[Job], args: &Args, releases: &[Release], width: usize) -> Table {
    let now = chrono::Utc::now();
    let columns = [
        ("NAME", true),
        // Jobs that have exited share their names.
        ("ID", args.all),
        ("STATE", true),
        ("CREATED", true),
        ("RELEASE", true),
        ("COMMAND", args.command),
        ("WHY", jobs.iter().any(|job| !reason(job, now).is_empty())),
    ];
    let row = |job: &Job| {
        let release = releases.iter().find(|release| release.id == job.release);
        let id = job.release.as_ref().map(ToString::to_string);
        [
            if job.name.is_empty() { short_job_id(job) } else { job.name.clone() },
            short_job_id(job),
            job.state.map(|state| state.to_string()).unwrap_or_default(),
            ago(job.created_at.map(|at| at.0), now),
            release.map(Release::label).or(id).unwrap_or_default(),
            job.args.join(" "),
            String::new(),
        ]
    };
    let indent = render::table(columns, jobs.iter().map(row)).render().find("WHY");
    let width = width.saturating_sub(indent.unwrap_or(0)).max(MIN_REASON_WIDTH);
    let mut rows = Vec::new();
    for job in jobs {
        let mut cells = row(job);
        for line in render::wrap(&reason(job, now), width) {
            let [.., why] = &mut cells;
            *why = line;
            rows.push(std::mem::take(&mut cells));
        }
    }
    render::table(columns, rows)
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
