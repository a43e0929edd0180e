//! The log line of an event.

use controller_api::{
    DeploymentEvent, DeploymentStatus, DeprecatedScale, EventType, Job, JobState,
};
use serde::Deserialize as _;

use crate::request::check::single_line;
use crate::store::activity::Activity;

/// Counted in characters, not bytes.
const MAX_LENGTH: usize = 1000;

pub(super) struct Line {
    /// `TYPE.JOB`, or `controller.` for a line about the whole app.
    pub(super) process: String,
    pub(super) text: String,
}

/// `None` for an event that is not logged.
pub(super) fn line(activity: &Activity) -> Option<Line> {
    let (data, release) = (&activity.data, format!("v{}", activity.number));
    let mut process = "controller.".to_owned();
    let text = if activity.kind == EventType::Job {
        let job = Job::deserialize(data).ok()?;
        process = format!("{}.{}", job.process_type, job.id.as_ref()?);
        of_job(&job, &release)?
    } else if activity.kind == EventType::App {
        data["notice"].as_str()?.to_owned()
    } else if let Some(decision) = data["decision"].as_str() {
        decision.to_owned()
    } else if activity.kind == EventType::Scale {
        of_scale(&DeprecatedScale::deserialize(data).ok()?, &release)?
    } else if activity.kind == EventType::Deployment {
        of_deployment(&DeploymentEvent::deserialize(data).ok()?, activity, &release)?
    } else {
        format!("Released {}", described(activity, &release))
    };
    Some(Line { process, text: single_line(&text, MAX_LENGTH) })
}

/// `v12: Set A (by ada)`.
fn described(activity: &Activity, release: &str) -> String {
    let mut text = release.to_owned();
    if !activity.description.is_empty() {
        text += &format!(": {}", activity.description);
    }
    if !activity.author.is_empty() {
        text += &format!(" (by {})", activity.author);
    }
    text
}

fn of_deployment(event: &DeploymentEvent, activity: &Activity, release: &str) -> Option<String> {
    let target = activity.restart.as_ref().map(|restart| match restart.target.as_str() {
        "" => "all jobs",
        target => target,
    });
    let error = &event.error;
    match (event.status?, target) {
        (DeploymentStatus::Pending, _) if !activity.is_creation => None,
        (DeploymentStatus::Pending, None) if activity.is_rollback => {
            Some(format!("Rolling back to {release}"))
        }
        (DeploymentStatus::Pending, None) => {
            Some(format!("Deploying {}", described(activity, release)))
        }
        (DeploymentStatus::Pending, Some(target)) => Some(format!("Restarting {target}")),
        (DeploymentStatus::Failed, _) if event.canceled => Some(format!("Rolled back: {error}")),
        (DeploymentStatus::Failed, None) => {
            Some(format!("Deployment of {release} failed: {error}"))
        }
        (DeploymentStatus::Failed, Some(target)) => {
            Some(format!("Restart of {target} failed: {error}"))
        }
        (DeploymentStatus::Complete, Some(target)) => Some(format!("Restarted {target}")),
        (DeploymentStatus::Complete, None) if !event.warnings.is_empty() => {
            Some(format!("Warning about {release}: {}", event.warnings.join("; ")))
        }
        // A complete deployment has an `app_release` event.
        (DeploymentStatus::Complete, None) | (DeploymentStatus::Running, _) => None,
    }
}

fn of_scale(scale: &DeprecatedScale, release: &str) -> Option<String> {
    let changes = scale.processes.iter().filter_map(|(name, count)| {
        let before = scale.prev_processes.get(name).copied().unwrap_or(0);
        (before != *count).then(|| format!("{name} from {before} to {count}"))
    });
    let changes: Vec<String> = changes.collect();
    (!changes.is_empty()).then(|| format!("Scaling {release}: {}", changes.join(", ")))
}

/// A job's command may contain secrets, and is left out.
fn of_job(job: &Job, release: &str) -> Option<String> {
    let name = [job.name.as_str(), &job.process_type].into_iter().find(|name| !name.is_empty());
    let name = name.unwrap_or("one-off job");
    let state = match (job.state?, job.exit_status, &job.host_error) {
        (JobState::Pending | JobState::Blocked, ..) => return None,
        (JobState::Starting, ..) => "is starting".to_owned(),
        (JobState::Up, ..) => "is up".to_owned(),
        (JobState::Stopping, ..) => match job.unhealthy_reason() {
            Some(reason) => format!("is being restarted: {reason}"),
            None => "is stopping".to_owned(),
        },
        (_, Some(status), Some(reason)) => format!("exited with status {status}: {reason}"),
        (_, Some(status), None) => format!("exited with status {status}"),
        (_, None, Some(reason)) => format!("is down: {reason}"),
        (_, None, None) => "is down".to_owned(),
    };
    // Builds and database consoles do not run the release in their record.
    let is_one_off = job.name.is_empty() || job.process_type == "slugbuilder";
    let release = if is_one_off { String::new() } else { format!(" ({release})") };
    Some(format!("{name}{release} {state}"))
}
