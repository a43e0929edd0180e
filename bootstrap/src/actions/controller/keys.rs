//! The keys that components call each other with, and how an update replaces them without a failed request
//! (docs/adr/0024-cluster-key.md).
//!
//! A component uses the first key of its list and accepts all of them. The first keys of the controller's release are
//! the wanted ones. An update gives them to every component, and a verifier also keeps each key that another component
//! still uses. So the verifiers are deployed before their callers, and once more afterwards. On a platform of an
//! earlier version, the key to be replaced is the cluster key.

use std::collections::BTreeMap;

use controller_api::{Client, META_APP_NAME, META_TYPE};
use host_api::ActiveJob;
use tokio::time::Instant;

use super::super::random::random_text;
use super::super::{ActionError, Context, call};
use super::client;
use super::update::DEPLOYMENT_TIMEOUT;
use crate::cluster::Host;
use crate::engine::UpdateMode;
use crate::platform::{BUILD_KEY, CLUSTER_KEY, COMPONENT_KEY, KEY_LENGTH};
use crate::record::Record;
use crate::steps::{self, Action, AppSpec, Encoding};
use crate::values::Value;

/// The apps that check the keys of others.
pub(crate) const VERIFIERS: [&str; 3] = ["blobstore", "controller", "registry"];
/// The field of the step [`COMPONENT_KEY`] with the key that the running controllers accept.
const ACCEPTED: &str = "Accepted";

type Env = BTreeMap<String, String>;

/// The key with which a host calls the controller: one that all of its running jobs accept. That is the component key,
/// or the cluster key while a job of an earlier version runs.
pub fn controller_key<'a>(jobs: impl IntoIterator<Item = &'a ActiveJob>) -> Option<String> {
    let is_controller = |active: &&ActiveJob| {
        let is_running = !active.status.has_ended() && !active.force_stop;
        let is_web = active.job.meta(META_TYPE) == Some("web");
        is_running && is_web && active.job.meta(META_APP_NAME) == Some("controller")
    };
    let accepted = |active: &'a ActiveJob| -> Vec<&str> {
        let env = &active.job.config.env;
        list(env, "COMPONENT_KEY").chain(list(env, "AUTH_KEY")).collect()
    };
    let lists: Vec<_> = jobs.into_iter().filter(is_controller).map(accepted).collect();
    let first = lists.first()?;
    let common = first.iter().find(|key| lists.iter().all(|list| list.contains(key)));
    common.or(first.first()).map(|key| (*key).to_owned())
}

/// [`controller_key`] for the jobs of these hosts.
pub(crate) async fn running_key(hosts: &[Host]) -> Result<Option<String>, ActionError> {
    let mut jobs = Vec::new();
    for host in hosts {
        let active = host.client.active_jobs().await;
        let active = active.map_err(call(format!("listing the jobs of host {}", host.id)))?;
        jobs.extend(active.into_values());
    }
    Ok(controller_key(&jobs))
}

/// The key for this run's requests to the controller.
pub(super) fn own_key(record: &Record) -> Result<&str, ActionError> {
    let key = record.field(COMPONENT_KEY, ACCEPTED).or(record.field(COMPONENT_KEY, "Data"));
    key.ok_or(ActionError::NotRun(COMPONENT_KEY))
}

/// Makes this run use a key that the running controllers accept: a run on another host may have replaced it.
pub(super) async fn read_own_key(hosts: &[Host], record: &mut Record) -> Result<(), ActionError> {
    let recorded = own_key(record).ok().or(record.field(CLUSTER_KEY, "Data")).map(str::to_owned);
    let key = running_key(hosts).await?.or(recorded).ok_or(ActionError::NoController)?;
    Ok(record.set_field(COMPONENT_KEY, ACCEPTED, &key)?)
}

/// Prepares a bootstrap that has planned its controller already. If an earlier version did that, the controller knows
/// only the cluster key, so the remaining components get that one until the next update.
pub(crate) async fn resume(hosts: &[Host], record: &mut Record) -> Result<(), ActionError> {
    if record.data::<serde_json::Value>("controller")?.is_none() {
        return Ok(());
    }
    read_own_key(hosts, record).await?;
    let key = own_key(record)?.to_owned();
    for step in [COMPONENT_KEY, BUILD_KEY] {
        if !record.is_done(step) {
            record.set_field(step, "Data", &key)?;
            record.finish(step)?;
        }
    }
    Ok(())
}

/// Whether the controller refuses the cluster key that the platform was created or restored with.
pub(crate) async fn is_cluster_key_retired(context: &Context<'_>) -> bool {
    let key = context.record.field(CLUSTER_KEY, "Data");
    let Some(key) = key.filter(|_| context.record.is_done("controller-inception")) else {
        return false;
    };
    let http = context.http_with(super::CONTROLLER, |builder| builder.key(key)).await;
    let Ok(http) = http else { return false };
    let response = http.send_raw(kit_http::Request::get("/providers")).await;
    response.is_ok_and(|response| response.status() == http::StatusCode::UNAUTHORIZED)
}

/// Records the wanted keys of an update: the controller's, or new ones. Returns whether the blob store lacks them, in
/// which case it must be deployed before the controller, which calls it.
pub(crate) async fn choose(
    context: &mut Context<'_>,
    mode: UpdateMode,
) -> Result<bool, ActionError> {
    let client = client(context).await?;
    let failed = || call("reading the components' keys");
    if mode == UpdateMode::Apply {
        // The deployment of an interrupted update may be about to change them.
        let deadline = Instant::now() + DEPLOYMENT_TIMEOUT;
        client.wait_for_running_deployment("controller", deadline).await.map_err(failed())?;
    }
    let controller = client.app_release("controller").await.map_err(failed())?.env;
    let blobstore = client.app_release("blobstore").await.map_err(failed())?.env;
    let mut is_new = false;
    for (step, own, of_blobstore) in
        [(COMPONENT_KEY, "COMPONENT_KEY", "CONTROLLER_KEY"), (BUILD_KEY, "BUILD_KEY", "BUILD_KEY")]
    {
        let kept = list(&controller, own).next();
        let kept = kept.filter(|_| !context.options.replace_component_keys);
        let key = kept.map_or_else(|| random_text(KEY_LENGTH, Encoding::Hex), str::to_owned);
        is_new |= list(&blobstore, of_blobstore).all(|known| known != key);
        context.record.set_field(step, "Data", &key)?;
        context.record.finish(step)?;
    }
    Ok(is_new)
}

/// Switches this run to the wanted component key, which the controller has now.
pub(crate) fn use_wanted_key(record: &mut Record) -> Result<(), ActionError> {
    let key = record.field(COMPONENT_KEY, "Data").ok_or(ActionError::NotRun(COMPONENT_KEY))?;
    let key = key.to_owned();
    Ok(record.set_field(COMPONENT_KEY, ACCEPTED, &key)?)
}

/// The lists of keys for the next release of an app, whose current release has `current`.
pub(super) async fn next_lists(
    spec: &AppSpec,
    current: &Env,
    client: &Client,
    context: &Context<'_>,
) -> Result<Env, ActionError> {
    let mut in_use = Vec::new();
    if VERIFIERS.contains(&spec.name) {
        in_use = used_by_others(spec, client).await?;
        if spec.name == "controller" {
            in_use.push(own_key(context.record)?.to_owned());
        }
    }
    let mut lists = Env::new();
    for (name, value) in variables(spec) {
        lists.insert(name.to_owned(), next_list(&context.resolve(value)?, current, name, &in_use));
    }
    Ok(lists)
}

/// The wanted key, and those of the current keys that are in use.
fn next_list(wanted: &str, current: &Env, name: &str, in_use: &[String]) -> String {
    // Without BUILD_KEY, build tokens are signed with CONTROLLER_KEY.
    let name = if current.contains_key(name) { name } else { "CONTROLLER_KEY" };
    let is_kept = |key: &&str| *key != wanted && in_use.iter().any(|used| used == key);
    let keys: Vec<_> = [wanted].into_iter().chain(list(current, name).filter(is_kept)).collect();
    keys.join(",")
}

/// The keys that the current releases of the other components send or sign with.
async fn used_by_others(spec: &AppSpec, client: &Client) -> Result<Vec<String>, ActionError> {
    let failed = || call("reading the components' keys");
    let apps = client.apps().await.map_err(failed())?;
    let mut keys = Vec::new();
    for step in steps::all() {
        let (Action::RunApp(other) | Action::DeployApp(other)) = &step.action else { continue };
        let runs = |app: &controller_api::App| {
            app.name == other.name && app.is_system() && app.release.is_some()
        };
        if other.name == spec.name || variables(other).next().is_none() || !apps.iter().any(runs) {
            continue;
        }
        let env = client.app_release(other.name).await.map_err(failed())?.env;
        let first = |name: &str| list(&env, name).next().map(str::to_owned);
        keys.extend(first("CONTROLLER_KEY").or(first("COMPONENT_KEY")).or(first("AUTH_KEY")));
        keys.extend(first("BUILD_KEY"));
    }
    Ok(keys)
}

/// The variables of an app that hold the component key or the build key.
fn variables(spec: &AppSpec) -> impl Iterator<Item = (&'static str, &Value)> {
    let is_key =
        |value: &Value| matches!(value, Value::Made { step: COMPONENT_KEY | BUILD_KEY, .. });
    spec.env.iter().filter(move |(_, value)| is_key(value)).map(|(name, value)| (*name, value))
}

/// The keys in a comma-separated variable.
fn list<'a>(env: &'a Env, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let text = env.get(name).map_or("", String::as_str);
    text.split(',').map(str::trim).filter(|key| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(kind: &str, env: &serde_json::Value) -> ActiveJob {
        let metadata = json!({META_APP_NAME: "controller", META_TYPE: kind});
        let job = json!({"id": "host1-a", "config": {"env": env}, "metadata": metadata});
        serde_json::from_value(json!({"job": job, "status": 1})).unwrap()
    }

    #[test]
    fn a_host_uses_a_key_that_every_running_controller_accepts() {
        let web = |keys: &str| job("web", &json!({"AUTH_KEY": "root,x", "COMPONENT_KEY": keys}));
        for (jobs, want) in [
            (vec![web("")], Some("root")),
            (vec![web("new"), web("")], Some("root")),
            (vec![web("new"), job("", &json!({"AUTH_KEY": "root"}))], Some("new")),
            (vec![web("new,old"), web("old")], Some("old")),
            (vec![web("new,old"), web("new")], Some("new")),
            (vec![], None),
        ] {
            assert_eq!(controller_key(&jobs).as_deref(), want);
        }
    }

    #[test]
    fn a_verifier_keeps_only_its_keys_that_are_in_use() {
        let current = Env::from([("CONTROLLER_KEY".to_owned(), "root, unused,new".to_owned())]);
        let in_use = ["root", "new", "foreign"].map(str::to_owned);
        assert_eq!(next_list("new", &current, "CONTROLLER_KEY", &in_use), "new,root");
        assert_eq!(next_list("new", &current, "CONTROLLER_KEY", &[]), "new");
        assert_eq!(next_list("build", &current, "BUILD_KEY", &in_use[..1]), "build,root");
        // The controller knows the cluster key as such.
        let controller = Env::from([("AUTH_KEY".to_owned(), "root".to_owned())]);
        assert_eq!(next_list("new", &controller, "COMPONENT_KEY", &in_use), "new");
    }

    #[test]
    fn only_the_controller_gets_the_cluster_key() {
        for step in steps::all() {
            let (Action::RunApp(spec) | Action::DeployApp(spec)) = &step.action else { continue };
            let is_cluster_key = |value| matches!(value, &Value::Made { step: CLUSTER_KEY, .. });
            let has_it = spec.env.iter().any(|(_, value)| is_cluster_key(value));
            assert_eq!(has_it, spec.name == "controller", "{}", spec.name);
        }
    }
}
