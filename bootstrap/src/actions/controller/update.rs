//! Updates one component. Only what changed between the versions is applied to the current release, so an operator's
//! changes are preserved. The controller deploys the result and rolls back if it fails.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{
    AppUpdate, Client, Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType,
    ProcessType, Release, Strategy, with_defaults,
};
use host_api::HostClient;
use kit_ids::ReleaseId;
use tokio::time::Instant;

use super::super::run_app::{Plan, image};
use super::super::{ActionError, Context, call};
use super::baseline::{Baseline, depends_on_version};
use super::{client, create_artifact, engines, formation, in_place, keys, wait_for_jobs};
use crate::cluster::Host;
use crate::engine::UpdateMode;
use crate::reservations::merge;
use crate::steps::{Action, AppSpec};
use crate::values::resolve_env;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for a deployment that is already in progress.
pub(super) const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(600);
const NEEDS_RESTART: &str = "PostgreSQL was not updated and still runs the old version. With servers on fewer than \
     three hosts, updating it makes all databases unavailable for a few seconds. At a quiet time, run: \
     flynn-host update --restart-database";

/// The result of refreshing a completed step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// It is up to date.
    None,
    /// It is outdated, and this run is only a check.
    Differs,
    /// It was updated by this run.
    Made,
    /// It was left outdated, for this reason.
    Kept(String),
}

/// Repeats a step if its result depends on the version.
pub(crate) async fn refresh(
    action: &Action,
    mut context: Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    match action {
        Action::DeployApp(spec) if spec.provider.is_some() || spec.is_server_template() => {
            let own = refresh_app(spec, &mut context, mode).await?;
            let image = image(spec.image, &this_host(&context).await?).await?;
            let resources = engines::refresh_resources(spec, &image, &context, mode).await?;
            Ok(if resources == Change::None { own } else { resources })
        }
        Action::RunApp(spec) | Action::DeployApp(spec) => {
            refresh_app(spec, &mut context, mode).await
        }
        Action::CreateArtifact { image } => refresh_image(image, context, mode).await,
        Action::RequireEnv(_)
        | Action::ResourceCheck(_)
        | Action::Restore
        | Action::RestoreResources
        | Action::WaitHosts
        | Action::GenRandom(_)
        | Action::GenTlsCert(_)
        | Action::Wait(_)
        | Action::AddApp(_)
        | Action::ScaleApp { .. }
        | Action::AddProvider { .. }
        | Action::AddSshRoute
        | Action::AddRoute(_) => Ok(Change::None),
    }
}

/// The local host has this version's images; others may still have older ones.
async fn this_host(context: &Context<'_>) -> Result<[Host; 1], ActionError> {
    let client = HostClient::new(&context.options.local_host_url);
    let client = client.map_err(call("connecting to this host"))?;
    let status = client.status().await.map_err(call("querying this host"))?;
    Ok([Host { id: status.id, ip: String::new(), client, architecture: status.architecture }])
}

/// Future builds and slugs use the new image.
async fn refresh_image(
    name: &'static str,
    mut context: Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    let mut hosts = Vec::from(this_host(&context).await?);
    // Only other hosts may have the build images.
    hosts.extend_from_slice(context.hosts);
    let wanted = image(name, &hosts).await?;
    let known = context.record.field(context.step, "ID").map(str::to_owned);
    let client = client(&context).await?;
    if let Some(id) = known.and_then(|id| id.parse().ok())
        && client.artifact(&id).await.is_ok_and(|known| known.hashes == wanted.hashes)
    {
        return Ok(Change::None);
    }
    if mode == UpdateMode::Check {
        return Ok(Change::Differs);
    }
    context.hosts = &hosts;
    create_artifact(name, &mut context).await?;
    Ok(Change::Made)
}

async fn refresh_app(
    spec: &AppSpec,
    context: &mut Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    let mut plan: Plan =
        context.record.data(context.step)?.ok_or(ActionError::NotRun(context.step))?;
    let client = client(context).await?;
    let failed = || call(format!("querying the controller for {}", spec.name));
    if mode == UpdateMode::Apply {
        // The deployment of an interrupted update continues in the controller.
        let deadline = Instant::now() + DEPLOYMENT_TIMEOUT;
        client.wait_for_running_deployment(spec.name, deadline).await.map_err(failed())?;
    }
    let current = client.app_release(spec.name).await.map_err(failed())?;
    let artifact = image(spec.image, &this_host(context).await?).await?;
    let env = own_env(spec, (&plan.release, &current), context)?;
    let processes = processes(spec, context)?;
    let mut next = current.clone();
    change_env(&mut next.env, &plan.release.env, &env);
    next.env.extend(keys::next_lists(spec, &current.env, &client, context).await?);
    if context.options.replace_store {
        crate::store::replace(&mut next.env, context.options);
    }
    change_processes(&mut next.processes, &plan.release.processes, &processes);
    if next == current && runs_image(&current, &artifact, &client).await? {
        if mode == UpdateMode::Apply {
            in_place::finish(spec.name, &client).await?;
            start_skipped_types(spec, &mut plan, &current, &client, context).await?;
        }
        return Ok(Change::None);
    }
    let app = client.app(spec.name).await.map_err(failed())?;
    if !context.options.restart_database && engines::needs_restart(&app, &client).await? {
        return Ok(Change::Kept(engines::restart_notice(spec.name)));
    }
    let restarts_database = has_too_few_servers(spec, &current, &client).await?;
    let is_resuming = app.is_updating();
    if restarts_database && !context.options.restart_database && !is_resuming {
        return Ok(Change::Kept(NEEDS_RESTART.to_owned()));
    }
    if mode == UpdateMode::Check {
        return Ok(Change::Differs);
    }
    let known = client.create_artifact(&artifact).await.map_err(failed())?;
    // An engine may have added layers that it fetched.
    let added = current.artifacts.iter().skip(1).filter(|_| spec.provider.is_some());
    next.artifacts = known.id.iter().chain(added).cloned().collect();
    next.id = Some(ReleaseId::random());
    next.created_at = None;
    // This is what the next version compares with.
    plan.release.env.extend(env);
    plan.release.processes = processes;
    Baseline::new(spec, &plan.release).write(&mut next)?;
    let strategy = AppUpdate { strategy: Some(spec.strategy), ..AppUpdate::default() };
    client.update_app(spec.name, &strategy).await.map_err(failed())?;
    if restarts_database || spec.strategy == Strategy::DiscoverdMeta {
        in_place::deploy(spec.name, (&current, &next), &[known], &client, context).await?;
    } else {
        deploy(spec.name, &next, &current, &client).await?;
    }
    plan.release.id.clone_from(&next.id);
    plan.artifacts = vec![artifact];
    let new = new_types(spec, &current, context.options.is_singleton());
    start_types(spec, &mut plan, new, &client, context).await?;
    context.record.store(context.step, &plan)?;
    Ok(Change::Made)
}

/// Whether the app is the controller's database, and would be unavailable while a server is replaced.
async fn has_too_few_servers(
    spec: &AppSpec,
    current: &Release,
    client: &Client,
) -> Result<bool, ActionError> {
    if spec.strategy != Strategy::Sirenia || spec.provider.is_some() {
        return Ok(false);
    }
    let servers = current.env.get("SIRENIA_PROCESS").cloned().unwrap_or_default();
    if counts(spec.name, current, client)
        .await?
        .get(&servers)
        .is_none_or(|count| *count < engines::MIN_SERVERS)
    {
        return Ok(true);
    }
    let database = client.database_cluster(spec.name).await;
    Ok(database.map_err(call(format!("reading the servers of {}", spec.name)))?.lacks_hosts())
}

/// How many jobs of each process type an app's release has.
pub(super) async fn counts(
    app: &str,
    release: &Release,
    client: &Client,
) -> Result<BTreeMap<String, u32>, ActionError> {
    let id = release.id.as_ref().ok_or(ActionError::NotRun("release"))?;
    match client.formation(app, id).await {
        Ok(formation) => Ok(formation.processes.unwrap_or_default()),
        // A release that was deployed without jobs has none.
        Err(error) if error.is_not_found() => Ok(BTreeMap::new()),
        Err(error) => Err(call(format!("reading the formation of {app}"))(error)),
    }
}

pub(super) async fn runs_image(
    release: &Release,
    wanted: &controller_api::Artifact,
    client: &Client,
) -> Result<bool, ActionError> {
    let Some(id) = release.artifacts.first() else { return Ok(false) };
    let known = client.artifact(id).await.map_err(call("reading an image from the controller"))?;
    Ok(known.hashes == wanted.hashes)
}

/// The variables that this version sets. Secrets and settings of the installation are set only if they are new.
fn own_env(
    spec: &AppSpec,
    (planned, current): (&Release, &Release),
    context: &Context<'_>,
) -> Result<BTreeMap<String, String>, ActionError> {
    let is_new = |name: &str| !planned.env.contains_key(name) && !current.env.contains_key(name);
    let mut own = spec.env.clone();
    own.retain(|(name, value)| depends_on_version(value) || is_new(name));
    let host_ips = context.host_ips();
    Ok(resolve_env(&own, context.inputs(&host_ips))?)
}

fn processes(
    spec: &AppSpec,
    context: &Context<'_>,
) -> Result<BTreeMap<String, ProcessType>, ActionError> {
    let host_ips = context.host_ips();
    let mut all = BTreeMap::new();
    for process in &spec.processes {
        let env = resolve_env(&process.env, context.inputs(&host_ips))?;
        all.insert(process.name.to_owned(), ProcessType { env, ..process.process.clone() });
    }
    Ok(all)
}

/// Applies the variables whose planned value changed between the versions.
fn change_env(
    env: &mut BTreeMap<String, String>,
    before: &BTreeMap<String, String>,
    now: &BTreeMap<String, String>,
) {
    let changed = now.iter().filter(|(name, value)| before.get(*name) != Some(value));
    env.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
}

/// Replaces the process types whose definition changed, preserving an operator's limits and mounts.
fn change_processes(
    processes: &mut BTreeMap<String, ProcessType>,
    before: &BTreeMap<String, ProcessType>,
    now: &BTreeMap<String, ProcessType>,
) {
    for (name, wanted) in now {
        let planned = before.get(name);
        if planned == Some(wanted) {
            continue;
        }
        let mut next = wanted.clone();
        if let (Some(current), Some(planned)) = (processes.get(name), planned) {
            next.resources = if planned.resources == wanted.resources {
                current.resources.clone()
            } else {
                with_defaults(merge(&planned.resources, &current.resources, &wanted.resources))
            };
            if planned.mounts == wanted.mounts {
                next.mounts.clone_from(&current.mounts);
            }
        }
        processes.insert(name.clone(), next);
    }
    processes.retain(|name, _| now.contains_key(name) || !before.contains_key(name));
}

/// Deploys a release, and waits until it runs.
pub(super) async fn deploy(
    app: &str,
    next: &Release,
    current: &Release,
    client: &Client,
) -> Result<(), ActionError> {
    let deploying = || call(format!("deploying {app}"));
    let made = client.create_release(next).await.map_err(deploying())?;
    let id = made.id.ok_or(ActionError::NotRun("release"))?;
    let counts = BTreeMap::new();
    let deployment = client.deploy_from(app, &id, current.id.as_ref(), &counts).await;
    let mut deployment = deployment.map_err(deploying())?;
    while deployment.finished_at.is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let id = deployment.id.as_ref().ok_or(ActionError::NotRun("deployment"))?;
        deployment = client.deployment(id).await.map_err(deploying())?;
    }
    if deployment.status != Some(DeploymentStatus::Failed) {
        return Ok(());
    }
    let reason = reason(app, &deployment, client).await;
    Err(ActionError::RolledBack { app: app.to_owned(), reason })
}

/// The error of a failed deployment, from the controller's events.
async fn reason(app: &str, deployment: &Deployment, client: &Client) -> String {
    let id = deployment.id.as_ref().map(ToString::to_string).unwrap_or_default();
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(&id);
    let events = client.events(&filter, Some(10)).await.unwrap_or_default();
    let errors = events.iter().filter_map(|event| event.data_as::<DeploymentEvent>().ok());
    let reason = errors.map(|event| event.error).find(|error| !error.is_empty());
    reason.unwrap_or_else(|| format!("see `flynn -a {app} deployment` for details"))
}

/// The planned counts of the process types that `previous` does not have.
fn new_types(spec: &AppSpec, previous: &Release, singleton: bool) -> BTreeMap<String, u32> {
    let new = spec.processes.iter().filter(|it| !previous.processes.contains_key(it.name));
    new.map(|process| (process.name.to_owned(), process.count.per_formation(singleton))).collect()
}

/// Starts new process types that a run left unscaled because it was killed during the deployment.
async fn start_skipped_types(
    spec: &AppSpec,
    plan: &mut Plan,
    current: &Release,
    client: &Client,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let releases = client.app_releases(spec.name).await;
    let releases = releases.map_err(call(format!("listing the releases of {}", spec.name)))?;
    let mut older = releases.iter().skip_while(|release| release.id != current.id);
    let Some(previous) = older.nth(1) else { return Ok(()) };
    let mut new = new_types(spec, previous, context.options.is_singleton());
    if !new.is_empty() {
        let scaled = counts(spec.name, current, client).await?;
        new.retain(|name, count| *count > 0 && !scaled.contains_key(name));
    }
    start_types(spec, plan, new, client, context).await
}

/// Adds process types to the formation of the plan's release, and waits for their jobs.
async fn start_types(
    spec: &AppSpec,
    plan: &mut Plan,
    new: BTreeMap<String, u32>,
    client: &Client,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    if new.is_empty() {
        return Ok(());
    }
    let mut counts = counts(spec.name, &plan.release, client).await?;
    counts.extend(new.clone());
    plan.processes.extend(new.clone());
    formation(plan, counts, client).await?;
    wait_for_jobs(plan, new, client, context).await
}

#[cfg(test)]
mod tests {
    use controller_api::Resources;
    use host_api::ResourceKind;

    use super::*;

    fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn only_variables_changed_by_the_version_are_updated() {
        let before = texts(&[("IMAGE", "one"), ("LISTEN_IP", "0.0.0.0")]);
        let now = texts(&[("IMAGE", "two"), ("LISTEN_IP", "0.0.0.0"), ("NEW", "yes")]);
        let mut env = texts(&[("IMAGE", "one"), ("LISTEN_IP", "192.0.2.1"), ("DEBUG", "1")]);
        change_env(&mut env, &before, &now);
        let want = [("IMAGE", "two"), ("LISTEN_IP", "192.0.2.1"), ("DEBUG", "1"), ("NEW", "yes")];
        assert_eq!(env, texts(&want));
    }

    #[test]
    fn operator_limits_survive_a_process_change() {
        let process = |arg: &str, memory: i64| {
            let mut resources = Resources::default();
            resources.set(ResourceKind::Memory, Some(memory), Some(memory));
            ProcessType { args: vec![arg.to_owned()], resources, ..ProcessType::default() }
        };
        let of = |pairs: &[(&str, ProcessType)]| -> BTreeMap<String, ProcessType> {
            pairs.iter().map(|(name, process)| ((*name).to_owned(), process.clone())).collect()
        };
        let before = of(&[("web", process("old", 1)), ("gone", process("old", 1))]);
        let now = of(&[("web", process("new", 1)), ("more", process("new", 1))]);
        let mut processes = before.clone();
        processes.insert("web".to_owned(), process("old", 5));
        processes.insert("own".to_owned(), process("own", 1));
        change_processes(&mut processes, &before, &now);
        let want =
            [("web", process("new", 5)), ("more", process("new", 1)), ("own", process("own", 1))];
        assert_eq!(processes, of(&want));
    }

    #[test]
    fn operator_limits_survive_a_new_reservation() {
        let web = |request: i64, limit: i64| {
            let mut resources = Resources::default();
            resources.set(ResourceKind::Memory, Some(request << 20), Some(limit << 20));
            let resources = with_defaults(resources);
            BTreeMap::from([(
                "web".to_owned(),
                ProcessType { resources, ..ProcessType::default() },
            )])
        };
        let mut processes = web(2048, 2048);
        change_processes(&mut processes, &web(1024, 1024), &web(16, 1024));
        assert_eq!(processes, web(16, 2048));
    }
}
