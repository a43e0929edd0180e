//! The settings of a discoverd on etcd. They are variables of its jobs, and are tried before a job gets them.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::META_APP_NAME;
use discoverd_api::{STORE_CLUSTER_VARIABLE, STORE_HEAD_KEY, STORE_VARIABLE};
use kit_etcd::{Client, Credentials, EtcdError, Operation, Settings, SettingsError};
use serde_json::Value as Json;

use crate::cluster;
use crate::engine::BootstrapError;
use crate::options::Options;
use crate::record::Record;

type Env = BTreeMap<String, String>;

/// Written and deleted to check the permissions. It expires if the check is interrupted.
const PROBE_KEY: &str = "probe";
const PROBE_TTL: Duration = Duration::from_secs(10);

/// Why a store cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("{0} is set, but no store is given: add --store")]
    NoUrl(String),
    #[error("cannot use the store")]
    Etcd(#[from] EtcdError),
    #[error(
        "etcd has keys with the prefix {0} already: choose another prefix. If they are from a cluster that no \
         longer runs, delete them with `etcdctl del --prefix {0}`"
    )]
    Occupied(String),
    #[error(
        "etcd does not have this cluster's data under the prefix {0}: check the endpoints and the prefix"
    )]
    OtherData(String),
    #[error(
        "discoverd does not run on etcd here, and a cluster cannot change its kind of store: restore a backup \
         on empty hosts with --store"
    )]
    NotEtcd,
    #[error(
        "discoverd was started with other settings for its store: omit them, or change them with \
         `flynn-host set-store`"
    )]
    Different,
}

pub(crate) fn is_setting(name: &str) -> bool {
    name.starts_with(STORE_VARIABLE)
}

/// The settings that an operator gives.
fn given(env: &Env) -> Env {
    let is_given = |name: &str, value: &str| {
        is_setting(name) && name != STORE_CLUSTER_VARIABLE && !value.is_empty()
    };
    env.clone().into_iter().filter(|(name, value)| is_given(name, value)).collect()
}

/// Before discoverd first starts: checks that the prefix is unused and writable, and chooses the cluster's ID. Returns
/// the store's URL if it did so.
pub(crate) async fn prepare(options: &mut Options) -> Result<Option<String>, BootstrapError> {
    // An ID from the environment might be that of another cluster.
    options.env.remove(STORE_CLUSTER_VARIABLE);
    if given(&options.env).is_empty() {
        return Ok(None);
    }
    let settings = settings(&options.env)?;
    match started_with(options).await? {
        Some(env) if given(&env) == given(&options.env) => return Ok(None),
        Some(env) if env.contains_key(STORE_VARIABLE) => return Err(StoreError::Different.into()),
        Some(_) => return Err(StoreError::NotEtcd.into()),
        None => check_unused(&settings).await?,
    }
    options.env.insert(STORE_CLUSTER_VARIABLE.to_owned(), uuid::Uuid::new_v4().to_string());
    Ok(Some(settings.to_string()))
}

/// Before a running cluster gets new settings: checks that they lead to its data, and adds its ID.
pub(crate) async fn prepare_replacement(options: &mut Options) -> Result<(), BootstrapError> {
    let settings = settings(&options.env)?;
    let id = started_with(options).await?.and_then(|mut env| env.remove(STORE_CLUSTER_VARIABLE));
    let id = id.ok_or(StoreError::NotEtcd)?;
    check_owner(&settings, &id).await?;
    options.env.insert(STORE_CLUSTER_VARIABLE.to_owned(), id);
    Ok(())
}

/// Replaces all settings of the store in a release's environment.
pub(crate) fn replace(env: &mut Env, options: &Options) {
    env.retain(|name, _| !is_setting(name));
    env.extend(options.env.clone().into_iter().filter(|(name, _)| is_setting(name)));
}

fn settings(env: &Env) -> Result<Settings, StoreError> {
    let Some(url) = env.get(STORE_VARIABLE).filter(|url| !url.is_empty()) else {
        return Err(StoreError::NoUrl(given(env).into_keys().next().unwrap_or_default()));
    };
    Ok(Settings::new(url, &Credentials::from_env(STORE_VARIABLE, |name| env.get(name).cloned()))?)
}

/// The environment of the first host's discoverd, or else the one that an interrupted run has planned.
async fn started_with(options: &Options) -> Result<Option<Env>, BootstrapError> {
    if let Ok(host) = cluster::connect(&options.host_urls()[0]).await
        && let Ok(jobs) = host.client.active_jobs().await
        && let Some(found) =
            jobs.into_values().find(|active| active.job.meta(META_APP_NAME) == Some("discoverd"))
    {
        return Ok(Some(found.job.config.env));
    }
    let plan: Option<Json> = Record::open(&options.data_dir)?.data("discoverd")?;
    let env = |mut plan: Json| serde_json::from_value(plan["release"]["env"].take());
    Ok(plan.map(|plan| env(plan).unwrap_or_default()))
}

async fn check_unused(settings: &Settings) -> Result<(), StoreError> {
    let client = Client::new(settings.clone())?;
    if !client.is_empty().await? {
        return Err(StoreError::Occupied(settings.prefix()));
    }
    check_writable(&client).await
}

async fn check_owner(settings: &Settings, id: &str) -> Result<(), StoreError> {
    let client = Client::new(settings.clone())?;
    let head = client.get(STORE_HEAD_KEY).await?.unwrap_or_default();
    if !serde_json::from_slice::<Json>(&head).is_ok_and(|head| head["cluster"] == id) {
        return Err(StoreError::OtherData(settings.prefix()));
    }
    check_writable(&client).await
}

async fn check_writable(client: &Client) -> Result<(), StoreError> {
    let lease = client.grant(PROBE_TTL).await?;
    client.execute([Operation::Put { key: PROBE_KEY, value: b"", lease: Some(lease) }]).await?;
    Ok(client.revoke(lease).await?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const URL: &str = "etcd://flynn@192.0.2.21/flynn";

    #[tokio::test]
    async fn a_resumed_bootstrap_cannot_change_the_store() {
        let dir = tempfile::tempdir().unwrap();
        let given = json!({ STORE_VARIABLE: URL, "DISCOVERD_STORE_PASSWORD": "secret" });
        let mut options = Options::new(dir.path());
        options.local_host_url = "no host".to_owned();
        options.env = serde_json::from_value(given.clone()).unwrap();
        let (mut same, mut other) = (given.clone(), given);
        same[STORE_CLUSTER_VARIABLE] = "id".into();
        other["DISCOVERD_STORE_PASSWORD"] = "other".into();
        for (env, want) in [
            (same, None),
            (other, Some(StoreError::Different)),
            (json!({}), Some(StoreError::NotEtcd)),
        ] {
            let plan = json!({ "release": { "env": env } });
            Record::open(dir.path()).unwrap().store("discoverd", &plan).unwrap();
            let error = prepare(&mut options).await.err().map(|error| error.to_string());
            assert_eq!(error, want.map(|error| error.to_string()));
        }
        options.env.remove(STORE_VARIABLE);
        let error = prepare(&mut options).await.unwrap_err().to_string();
        assert_eq!(error, "DISCOVERD_STORE_PASSWORD is set, but no store is given: add --store");
    }
}
