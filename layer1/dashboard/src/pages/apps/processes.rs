//! Process types with their jobs, and the actions on them: scaling, restarting and stopping.

use axum::Router;
use axum::extract::Path;
use controller_api::{
    AppInfo, Client, Job, JobState, MAX_PROCESS_COUNT, ProcessCounts, ProcessSummary, Release,
    ResourceKind, ScaleRequest, Timestamp,
};
use kit_http::routing::post;

use super::history::History;
use super::{capitalized, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::ui::{self, Badge, Tone};
use crate::visitor::Api;

/// The jobs that are listed for one process type. Those that are not up come first.
const MAX_JOBS: usize = 10;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/processes/{name}/scale", post(scale))
        .route("/apps/{app}/processes/{name}/stop", post(stop))
        .route("/apps/{app}/processes/{name}/restart", post(restart))
        .route("/apps/{app}/jobs/{name}/kill", post(kill))
}

pub(super) struct Process {
    pub(super) name: String,
    /// False for the group of all other jobs.
    pub(super) is_scalable: bool,
    pub(super) desired: u32,
    pub(super) is_sleeping: bool,
    pub(super) badge: Badge,
    /// Its limits per job.
    pub(super) size: String,
    pub(super) jobs: Vec<JobRow>,
    pub(super) unlisted: usize,
}

impl Process {
    /// The path of an action, below the app's.
    pub(super) fn action(&self, name: &str) -> String {
        format!("/processes/{}/{name}", ui::segment(&self.name))
    }

    pub(super) fn suggested_count(&self) -> u32 {
        self.desired.max(1)
    }

    /// The arguments of `flynn restart`, with their labels.
    pub(super) fn restart_targets(&self) -> Vec<(String, String)> {
        let mut targets = vec![(self.name.clone(), format!("All jobs of {}", self.name))];
        let jobs = self.jobs.iter().filter(|job| job.is_up);
        targets.extend(jobs.map(|job| (job.name.clone(), format!("Only {}", job.name))));
        targets.push((String::new(), "All jobs of the app".to_owned()));
        targets
    }
}

pub(super) struct JobRow {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) tone: Tone,
    pub(super) facts: Vec<String>,
    pub(super) since: Option<Timestamp>,
    pub(super) is_up: bool,
}

pub(super) fn list(
    info: &AppInfo,
    release: &Release,
    history: &History,
    jobs: &[Job],
) -> Vec<Process> {
    let mut active: Vec<_> =
        jobs.iter().filter(|job| job.state.is_some_and(JobState::is_active)).collect();
    active.sort_by_key(|job| (job.state == Some(JobState::Up), job.number()));
    let rows = |belongs: &dyn Fn(&Job) -> bool| {
        let all: Vec<_> = active.iter().filter(|job| belongs(job)).collect();
        let listed: Vec<_> = all.iter().take(MAX_JOBS).map(|job| job_row(history, job)).collect();
        (listed, all.len().saturating_sub(MAX_JOBS))
    };
    let mut processes = Vec::new();
    for (name, counts) in &info.processes {
        let process = release.processes.get(name).cloned().unwrap_or_default();
        let (jobs, unlisted) = rows(&|job| job.process_type == *name);
        let memory = process.resources.get(ResourceKind::Memory).limit.map(kit_units::format_size);
        let cpu = process.resources.get(ResourceKind::Cpu).limit.map(cpus);
        processes.push(Process {
            name: name.clone(),
            is_scalable: true,
            desired: counts.desired,
            is_sleeping: counts.sleeping,
            badge: badge(*counts),
            size: memory
                .zip(cpu)
                .map(|(memory, cpu)| format!("{memory} and {cpu} CPU per job"))
                .unwrap_or_default(),
            jobs,
            unlisted,
        });
    }
    processes.sort_by_key(|process| process.name != "web");
    let (jobs, unlisted) = rows(&|job| !info.processes.contains_key(&job.process_type));
    if !jobs.is_empty() {
        processes.push(Process {
            name: "Other jobs".to_owned(),
            is_scalable: false,
            desired: 0,
            is_sleeping: false,
            badge: Tone::Neutral.badge(jobs.len() + unlisted),
            size: "Builds, scheduled runs and one-off commands".to_owned(),
            jobs,
            unlisted,
        });
    }
    processes
}

pub(super) fn badge(counts: ProcessSummary) -> Badge {
    match (counts.up, counts.desired) {
        _ if counts.sleeping => Tone::Neutral.badge("Sleeping"),
        (0, 0) => Tone::Neutral.badge("Stopped"),
        (up, desired) if up > desired => Tone::Success.badge(format!("{up} up")),
        (up, desired) if up == desired => Tone::Success.badge(format!("{up} of {desired} up")),
        (up, desired) => Tone::Warning.badge(format!("{up} of {desired} up")),
    }
}

/// Millicores as a number of CPUs.
pub(super) fn cpus(millicores: i64) -> String {
    (millicores as f64 / 1000.0).to_string()
}

fn job_row(history: &History, job: &Job) -> JobRow {
    let id = job.uuid.as_ref().map(ToString::to_string).unwrap_or_default();
    let state = job.state.unwrap_or(JobState::Pending);
    let mut facts = vec![state.to_string()];
    facts.extend(
        history.release(job.release.as_ref()).filter(|_| !job.name.is_empty()).map(Release::label),
    );
    facts.extend(job.host_id.as_ref().map(|host| format!("on {host}")));
    facts.extend(job.restarts.filter(|count| *count > 0).map(|count| ui::plural(count, "restart")));
    facts.extend(job.host_error.as_deref().map(capitalized));
    JobRow {
        name: if job.name.is_empty() {
            id.chars().take(8).collect()
        } else {
            ui::job_name(&job.name)
        },
        id,
        tone: if state == JobState::Up { Tone::Success } else { Tone::Busy },
        facts,
        since: job.updated_at,
        is_up: state == JobState::Up,
    }
}

type Target = Path<(String, String)>;

async fn scale(Api(api): Api, Path((app, name)): Target, fields: Fields) -> Result<Done> {
    let count = fields.parse("count", &format!("a number from 0 to {MAX_PROCESS_COUNT}"))?;
    set_count(&api, &app, name, count).await
}

async fn stop(Api(api): Api, Path((app, name)): Target) -> Result<Done> {
    set_count(&api, &app, name, 0).await
}

async fn set_count(api: &Client, app: &str, name: String, count: u32) -> Result<Done> {
    let release = api.app(app).await?.release.ok_or(Error::NotFound)?;
    let notice = format!("Scaling {name} to {}.", ui::plural(count, "job"));
    let request = ScaleRequest::pending(Some(ProcessCounts::from([(name, count)])), None);
    api.put_scale(app, &release, &request).await.map_err(Error::at("count"))?;
    Ok(Done::notice(notice))
}

/// An empty `target` selects all process types.
async fn restart(Api(api): Api, Path((app, name)): Target, fields: Fields) -> Result<Done> {
    let target = if fields.has("target") { fields.text("target") } else { name.as_str() };
    let deployment = api.restart(&app, target).await.map_err(release::refusal)?;
    let warnings = deployment.restart.into_iter().flat_map(|restart| restart.warnings);
    Ok(Done::notice(
        warnings
            .fold("The restart has begun.".to_owned(), |text, it| format!("{text} Note: {it}.")),
    ))
}

async fn kill(Api(api): Api, Path((app, job)): Target) -> Result<Done> {
    api.kill_job(&app, &job).await?;
    Ok(Done::notice("The job was told to stop."))
}
