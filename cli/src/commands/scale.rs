//! `flynn scale`: shows and sets the number of jobs per process type, and the policies that change it.

mod policy;
pub(crate) mod progress;
pub(crate) mod request;
mod wait;

use std::collections::BTreeMap;

use controller_api::{Formation, ProcessCounts, Release, ScaleRequest};

use self::progress::Progress;
use self::request::Request;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};
use crate::job::note_sleeping;
use crate::render::go_duration;

/// Show or change how many jobs of each process type run, and when they sleep or autoscale
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn scale [-d] [-r <release>] [-a] [--json] [<type>=<spec>...]\n\
    flynn scale <type> --sleep-after (<duration> | off)\n\
    flynn scale <type> [--min <count>] [--max <count>] [--target-requests <count>] [--target-cpu <percent>]\n\
    flynn scale <type> --disable-autoscale\n\
    flynn scale --status [--json]")]
pub(crate) struct Args {
    /// Do not wait for scaling to complete
    #[arg(short = 'd', long = "detach", alias = "no-wait")]
    no_wait: bool,
    /// Release to scale; defaults to the current one
    #[arg(short, long)]
    release: Option<String>,
    /// Show the formations of all releases
    #[arg(short, long)]
    all: bool,
    #[arg(long, conflicts_with = "specs")]
    json: bool,
    /// Show which process types sleep or autoscale, and the latest decisions with their reasons
    #[arg(long, conflicts_with_all = ["all", "release", "no_wait", "specs"])]
    status: bool,
    #[command(flatten)]
    policy: policy::Options,
    /// TYPE=COUNT, TYPE+COUNT or TYPE-COUNT; with required host tags: TYPE=COUNT,KEY=VALUE
    specs: Vec<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if args.status {
        return policy::status(args.json, context).await;
    }
    if !args.policy.is_empty() {
        return policy::change(&args.policy, &args.specs, context).await;
    }
    if args.all && args.release.is_some() {
        return Err(Error::msg("--all cannot be combined with --release"));
    }
    if args.all && !args.specs.is_empty() {
        return Err(Error::msg("--all cannot be used when scaling"));
    }
    let (controller, app) = context.controller_and_app()?;
    if args.all && args.json {
        return context.json(&controller.formations(&app).await?);
    }
    if args.all {
        return show_all(&controller, &app, context).await;
    }
    let Some(release) = deploy::chosen(&controller, &app, args.release.as_deref()).await? else {
        return Err(Error::msg("no app release, specify a release with --release"));
    };
    if args.specs.is_empty() {
        return show(&controller, &app, &release, args.json, context).await;
    }
    let mut current = ProcessCounts::new();
    if args.specs.iter().any(|spec| request::relative(spec, &release).is_some()) {
        current = desired_counts(&controller, &app, &release).await?;
    }
    let request = Request::parse(&args.specs, &release, &current)?;
    policy::warn_if_autoscaled(&controller, &app, &request.counts, context).await?;
    change(&controller, &app, &release, request, !args.no_wait, context).await
}

/// The counts that relative changes apply to. During a deployment, formations hold only the counts of its current step.
async fn desired_counts(
    controller: &Controller,
    app: &str,
    release: &Release,
) -> Result<ProcessCounts> {
    let running = controller.deployments(app).await?.into_iter().find(|deployment| {
        deployment.finished_at.is_none()
            && [&deployment.old_release, &deployment.new_release].contains(&&release.id)
    });
    if let Some(deployment) = running {
        return Ok(deployment.processes);
    }
    let Some(id) = &release.id else { return Ok(ProcessCounts::new()) };
    let formation = optional(controller.formation(app, id).await)?;
    Ok(formation.and_then(|formation| formation.processes).unwrap_or_default())
}

/// Every process type of the release, zeros too. The text form is empty when it has no formation.
async fn show(
    controller: &Controller,
    app: &str,
    release: &Release,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let Some(id) = &release.id else { return Ok(()) };
    let formation = optional(controller.formation(app, id).await)?;
    if formation.is_none() && !json {
        return Ok(());
    }
    let formation = formation.unwrap_or_default();
    let counts = formation.processes.clone().unwrap_or_default();
    let all = release.processes.keys().map(|name| (name, counts.get(name).copied().unwrap_or(0)));
    if json {
        let processes = Some(all.map(|(name, count)| (name.clone(), count)).collect());
        return context.json(&Formation { processes, release: Some(id.clone()), ..formation });
    }
    context.stdout(listed(all))?;
    note_sleeping(controller, app, context).await
}

fn listed<'a>(counts: impl Iterator<Item = (&'a String, u32)>) -> String {
    let counts: Vec<_> = counts.map(|(name, count)| format!("{name}={count}")).collect();
    kit_terminal::printable_line(&counts.join(" "))
}

/// A block for each release with a formation, newest first.
async fn show_all(controller: &Controller, app: &str, context: &mut Context<'_>) -> Result<()> {
    let current = deploy::current(controller, app).await?.and_then(|release| release.id);
    let releases = controller.app_releases(app).await?;
    let formations = controller.formations(app).await?;
    let by_release: BTreeMap<_, _> = formations
        .into_iter()
        .filter_map(|formation| Some((formation.release?, formation.processes)))
        .collect();
    for (at, release) in releases.iter().enumerate() {
        let Some(counts) = release.id.as_ref().and_then(|id| by_release.get(id)) else { continue };
        if at > 0 {
            context.stdout("")?;
        }
        let mark = if release.id == current { " (current)" } else { "" };
        context.stdout(format!("{}{mark}", context.release_name(release)))?;
        let counts = counts.iter().flatten().map(|(name, count)| (name, *count));
        context.stdout(listed(counts.filter(|(_, count)| *count > 0)))?;
    }
    Ok(())
}

async fn change(
    controller: &Controller,
    app: &str,
    release: &Release,
    request: Request,
    waits: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let started = std::time::Instant::now();
    let waiting = if waits {
        let events = wait::subscribe(controller, app).await?;
        let jobs = controller.jobs(app).await?;
        Some((events, Progress::new(release, &request.counts, jobs)))
    } else {
        None
    };
    let body = ScaleRequest::pending(Some(request.counts), Some(request.tags));
    let id = release.id.as_ref().ok_or_else(|| Error::msg("the release has no ID"))?;
    let response = controller.put_scale(app, id, &body).await?;
    context.stdout(format!("scaling {}\n", changes(&response)))?;
    if let Some((events, progress)) = waiting {
        let job_timeout = wait::job_timeout(controller, app, release);
        wait::until_complete(events, &response, progress, job_timeout, context).await?;
        let took = started.elapsed();
        let took = if context.is_terminal() {
            format!("{:.1}s", took.as_secs_f64())
        } else {
            go_duration(took)
        };
        context.stdout(format!("\nscale completed in {took}"))?;
    }
    Ok(())
}

/// `web: 1=>3, worker: 0=>1`: the counts that change, according to the controller.
fn changes(request: &ScaleRequest) -> String {
    let old = |name: &String| request.old_processes.get(name).copied().unwrap_or(0);
    let new = request.wanted_processes().into_iter().flatten();
    let changed = new.filter(|(name, count)| old(name) != **count);
    changed
        .map(|(name, count)| format!("{name}: {}=>{count}", old(name)))
        .collect::<Vec<_>>()
        .join(", ")
}
