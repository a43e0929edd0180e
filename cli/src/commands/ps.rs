//! `flynn ps`: the app's jobs.

use controller_api::{Job, JobState, Release};
use kit_terminal::Table;

use crate::context::Context;
use crate::deploy;
use crate::error::Result;
use crate::job::{how_it_exited, note_sleeping, shown_id};
use crate::render::{self, ago};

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
    let releases = match context.is_terminal() {
        true => Some(controller.app_releases(&app).await?),
        false => None,
    };
    context.table(&table(&jobs, &args, releases.as_deref()))?;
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

/// With the app's `releases`, the table is for a terminal, and has names in place of IDs.
fn table(jobs: &[Job], args: &Args, releases: Option<&[Release]>) -> Table {
    let (now, is_terminal) = (chrono::Utc::now(), releases.is_some());
    // Scripts count columns, so some appear only if they have content. Jobs that have exited share their names.
    let columns = [
        ("NAME", is_terminal),
        ("ID", !is_terminal),
        ("TYPE", !is_terminal),
        ("STATE", true),
        ("CREATED", true),
        ("RELEASE", true),
        ("COMMAND", args.command),
        ("WHY", jobs.iter().any(|job| !reason(job, now).is_empty())),
        ("NAME", !is_terminal && jobs.iter().any(|job| !job.name.is_empty())),
        ("ID", is_terminal && args.all),
    ];
    let rows = jobs.iter().map(|job| {
        let release = releases.unwrap_or_default().iter().find(|release| release.id == job.release);
        let id = job.release.as_ref().map(ToString::to_string);
        [
            if job.name.is_empty() { shown_id(job) } else { job.name.clone() },
            shown_id(job),
            shown_type(job).to_owned(),
            job.state.map(|state| state.to_string()).unwrap_or_default(),
            ago(job.created_at.map(|at| at.0), now),
            release.map(Release::label).or(id).unwrap_or_default(),
            job.args.join(" "),
            reason(job, now),
            job.name.clone(),
            shown_id(job),
        ]
    });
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
