//! From a slug to a running release. The controller puts the build into the app's current release, so what was
//! configured meanwhile stays. It creates the release first, because the release command has to run in between.

use std::pin::Pin;
use std::time::Duration;

use controller_api::{
    BuildDeployment, BuildStep, DeployRefusal as _, Deployment, FailureKind, NewBuildDeployment,
    Release, Replacement, RouteSummary,
};
use kit_ids::{ArtifactId, DeploymentId, ReleaseId};
use tokio::time::{Instant, timeout};

use super::{Push, ReceiveError, StageContext, deploy, phase, reasons, release, unless};
use crate::outage;
use crate::terminal::Terminal;

/// How long other deployments of the app are waited for.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// How long that needs no word.
const UNNOTICED: Duration = Duration::from_secs(2);

/// How long a finished push waits for the app's URL.
const URL_TIMEOUT: Duration = Duration::from_secs(10);

/// What people know the serving process type as.
const WEB: &str = "web";

/// Has the release created, runs its release command, stores the repository and deploys.
pub(super) async fn run(
    context: &StageContext<'_>,
    slug: &ArtifactId,
    push: Option<Push<'_>>,
    terminal: &mut Terminal,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), ReceiveError> {
    let artifact = context.platform.artifact(slug).await.map_err(ReceiveError::Slug)?;
    terminal.print_line("-----> Creating release...").await;
    let build = release::build_result(context, &artifact)?;
    let request = NewBuildDeployment { build, ..NewBuildDeployment::default() };
    let mut steps =
        Steps { context, request, deadline: Instant::now() + TIMEOUT, shown: Vec::new() };
    let mut made = unless(shutdown.as_mut(), steps.send(BuildStep::Create, terminal)).await?;
    let mut to_store = push;
    let deployed = loop {
        let new = (release_id(&made)?, &made.release);
        if let Err(error) = phase::run(context, new, terminal, shutdown.as_mut()).await {
            if matches!(
                error,
                ReceiveError::Command(_)
                    | ReceiveError::CommandExit(_)
                    | ReceiveError::StartCommand(_)
            ) {
                tokio::select! {
                    () = shutdown.as_mut() => {}
                    () = steps.keep(terminal) => {}
                }
            }
            return Err(error);
        }
        let starting = async {
            // Nothing long may come between the two: see `record`.
            if let Some(push) = to_store.take() {
                push.store(slug).await?;
            }
            steps.send(BuildStep::Deploy, terminal).await
        };
        made = match unless(shutdown.as_mut(), starting).await {
            Ok(made) => made,
            Err(error) => break Err(error),
        };
        // Without a deployment, the variables have changed, and the release command runs again.
        if let Some(deployment) = made.deployment.take() {
            break unless(shutdown.as_mut(), follow(context, &made, deployment, terminal)).await;
        }
    };
    if let (Err(ReceiveError::Deploy(_) | ReceiveError::JobStart { .. }), Some(push)) =
        (&deployed, push)
    {
        push.forget().await;
    }
    deployed?;
    if !serves(&made.release) {
        terminal.print_line(NO_WEB).await;
        if let Some(name) = made
            .release
            .processes
            .keys()
            .find(|name| !["release", super::BUILD_TYPE].contains(&name.as_str()))
        {
            terminal
                .print_line(&format!(
                    "       Other process types start when you scale them: flynn scale {name}=1"
                ))
                .await;
        }
    }
    if made.release.number != 0 {
        terminal.print_line(&format!("-----> Released {}", made.release.label())).await;
    }
    terminal.print_line("=====> Application deployed").await;
    if terminal.is_interactive()
        && serves(&made.release)
        && let Ok(Some(url)) = timeout(URL_TIMEOUT, web_url(context)).await
    {
        terminal.print_line(&format!("       {url}")).await;
    }
    if made.is_first {
        phase::postdeploy(context, (release_id(&made)?, &made.release), terminal, shutdown).await;
    }
    Ok(())
}

/// The dashboard's URL has the cluster's HTTPS port.
async fn web_url(context: &StageContext<'_>) -> Option<String> {
    let info = context.controller.app_info(context.target.id.as_str()).await.ok()?;
    let dashboard = context.controller.dashboard().await.ok()?.url.unwrap_or_default();
    RouteSummary::web_url(&info.routes, dashboard.strip_prefix("https://").unwrap_or_default())
}

const NO_WEB: &str = "-----> WARN: there is no web process, so the app will not serve HTTP requests. If it has a server, add \
    the line `web: COMMAND` to a file named Procfile";

fn serves(release: &Release) -> bool {
    release.processes.keys().any(|name| name == WEB || name.ends_with("-web"))
}

fn release_id(made: &BuildDeployment) -> Result<&ReleaseId, ReceiveError> {
    made.release.id.as_ref().ok_or(ReceiveError::NoId)
}

/// The requests for one build. Each one names the release of the previous response.
struct Steps<'a> {
    context: &'a StageContext<'a>,
    request: NewBuildDeployment,
    /// Until when other deployments are waited for.
    deadline: Instant,
    /// The notes and warnings that were printed. Each response repeats them, and the last one adds those about routes.
    shown: Vec<String>,
}

impl Steps<'_> {
    /// Sends the request after any other deployment has finished, and prints its new notes.
    async fn send(
        &mut self,
        step: BuildStep,
        terminal: &mut Terminal,
    ) -> Result<BuildDeployment, ReceiveError> {
        let (context, request) = (self.context, &mut self.request);
        request.step = Some(step);
        let made = loop {
            let app = context.target.id.as_str();
            let response = match &context.push_build {
                Some(build) => context.controller.deploy_push(app, build, request).await,
                None => context.controller.deploy_build(app, request).await,
            };
            match response {
                Ok(made) => break made,
                Err(error) if error.is_deploy_in_progress() && Instant::now() < self.deadline => {
                    let replacement = (step != BuildStep::Keep).then_some(Replacement::Change);
                    wait_for_others(context, replacement, self.deadline, terminal).await?;
                }
                Err(error) if step == BuildStep::Create => {
                    return Err(super::failure::from_creation(error));
                }
                Err(error) => return Err(ReceiveError::Deploy(outage::explain(&error))),
            }
        };
        if request.release.is_some() && request.release != made.release.id {
            let line = "       The app changed during the push: recreating the release";
            terminal.print_line(line).await;
            self.shown.clear();
        }
        let warnings = made.warnings.iter().map(|warning| format!("-----> WARN: {warning}"));
        let notes = made.notes.iter().chain(&made.server_note).chain(&made.volumes_note);
        let lines = Vec::from_iter(warnings.chain(notes.map(|note| format!("       {note}"))));
        for line in lines.iter().filter(|line| !self.shown.contains(line)) {
            terminal.print_line(line).await;
        }
        self.shown = lines;
        (request.release, request.base) = (made.release.id.clone(), made.base.clone());
        Ok(made)
    }

    /// Has a build kept whose release command failed. That failure is the error to report, so this one only warns.
    async fn keep(&mut self, terminal: &mut Terminal) {
        match self.send(BuildStep::Keep, terminal).await {
            Ok(kept) => print_kept_hint(self.context, &kept, terminal).await,
            Err(error) => {
                let line =
                    format!("-----> WARN: cannot keep the build: {}", outage::explain(&error));
                terminal.print_line(&line).await;
            }
        }
    }
}

async fn print_kept_hint(
    context: &StageContext<'_>,
    made: &BuildDeployment,
    terminal: &mut Terminal,
) {
    let app = &context.target.app;
    if !app.is_system() {
        let hint = registry_api::build::kept_hint(&app.name, made.is_first);
        terminal.print_line(&format!("hint: {hint}")).await;
        if let Some(command) =
            phase::postdeploy_command(context, &made.release).filter(|_| made.is_first)
        {
            let hint = "hint: the next attempt skips the postdeploy script if the app has a database or a volume";
            terminal.print_line(&format!("{hint}. To run it: {command}")).await;
        }
    }
}

async fn wait_for_others(
    context: &StageContext<'_>,
    replacement: Option<Replacement>,
    deadline: Instant,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let app = context.target.id.as_str();
    let mut replaced = None;
    let outcome = {
        let keep = |cancellation| replaced = Some(cancellation);
        let waited =
            context.controller.replace_running_deployment(app, replacement, deadline, keep);
        let mut waited = std::pin::pin!(waited);
        match timeout(UNNOTICED, &mut waited).await {
            Ok(outcome) => outcome,
            Err(_) => {
                let line = "       Waiting for another deployment of the app to finish...";
                terminal.print_line(line).await;
                waited.await
            }
        }
    };
    if let Some(replaced) = replaced {
        terminal.print_line(&format!("-----> {}", replaced.replacement_notice())).await;
    }
    outcome.map_err(|error| ReceiveError::Deploy(outage::explain(&error)))
}

/// A replacement may discard the kept build, or keep its own instead.
async fn canceled_hint(context: &StageContext<'_>, id: Option<DeploymentId>) -> String {
    if let Some(id) = id
        && let Ok(deployment) = context.controller.deployment(&id).await
        && deployment.cancellation.is_some_and(|it| it.replacement.is_none())
    {
        let app = &context.target.app.name;
        return format!("hint: the build is kept. To deploy it: flynn -a {app} redeploy");
    }
    "hint: to deploy this code, push again".to_owned()
}

/// Follows the deployment to its end.
async fn follow(
    context: &StageContext<'_>,
    made: &BuildDeployment,
    deployment: Deployment,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let counts = &made.first_counts;
    let initial = if counts.keys().eq([WEB]) { "web job" } else { "jobs" };
    if !counts.is_empty() {
        let counts: Vec<String> =
            counts.iter().map(|(name, count)| format!("{name}={count}")).collect();
        terminal
            .print_line(&format!("=====> Scaling initial release to {}", counts.join(" ")))
            .await;
        terminal.print_line(&format!("-----> Waiting for initial {initial} to start...")).await;
    }
    let id = deployment.id.clone();
    if let Err(failure) = deploy::follow(context, deployment, terminal).await? {
        if failure.is_canceled {
            terminal.print_line(&canceled_hint(context, id).await).await;
            return Err(ReceiveError::Deploy(failure.error));
        }
        let is_web = failure.process_type == WEB || counts.keys().eq([WEB]);
        let (reason, failure) = deploy::explain(context, &made.release, failure, terminal).await;
        if let Some(failure) = &failure
            && matches!(failure.kind, FailureKind::WrongPort | FailureKind::LoopbackOnly)
        {
            terminal.print_line(&format!("hint: {}", failure.hint)).await;
        }
        print_kept_hint(context, made, terminal).await;
        let text = match is_web && !counts.is_empty() {
            true => reasons::join("Initial web job failed to start", &reason),
            false => ReceiveError::Deploy(reason).to_string(),
        };
        let error = ReceiveError::JobStart { text, failure };
        if counts.is_empty() {
            return Err(error);
        }
        let zeros: Vec<String> = counts.keys().map(|name| format!("{name}=0")).collect();
        let zeros = zeros.join(" ");
        terminal
            .print_line(&format!(
                "-----> WARN: scaling initial release down to {zeros} due to error"
            ))
            .await;
        return Err(error);
    }
    if !counts.is_empty() {
        terminal.print_line(&format!("=====> Initial {initial} started")).await;
    }
    Ok(())
}
