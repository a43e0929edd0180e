//! The banner of each problem of an app: its cause, the last lines of output, and what fixes it.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "only a few kinds of failure have their own words"
)]

use controller_api::{
    AppProblem, Build, BuildKind, FailedJob, Failure, FailureKind, GitSource, PROJECT_PATH,
    ProblemKind, Release, is_error_line,
};
use futures_util::future::join_all;

use super::fixes::{self, Fix};
use super::{capitalized, source};
use crate::page::AppPage;
use crate::ui::{self, Tone};

const LINES: usize = 12;
/// Process types that never run for long.
const NOT_STARTED: [&str; 2] = ["slugbuilder", "release"];

/// A label and a path.
type Link = (&'static str, String);

pub(super) struct Problem {
    pub(super) tone: Tone,
    pub(super) title: String,
    /// What has failed, and in which step.
    pub(super) context: Vec<String>,
    pub(super) cause: String,
    /// Each line of output, and whether it is an error message.
    pub(super) lines: Vec<(String, bool)>,
    pub(super) advice: String,
    pub(super) fixes: Vec<Fix>,
    /// The page that fixes the problem, if no form does.
    pub(super) remedy: Option<Link>,
    pub(super) links: Vec<Link>,
}

impl Problem {
    fn new(title: impl Into<String>, cause: &str, advice: &str) -> Self {
        Self {
            tone: Tone::Danger,
            title: title.into(),
            context: Vec::new(),
            cause: capitalized(cause),
            lines: Vec::new(),
            advice: advice.to_owned(),
            fixes: Vec::new(),
            remedy: None,
            links: Vec::new(),
        }
    }

    fn from_failure(page: &AppPage, failure: &Failure, build: Option<&Build>) -> Self {
        let mut problem = Self::new(failure.kind.title(), &failure.summary, &advice(failure));
        let lines = &failure.lines[failure.lines.len().saturating_sub(LINES)..];
        if lines.iter().any(|line| line.trim() != failure.summary) {
            let indent = |line: &String| line.len() - line.trim_start_matches(' ').len();
            let common =
                lines.iter().filter(|line| !line.is_empty()).map(indent).min().unwrap_or(0);
            let mark = |line: &String| {
                let is_error = line.trim() == failure.summary || is_error_line(line);
                (ui::terminal_text(line.get(common..).unwrap_or_default()), is_error)
            };
            problem.lines = lines.iter().map(mark).collect();
        }
        if !failure.step.is_empty() {
            problem.context.push(format!("Step: {}", ui::plain(&failure.step)));
        }
        if page.can_deploy() {
            problem.fixes = fixes::offer(page, failure, build);
        }
        if !failure.process_type.is_empty() {
            let logs = format!("/logs?type={}", ui::segment(&failure.process_type));
            let is_logged = !NOT_STARTED.contains(&failure.process_type.as_str());
            problem.links.extend(is_logged.then(|| ("View logs", page.link(logs))));
            problem.links.push(match failure.kind {
                FailureKind::MissingDatabase => ("Choose another database", page.link("/data")),
                FailureKind::OutOfMemory | FailureKind::HostOutOfMemory => {
                    ("View metrics", page.link("/metrics"))
                }
                _ => ("View variables", page.link("/environment")),
            });
        }
        problem
    }

    /// The banner of a failed build. `has_deployment` tells whether it got as far as starting jobs.
    pub(super) fn from_build(page: &AppPage, build: &Build, has_deployment: bool) -> Self {
        let unknown = Failure::new(FailureKind::Other, &build.error, "");
        let failure = build.failure.as_deref().unwrap_or(&unknown);
        let mut problem = Self::from_failure(page, failure, Some(build));
        if failure.kind == FailureKind::Other {
            problem.title =
                format!("The {} failed", if has_deployment { "deployment" } else { "build" });
        }
        if page.can_deploy() {
            problem.remedy = remedy(page, build, failure, &mut problem.links);
        }
        problem
    }

    /// The cluster cannot build an upload or a push again, so choosing a directory only saves it in `current`.
    pub(super) fn note_saved_directory(&mut self, build: &Build, current: &Release) {
        let is_sent = build.kind == BuildKind::Archive || build.is_of_push();
        let Some(failure) = build.failure.as_ref().filter(|_| is_sent) else { return };
        let Some(saved) = current.env.get(PROJECT_PATH) else { return };
        let Some(index) = failure.directories.iter().position(|it| it == saved) else { return };
        let action = format!("/fix/directory/{index}");
        self.fixes.retain(|fix| !fix.action.ends_with(&action));
        let next = match build.is_of_push() {
            true => "Push the code again to build it.",
            false => "Upload the code again to build it: flynn deploy --archive FILE",
        };
        self.tone = Tone::Warning;
        self.title = "The directory is saved".to_owned();
        self.advice = format!("{PROJECT_PATH} is now {}. {next}", ui::plain(saved));
    }

    /// A release whose build has found nothing to run is deployed without an error.
    pub(super) fn from_release(page: &AppPage, release: &Release) -> Option<Self> {
        let has_command =
            release.processes.keys().any(|name| !NOT_STARTED.contains(&name.as_str()));
        if has_command || release.artifacts.is_empty() || page.app.is_system() {
            return None;
        }
        let advice = "The build succeeded, but nothing runs. Add the line “web: COMMAND” to a file named Procfile, \
             or a start script to package.json. If the app is in a subdirectory, deploy that directory.";
        let remedy = page.can_deploy().then(|| ("Deploy again", page.link("/deployments/new")));
        let links = vec![("Read about the Procfile", "/manual/guide/builds#procfile".to_owned())];
        let problem = Self::new("The app has no start command", "", advice);
        Some(Self { tone: Tone::Warning, remedy, links, ..problem })
    }
}

fn advice(failure: &Failure) -> String {
    let mut text = match failure.kind {
        FailureKind::WrongDirectory if !failure.directories.is_empty() => {
            let directories = ui::plain(failure.directories.join(", "));
            return format!("These directories look like apps: {directories}.");
        }
        FailureKind::BuildError | FailureKind::Crash if failure.hint.is_empty() => {
            return "Fix the error, then deploy again.".to_owned();
        }
        _ => ui::plain(failure.hint.trim()),
    };
    let first = text.split(' ').next().unwrap_or_default();
    if !first.is_empty() && first.bytes().all(|byte| byte.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    if !text.is_empty() && !text.ends_with('.') {
        text.push('.');
    }
    text
}

/// The form for a new build, filled in with this one's source.
pub(super) fn edit_link(page: &AppPage, build: &Build) -> String {
    page.link(match build.kind {
        BuildKind::Git if build.is_of_push() => "/deployments/new".to_owned(),
        BuildKind::Git => source::git_page(&GitSource::parse(&build.source)),
        BuildKind::Image => {
            format!("/deployments/new?from=image&image={}", ui::segment(&build.source))
        }
        BuildKind::Archive => "/deployments/new".to_owned(),
    })
}

/// The page on which a wrong source is corrected.
fn remedy(page: &AppPage, build: &Build, failure: &Failure, links: &mut Vec<Link>) -> Option<Link> {
    let label = match failure.kind {
        FailureKind::ComposeFile if build.kind == BuildKind::Git && !build.is_of_push() => {
            let GitSource { url, reference } = GitSource::parse(&build.source);
            let [url, reference, name, team] =
                [&*url, &*reference, &*page.app.name, page.app.team_name()].map(ui::segment);
            let link =
                format!("/new/compose/git?url={url}&reference={reference}&name={name}&team={team}");
            return Some(("Deploy it as a compose project", link));
        }
        FailureKind::ComposeFile => {
            return Some(("Deploy a compose file", "/new/compose".to_owned()));
        }
        FailureKind::RepositoryNotFound => {
            let GitSource { url, reference } = GitSource::parse(&build.source);
            let url = if source::is_ssh(&url) { Some(url) } else { source::ssh_url(&url) };
            let path = url.map(|url| page.link(source::git_page(&GitSource { url, reference })));
            links.extend(path.map(|path| ("Set up the deploy key", path)));
            "Change the URL"
        }
        FailureKind::BranchNotFound => "Choose another branch",
        FailureKind::ImageNotPulled if failure.step.is_empty() => {
            links.push(("View variables", page.link("/environment")));
            "Change the image"
        }
        FailureKind::WrongDirectory if failure.directories.is_empty() => "Change the directory",
        _ => return None,
    };
    Some((label, edit_link(page, build)))
}

pub(super) fn title(problem: &AppProblem) -> String {
    let subject = ui::plain(&problem.subject);
    match problem.kind {
        ProblemKind::OutOfMemory => format!("{subject} ran out of memory"),
        ProblemKind::CrashLoop => format!("{subject} keeps crashing"),
        ProblemKind::Unplaced => format!("No host can run {subject}"),
        ProblemKind::NotReady => format!("{subject} does not pass its health check"),
        ProblemKind::BuildFailed if !problem.title.is_empty() => ui::plain(&problem.title),
        ProblemKind::BuildFailed => format!("Build {subject} failed"),
        ProblemKind::DeploymentFailed => format!("The deployment of {subject} failed"),
        ProblemKind::Alert => subject,
        ProblemKind::Certificate => format!("Certificate problem for {subject}"),
    }
}

/// `release` is the app's current one. A problem whose details cannot be requested is shown without them.
pub(super) async fn explain_all(
    page: &AppPage,
    release: &Release,
    problems: &[AppProblem],
) -> Vec<Problem> {
    let mut requests = Vec::new();
    for problem in problems {
        requests.push(explain(page, release, problem));
    }
    let mut all = join_all(requests).await;
    all.extend(Problem::from_release(page, release));
    all
}

async fn explain(page: &AppPage, release: &Release, problem: &AppProblem) -> Problem {
    let subject = &problem.subject;
    let link = |label, path: &str| (label, page.link(path));
    let plain =
        |advice, links| Problem { links, ..Problem::new(title(problem), &problem.cause, advice) };
    match problem.kind {
        ProblemKind::OutOfMemory | ProblemKind::CrashLoop => {
            let failure = diagnose(page, release, subject, &problem.cause).await;
            let failure = failure.unwrap_or_else(|| without_job(release, problem));
            let mut banner = from_jobs(page, problem, &failure);
            banner.links.push(link("View deployments", "/deployments"));
            banner
        }
        ProblemKind::NotReady => {
            let mut banner = from_jobs(page, problem, &without_job(release, problem));
            banner.links.push(link("View the health check", "/settings#processes"));
            banner
        }
        ProblemKind::Unplaced => {
            let mut links = vec![link("View limits", "/settings#processes")];
            links.extend(
                page.who.cluster_admin.then(|| ("View hosts", "/cluster/hosts".to_owned())),
            );
            plain(
                "If memory or tags are lacking, lower the limits or the number of jobs, or add a matching host. The job then starts by itself.",
                links,
            )
        }
        ProblemKind::BuildFailed => {
            let view = link("View the build", &format!("/builds/{}", ui::segment(subject)));
            let Ok(build) = page.api.build(&page.app.name, subject).await else {
                return plain("The build's output has the details.", vec![view]);
            };
            let mut banner = Problem::from_build(page, &build, build.release.is_some());
            banner.note_saved_directory(&build, release);
            banner.context.insert(0, format!("Build {}", build.number));
            banner.links.insert(0, view);
            banner
        }
        ProblemKind::DeploymentFailed => failed_deployment(page, release, problem).await,
        ProblemKind::Alert => plain(
            "This notice ends a few minutes after the problem does.",
            vec![link("View logs", "/logs"), link("View alerts", "/alerts")],
        ),
        ProblemKind::Certificate => {
            let advice = "Check the domain's DNS record, or replace its certificate.";
            Problem { tone: Tone::Warning, ..plain(advice, vec![link("View domains", "/domains")]) }
        }
    }
}

async fn failed_deployment(page: &AppPage, current: &Release, problem: &AppProblem) -> Problem {
    let (api, app) = (&page.api, &page.app.name);
    let (failed, source) =
        tokio::join!(api.app_release_by(app, &problem.subject), api.app_source(app));
    let failure = match &failed {
        Ok(failed) => diagnose(page, failed, "", &problem.cause).await,
        Err(_) => None,
    };
    let mut banner = match &failure {
        Some(failure) => from_jobs(page, problem, failure),
        None => Problem::new(title(problem), &problem.cause, ""),
    };
    banner.links.push(("View deployments", page.link("/deployments")));
    if source.ok().flatten().is_none_or(|source| source.is_deployed) {
        // The forms would change the current release, which does not have the mistake.
        banner.fixes.clear();
    } else if banner.fixes.is_empty() && page.can_deploy() {
        banner.fixes.push(fixes::redeploy(page));
    }
    let state = match current.artifacts.is_empty() {
        true => {
            "The build is kept. Changing a variable or limit, or adding a database, starts it again."
        }
        false => "The current release is unchanged.",
    };
    banner.advice = format!("{} {state}", banner.advice).trim_start().to_owned();
    banner
}

/// The heading names the cause if it is known, and otherwise the problem.
fn from_jobs(page: &AppPage, problem: &AppProblem, failure: &Failure) -> Problem {
    let mut banner = Problem::from_failure(page, failure, None);
    let is_general = matches!(failure.kind, FailureKind::Crash | FailureKind::NotStarted);
    let is_at_limit =
        problem.kind == ProblemKind::OutOfMemory && failure.kind != FailureKind::HostOutOfMemory;
    if is_general || is_at_limit {
        banner.title = title(problem);
    } else {
        banner.context.push(title(problem));
    }
    if !failure.summary.contains(&problem.cause) && !problem.cause.contains(&failure.summary) {
        banner.context.push(capitalized(&problem.cause));
    }
    banner
}

async fn diagnose(
    page: &AppPage,
    release: &Release,
    process_type: &str,
    reason: &str,
) -> Option<Failure> {
    let (api, app) = (&page.api, &page.app.name);
    let job = api.failed_job(app, release, process_type).await?;
    let output = api.job_output(app, job.id.as_ref()?).await.unwrap_or_default();
    let (process_type, exit_status) = (&job.process_type, job.exit_status);
    Some(FailedJob { release, process_type, reason, exit_status, output: &output }.failure())
}

fn without_job(release: &Release, problem: &AppProblem) -> Failure {
    let (process_type, reason) = (&problem.subject, &problem.cause);
    FailedJob { release, process_type, reason, exit_status: None, output: &[] }.failure()
}
