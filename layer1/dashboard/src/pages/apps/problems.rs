//! The words for an app's problems, and the action that fixes each.

use controller_api::{AppProblem, ProblemKind, Release, ResourceKind};
use kit_units::format_size;

use super::capitalized;
use crate::page::AppPage;
use crate::ui::{self, Command, Tone};

pub(super) struct Problem {
    pub(super) tone: Tone,
    pub(super) title: String,
    pub(super) cause: String,
    pub(super) advice: &'static str,
    /// The label and path of each link.
    pub(super) links: Vec<(&'static str, String)>,
    /// A process type, and the memory limit to suggest for it.
    pub(super) memory: Option<(String, String)>,
    pub(super) command: Command,
}

pub(super) fn title(problem: &AppProblem) -> String {
    let subject = ui::plain(&problem.subject);
    match problem.kind {
        ProblemKind::OutOfMemory => format!("{subject} ran out of memory"),
        ProblemKind::CrashLoop => format!("{subject} keeps crashing"),
        ProblemKind::Unplaced => format!("No host can run {subject}"),
        ProblemKind::NotReady => format!("{subject} does not pass its health check"),
        ProblemKind::BuildFailed => format!("Build {subject} failed"),
        ProblemKind::DeploymentFailed => format!("The deployment of {subject} failed"),
        ProblemKind::Alert => subject,
        ProblemKind::Certificate => format!("Certificate problem for {subject}"),
    }
}

pub(super) fn explain(page: &AppPage, release: &Release, problem: &AppProblem) -> Problem {
    let subject = &problem.subject;
    let link = |label, path: &str| (label, page.link(path));
    let logs = || link("View logs", &format!("/logs?type={}", ui::segment(subject)));
    let log_command = || page.command("log -n 100 -t").arg(subject);
    let mut memory = None;
    let (advice, links, command) = match problem.kind {
        ProblemKind::OutOfMemory => {
            let limit = release
                .processes
                .get(subject)
                .and_then(|it| it.resources.get(ResourceKind::Memory).limit);
            let size = format_size(limit.unwrap_or(1 << 30).saturating_mul(2).max(128 << 20));
            let command = page.command("limit set").arg(subject).arg(format!("memory={size}"));
            memory = Some((subject.clone(), size));
            (
                "The job was killed at its memory limit. Raise the limit, or look for a leak.",
                vec![link("View metrics", "/metrics")],
                command,
            )
        }
        ProblemKind::CrashLoop => (
            "Its last log lines usually show why. If a recent change is the cause, roll it back.",
            vec![logs(), link("View deployments", "/deployments")],
            log_command(),
        ),
        ProblemKind::Unplaced => {
            let mut links = vec![link("View limits", "/settings#processes")];
            links.extend(
                page.who.cluster_admin.then(|| ("View hosts", "/cluster/hosts".to_owned())),
            );
            (
                "Lower the limits or the number of jobs, or add a matching host. The job then starts by itself.",
                links,
                page.command("ps"),
            )
        }
        ProblemKind::NotReady => (
            "It gets no requests until it does. It must listen on 0.0.0.0 and the port in $PORT.",
            vec![logs(), link("View the health check", "/settings#processes")],
            log_command(),
        ),
        ProblemKind::BuildFailed => (
            "The build's output has the details. Fix the cause, then deploy again.",
            vec![link("View the build", &format!("/builds/{}", ui::segment(subject)))],
            page.command("build").arg(subject),
        ),
        ProblemKind::DeploymentFailed => (
            if release.artifacts.is_empty() {
                "The build is kept. Changing a variable or limit, or adding a database, starts it again."
            } else {
                "The current release is unchanged. Fix the cause, then deploy again."
            },
            vec![link("View logs", "/logs"), link("View deployments", "/deployments")],
            page.command("log -n 100"),
        ),
        ProblemKind::Alert => (
            "This alert is firing.",
            vec![link("View logs", "/logs"), link("View alerts", "/alerts")],
            page.command("alert"),
        ),
        ProblemKind::Certificate => (
            "Check the domain's DNS record, or replace its certificate.",
            vec![link("View domains", "/domains")],
            page.command("route"),
        ),
    };
    let tone = if problem.kind == ProblemKind::Certificate { Tone::Warning } else { Tone::Danger };
    Problem {
        tone,
        title: title(problem),
        cause: capitalized(&problem.cause),
        advice,
        links,
        memory,
        command,
    }
}
