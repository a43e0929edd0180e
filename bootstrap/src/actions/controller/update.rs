//! Brings one component of an earlier version to this one. What this version plans differently is changed in the current
//! release, so that an operator's own changes stay. The controller deploys the result, and returns to the old release
//! when the new one does not work.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{
    AppUpdate, Client, Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType,
    ProcessType, Release, Strategy,
};
use host_api::HostClient;
use kit_ids::ReleaseId;
use tokio::time::Instant;

use super::super::run_app::{Plan, image};
use super::super::{ActionError, Context, call};
use super::baseline::{Baseline, depends_on_version};
use super::{client, create_artifact, formation, in_place, until_up};
use crate::cluster::Host;
use crate::engine::UpdateMode;
use crate::steps::{Action, AppSpec};
use crate::values::resolve_env;

/// Between two looks at a deployment.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a deployment that is under way may take before another one begins.
const OTHERS: Duration = Duration::from_secs(600);
/// Database servers of which one can be replaced while the others go on.
const CHAIN: u32 = 3;
const NEEDS_RESTART: &str = "with servers on fewer than three hosts, all databases are unavailable for some seconds \
     during its update. At a quiet time, run: flynn-host update --restart-database";

/// What came of a step that an earlier run has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// This version would do it in the same way.
    None,
    /// This version would do it differently, and only that was asked.
    Differs,
    /// It was done as this version does it.
    Made,
    /// It was left as it is, for this reason.
    Kept(String),
}

/// Does a step again if its result depends on the version.
pub(crate) async fn refresh(
    action: &Action,
    context: Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    match action {
        Action::RunApp(spec) | Action::DeployApp(spec) => refresh_app(spec, context, mode).await,
        Action::CreateArtifact { image } => refresh_image(image, context, mode).await,
        Action::RequireEnv(_)
        | Action::ResourceCheck(_)
        | Action::Restore
        | Action::WaitHosts
        | Action::GenRandom(_)
        | Action::GenTlsCert(_)
        | Action::Wait(_)
        | Action::AddApp(_)
        | Action::ScaleApp { .. }
        | Action::AddProvider { .. }
        | Action::AddRoute(_) => Ok(Change::None),
    }
}

/// The image of this version is on this host; others may still have an older one.
async fn this_host(context: &Context<'_>) -> Result<[Host; 1], ActionError> {
    let client = HostClient::new(&context.options.local_host_url);
    let client = client.map_err(call("reaching this host"))?;
    let status = client.status().await.map_err(call("asking this host"))?;
    Ok([Host { id: status.id, ip: String::new(), client }])
}

/// Builds and slugs that begin from now on get the new image.
async fn refresh_image(
    name: &'static str,
    mut context: Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    let hosts = this_host(&context).await?;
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
    mut context: Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    let mut plan: Plan =
        context.record.data(context.step)?.ok_or(ActionError::NotRun(context.step))?;
    let client = client(&context).await?;
    let asking = || call(format!("asking the controller about {}", spec.name));
    if mode == UpdateMode::Apply {
        // The deployment of an interrupted update continues in the controller.
        let deadline = Instant::now() + OTHERS;
        client.wait_for_running_deployment(spec.name, deadline).await.map_err(asking())?;
    }
    let current = client.app_release(spec.name).await.map_err(asking())?;
    let artifact = image(spec.image, &this_host(&context).await?).await?;
    let env = own_env(spec, (&plan.release, &current), &context)?;
    let processes = processes(spec, &context)?;
    let mut next = current.clone();
    change_env(&mut next.env, &plan.release.env, &env);
    change_processes(&mut next.processes, &plan.release.processes, &processes);
    if next == current && runs_image(&current, &artifact, &client).await? {
        if mode == UpdateMode::Apply {
            in_place::finish(spec.name, &client).await?;
        }
        return Ok(Change::None);
    }
    let restarts_database = has_too_few_servers(spec, &current, &client).await?;
    let was_begun = client.app(spec.name).await.map_err(asking())?.is_updating();
    if restarts_database && !context.options.restart_database && !was_begun {
        return Ok(Change::Kept(NEEDS_RESTART.to_owned()));
    }
    if mode == UpdateMode::Check {
        return Ok(Change::Differs);
    }
    let known = client.create_artifact(&artifact).await.map_err(asking())?;
    next.artifacts = known.id.iter().cloned().collect();
    (next.id, next.artifact, next.created_at) = (Some(ReleaseId::random()), None, None);
    // This is what the next version compares with.
    plan.release.env.extend(env);
    plan.release.processes = processes;
    Baseline::new(spec, &plan.release).write(&mut next)?;
    let strategy = AppUpdate { strategy: Some(spec.strategy), ..AppUpdate::default() };
    client.update_app(spec.name, &strategy).await.map_err(asking())?;
    if restarts_database || spec.strategy == Strategy::DiscoverdMeta {
        in_place::deploy(spec.name, (&current, &next), &[known], &client, &mut context).await?;
    } else {
        deploy(spec.name, &next, &current, &client).await?;
    }
    plan.release.id.clone_from(&next.id);
    plan.artifacts = vec![artifact];
    start_new_types(spec, &mut plan, (&current, &next), &client, &context).await?;
    context.record.keep(context.step, &plan)?;
    Ok(Change::Made)
}

/// Whether the app is a database that has no server to go on while another one is replaced.
async fn has_too_few_servers(
    spec: &AppSpec,
    current: &Release,
    client: &Client,
) -> Result<bool, ActionError> {
    if spec.strategy != Strategy::Sirenia {
        return Ok(false);
    }
    let servers = current.env.get("SIRENIA_PROCESS").cloned().unwrap_or_default();
    if counts(spec.name, current, client).await?.get(&servers).is_none_or(|count| *count < CHAIN) {
        return Ok(true);
    }
    let database = client.database_cluster(spec.name).await;
    Ok(database.map_err(call(format!("reading the servers of {}", spec.name)))?.lacks_hosts())
}

/// How many jobs of each process type an app's release has.
async fn counts(
    app: &str,
    release: &Release,
    client: &Client,
) -> Result<BTreeMap<String, u32>, ActionError> {
    let id = release.id.as_ref().ok_or(ActionError::NotRun("release"))?;
    let formation = client.formation(app, id).await;
    let formation = formation.map_err(call(format!("asking how {app} is scaled")))?;
    Ok(formation.processes.unwrap_or_default())
}

async fn runs_image(
    release: &Release,
    wanted: &controller_api::Artifact,
    client: &Client,
) -> Result<bool, ActionError> {
    let Some(id) = release.artifacts.first() else { return Ok(false) };
    let known = client.artifact(id).await.map_err(call("asking the controller for an image"))?;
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
    Ok(resolve_env(&own, context.facts(&host_ips))?)
}

fn processes(
    spec: &AppSpec,
    context: &Context<'_>,
) -> Result<BTreeMap<String, ProcessType>, ActionError> {
    let host_ips = context.host_ips();
    let mut all = BTreeMap::new();
    for process in &spec.processes {
        let env = resolve_env(&process.env, context.facts(&host_ips))?;
        all.insert(process.name.to_owned(), ProcessType { env, ..process.process.clone() });
    }
    Ok(all)
}

/// Sets the variables that this version sets to something else than the earlier one.
fn change_env(
    env: &mut BTreeMap<String, String>,
    before: &BTreeMap<String, String>,
    now: &BTreeMap<String, String>,
) {
    let changed = now.iter().filter(|(name, value)| before.get(*name) != Some(value));
    env.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
}

/// Replaces the process types that this version describes differently; an operator's limits and mounts stay.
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
            if planned.resources == wanted.resources {
                next.resources = current.resources.clone();
            }
            if planned.mounts == wanted.mounts {
                next.mounts.clone_from(&current.mounts);
            }
        }
        processes.insert(name.clone(), next);
    }
    processes.retain(|name, _| now.contains_key(name) || !before.contains_key(name));
}

/// Deploys a release, and waits until it runs.
async fn deploy(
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
        tokio::time::sleep(PAUSE).await;
        let id = deployment.id.as_ref().ok_or(ActionError::NotRun("deployment"))?;
        deployment = client.deployment(id).await.map_err(deploying())?;
    }
    if deployment.status != Some(DeploymentStatus::Failed) {
        return Ok(());
    }
    let reason = reason(app, &deployment, client).await;
    Err(ActionError::RolledBack { app: app.to_owned(), reason })
}

/// What the controller says of a failed deployment.
async fn reason(app: &str, deployment: &Deployment, client: &Client) -> String {
    let id = deployment.id.as_ref().map(ToString::to_string).unwrap_or_default();
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(&id);
    let events = client.events(&filter, Some(10)).await.unwrap_or_default();
    let errors = events.iter().filter_map(|event| event.data_as::<DeploymentEvent>().ok());
    let reason = errors.map(|event| event.error).find(|error| !error.is_empty());
    reason.unwrap_or_else(|| format!("flynn -a {app} deployment says more"))
}

/// Starts the process types that the earlier version did not have.
async fn start_new_types(
    spec: &AppSpec,
    plan: &mut Plan,
    (before, now): (&Release, &Release),
    client: &Client,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let singleton = context.options.is_singleton();
    let new = spec.processes.iter().filter(|process| !before.processes.contains_key(process.name));
    let new: BTreeMap<_, _> = new
        .map(|process| (process.name.to_owned(), process.count.per_formation(singleton)))
        .collect();
    if new.is_empty() {
        return Ok(());
    }
    let mut counts = counts(spec.name, now, client).await?;
    counts.extend(new.clone());
    plan.processes.extend(new.clone());
    formation(plan, counts, client).await?;
    until_up(plan, new, client, context).await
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
    fn variables_that_the_version_changes_are_changed_and_no_others() {
        let before = texts(&[("IMAGE", "one"), ("LISTEN_IP", "0.0.0.0")]);
        let now = texts(&[("IMAGE", "two"), ("LISTEN_IP", "0.0.0.0"), ("NEW", "yes")]);
        let mut env = texts(&[("IMAGE", "one"), ("LISTEN_IP", "192.0.2.1"), ("DEBUG", "1")]);
        change_env(&mut env, &before, &now);
        let want = [("IMAGE", "two"), ("LISTEN_IP", "192.0.2.1"), ("DEBUG", "1"), ("NEW", "yes")];
        assert_eq!(env, texts(&want));
    }

    #[test]
    fn an_operators_limits_stay_when_a_process_changes() {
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
}
