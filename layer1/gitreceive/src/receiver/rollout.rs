//! From a slug to a running release. The release is made of the app's current one as it is after the build:
//! what was configured meanwhile stays. When another release becomes current before the deployment begins,
//! the controller refuses it and the release is made again.

use std::pin::Pin;
use std::time::Duration;

use controller_api::{
    AppUpdate, Artifact, Client, DeployRefusal as _, DeploymentStatus, ProcessCounts, Release,
    Strategy, free_service_name, service_name, taken_service,
};
use kit_http::ClientError;
use kit_ids::{ArtifactId, ReleaseId};
use tokio::time::{Instant, timeout};

use super::method::Method;
use super::{
    Push, ReceiveError, StageContext, app_json, current_release, deploy, phase, release, unless,
};
use crate::outage;
use crate::terminal::Terminal;

/// How long other deployments of the app are waited for.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// How long that needs no word.
const UNNOTICED: Duration = Duration::from_secs(2);

/// What people know the serving process type as.
const WEB: &str = "web";

/// Makes the release, runs its release command, stores the repository and deploys.
pub(super) async fn run(
    context: &StageContext<'_>,
    slug: &ArtifactId,
    push: Option<Push<'_>>,
    terminal: &mut Terminal,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), ReceiveError> {
    let deadline = Instant::now() + TIMEOUT;
    let artifact = context.platform.artifact(slug).await.map_err(ReceiveError::Slug)?;
    terminal.print_line("-----> Creating release...").await;
    let mut to_store = push;
    let mut commanded = None;
    let made = loop {
        let making = make(context, &artifact, deadline, terminal);
        let made = unless(shutdown.as_mut(), making).await?;
        // Once, unless it ran with another environment than the one that is deployed.
        if commanded.as_ref() != Some(&made.release.env) {
            let new = (&made.id, &made.release);
            phase::run(context, new, terminal, shutdown.as_mut()).await?;
            commanded = Some(made.release.env.clone());
        }
        let deploying = async {
            set_strategy(&context.controller, context, made.strategy).await?;
            // Nothing long may come between the two: see `record`.
            if let Some(push) = to_store.take() {
                push.store(slug).await?;
            }
            start(context, &made, terminal).await
        };
        let deployed = unless(shutdown.as_mut(), deploying).await;
        if deployed.is_err()
            && let Err(error) = restore_strategy(context, &made).await
        {
            tracing::warn!(%error, "cannot restore the deployment strategy");
        }
        match (deployed, push) {
            (Ok(true), _) => break made,
            (Ok(false), _) => {}
            (Err(error @ (ReceiveError::Deploy(_) | ReceiveError::FirstJob(_))), Some(push)) => {
                push.forget().await;
                return Err(error);
            }
            (Err(error), _) => return Err(error),
        }
        terminal.print_line("       The app changed during the push: recreating the release").await;
    };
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
    if context.target.is_new() {
        phase::postdeploy(context, (&made.id, &made.release), terminal, shutdown).await;
    }
    Ok(())
}

/// Only a deployed release records that `app.json` set the strategy, so a failed push undoes the change. If the push
/// was only interrupted, its deployment continues and keeps the strategy.
async fn restore_strategy(
    context: &StageContext<'_>,
    made: &CreatedRelease,
) -> Result<(), ReceiveError> {
    let Some(previous) = made.strategy.and(context.target.app.strategy) else { return Ok(()) };
    // The person who pushed may have lost access.
    let controller = &context.platform;
    let deployments = controller.deployments(context.target.id.as_str()).await;
    let deployments = deployments.map_err(|error| ReceiveError::Deploy(outage::explain(&error)))?;
    let continues = deployments.iter().any(|deployment| {
        deployment.new_release.as_ref() == Some(&made.id)
            && deployment.status != Some(DeploymentStatus::Failed)
    });
    if continues { Ok(()) } else { set_strategy(controller, context, Some(previous)).await }
}

const NO_WEB: &str = "-----> WARN: there is no web process, so the app will not serve HTTP requests. If it has a server, add \
    the line `web: COMMAND` to a file named Procfile";

fn serves(release: &Release) -> bool {
    release.processes.keys().any(|name| name == WEB || name.ends_with("-web"))
}

/// A release that was made, and the one it is based on.
struct CreatedRelease {
    id: ReleaseId,
    release: Release,
    base: Option<ReleaseId>,
    /// What to start, where nobody has ever said how many processes the app should have.
    first_counts: ProcessCounts,
    /// The strategy to give the app before the deployment.
    strategy: Option<Strategy>,
}

async fn wait_for_others(
    context: &StageContext<'_>,
    deadline: Instant,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let app = context.target.id.as_str();
    let mut waited = std::pin::pin!(context.controller.wait_for_running_deployment(app, deadline));
    let outcome = match timeout(UNNOTICED, &mut waited).await {
        Ok(outcome) => outcome,
        Err(_) => {
            terminal
                .print_line("       Waiting for another deployment of the app to finish...")
                .await;
            waited.await
        }
    };
    outcome.map_err(|error| ReceiveError::Deploy(outage::explain(&error)))
}

async fn make(
    context: &StageContext<'_>,
    artifact: &Artifact,
    deadline: Instant,
    terminal: &mut Terminal,
) -> Result<CreatedRelease, ReceiveError> {
    wait_for_others(context, deadline, terminal).await?;
    let current = current_release(&context.controller, &context.target.id).await?;
    let base = current.as_ref().and_then(|release| release.id.clone());
    let mut release = release::of_artifact(context, current.as_ref(), artifact)?;
    let strategy = apply_settings(context, &mut release, terminal).await;
    let mut first_counts = app_json::first_counts(&context.app_json, &release);
    let is_image = context.method != Method::Buildpack;
    if is_image && !context.app_json.formation.contains_key(WEB) {
        first_counts.remove(WEB);
        let of_image = registry_api::first_counts(&release, artifact).into_iter();
        first_counts
            .extend(of_image.filter(|(name, _)| !context.app_json.formation.contains_key(name)));
    }
    let is_scaled = match &base {
        Some(base) if is_image || !first_counts.is_empty() => has_formation(context, base).await?,
        Some(_) | None => false,
    };
    if is_image {
        let text = registry_api::explain_server(
            &release,
            artifact,
            Some(&first_counts).filter(|_| !is_scaled),
        );
        terminal.print_line(&format!("       {text}")).await;
    }
    if is_scaled {
        first_counts.clear();
    }
    if let Some(text) = registry_api::explain_new_volumes(current.as_ref(), &release) {
        terminal.print_line(&format!("       {text}")).await;
    }
    let (id, release) = create(context, release).await?;
    Ok(CreatedRelease { id, release, base, first_counts, strategy })
}

/// Applies the settings of `app.json` to the release, and returns the app's new strategy.
async fn apply_settings(
    context: &StageContext<'_>,
    release: &mut Release,
    terminal: &mut Terminal,
) -> Option<Strategy> {
    let strategy = context.target.app.strategy.unwrap_or(Strategy::AllAtOnce);
    let applied = context.process_settings.apply(release, strategy);
    for note in &applied.notes {
        terminal.print_line(note).await;
    }
    applied.strategy
}

async fn set_strategy(
    controller: &Client,
    context: &StageContext<'_>,
    strategy: Option<Strategy>,
) -> Result<(), ReceiveError> {
    if strategy.is_some() {
        let update = AppUpdate { strategy, ..AppUpdate::default() };
        let updated = controller.update_app(context.target.id.as_str(), &update).await;
        updated.map_err(ReceiveError::Strategy)?;
    }
    Ok(())
}

async fn has_formation(
    context: &StageContext<'_>,
    release: &ReleaseId,
) -> Result<bool, ReceiveError> {
    match context.controller.formation(context.target.id.as_str(), release).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(ReceiveError::Deploy(outage::explain(&error))),
    }
}

/// Makes the release, under other names of services where another app has the usual ones.
async fn create(
    context: &StageContext<'_>,
    mut release: Release,
) -> Result<(ReleaseId, Release), ReceiveError> {
    loop {
        let error = match context.controller.create_release(&release).await {
            Ok(made) => {
                release.number = made.number;
                return Ok((made.id.ok_or(ReceiveError::NoId)?, release));
            }
            Err(error) => error,
        };
        if !rename_service(&context.target.app.name, &mut release, &error) {
            return Err(ReceiveError::CreateRelease(error));
        }
    }
}

/// False when the error is not about a service that this crate named.
fn rename_service(app: &str, release: &mut Release, error: &ClientError) -> bool {
    let Some(taken) = taken_service(error) else { return false };
    let named = release
        .processes
        .iter_mut()
        .find(|(name, process)| process.service == taken && service_name(app, name) == taken);
    let Some((name, process)) = named else { return false };
    let free = free_service_name(app, name);
    for service in process.ports.iter_mut().filter_map(|port| port.service.as_mut()) {
        if service.name == taken {
            service.name.clone_from(&free);
        }
    }
    process.service = free;
    true
}

/// Deploys it to the end. False when it has to be made again.
async fn start(
    context: &StageContext<'_>,
    made: &CreatedRelease,
    terminal: &mut Terminal,
) -> Result<bool, ReceiveError> {
    let counts = &made.first_counts;
    let app = context.target.id.as_str();
    let begun = context.controller.deploy_from(app, &made.id, made.base.as_ref(), counts).await;
    let deployment = match begun {
        Ok(deployment) => deployment,
        Err(error) if error.is_conflict() || error.is_deploy_in_progress() => return Ok(false),
        Err(error) => return Err(ReceiveError::Deploy(outage::explain(&error))),
    };
    let initial = if counts.keys().eq([WEB]) { "web job" } else { "jobs" };
    if !counts.is_empty() {
        let counts: Vec<String> =
            counts.iter().map(|(name, count)| format!("{name}={count}")).collect();
        terminal
            .print_line(&format!("=====> Scaling initial release to {}", counts.join(" ")))
            .await;
        terminal.print_line(&format!("-----> Waiting for initial {initial} to start...")).await;
    }
    if let Err(failure) = deploy::follow(context, deployment, terminal).await? {
        let is_web = failure.process_type == WEB || counts.keys().eq([WEB]);
        let reason = deploy::explain(context, &made.id, failure, terminal).await;
        if let Some(hint) =
            registry_api::port_hint(&reason).filter(|_| context.method != Method::Buildpack)
        {
            terminal.print_line(&format!("hint: {hint}")).await;
        }
        if counts.is_empty() {
            return Err(ReceiveError::Deploy(reason));
        }
        let zeros: Vec<String> = counts.keys().map(|name| format!("{name}=0")).collect();
        let zeros = zeros.join(" ");
        terminal
            .print_line(&format!(
                "-----> WARN: scaling initial release down to {zeros} due to error"
            ))
            .await;
        return Err(if is_web {
            ReceiveError::FirstJob(reason)
        } else {
            ReceiveError::Deploy(reason)
        });
    }
    if !counts.is_empty() {
        terminal.print_line(&format!("=====> Initial {initial} started")).await;
    }
    Ok(true)
}
