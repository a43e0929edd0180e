//! The apps of resources in the controller. Every change can be repeated after an interruption.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use appliance_provider::{ApiError, Provider as _, RemovedResource, Result, Secret, failure};
use controller_api::{
    App, Client, ClientError, DatabaseEngine, DeploymentStatus, EnvChange, Formation,
    META_DATABASE, META_DATABASE_OF, META_DATABASE_REMOVED, META_SYSTEM_APP, Nanoseconds, Port,
    ProcessType, Release, Resources, ServerKind, Strategy, Timestamp, VolumeReq,
};
use host_api::ResourceKind;
use kit_ids::ReleaseId;
use uuid::Uuid;

use super::{POLL_INTERVAL, PROGRAM, Redis};
use crate::{ADMIN_PASSWORD_VARIABLE, PASSWORD_VARIABLE, PORT, SERVICE_VARIABLE};

const PROCESS: &str = "redis";
const PREFIX: &str = "redis-";
/// Metadata of a removed resource's app: how many servers it had, and its size.
const META_SERVERS: &str = "flynn-database-servers";
const META_BYTES: &str = "flynn-database-bytes";
const MEMORY_REQUEST: i64 = 64 << 20;
const MEMORY_LIMIT: i64 = 1 << 30;
const STOP_TIMEOUT: Nanoseconds = Nanoseconds(90_000_000_000);
/// How long to wait for a deletion, or for a deployment that somebody else started.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The name of a resource's app and service: `redis-<uuid>`.
#[derive(Debug)]
pub(super) struct Name(String);

impl Name {
    /// Parses `/clusters/<uuid>`.
    pub(super) fn from_id(id: &str) -> Result<Self> {
        let uuid = id.strip_prefix(Redis::PATH).and_then(|rest| rest.strip_prefix('/'));
        let uuid = uuid.and_then(|uuid| Uuid::try_parse(uuid).ok());
        let uuid = uuid.ok_or_else(|| ApiError::validation("id", "is invalid"))?;
        Ok(Self(format!("{PREFIX}{uuid}")))
    }

    pub(super) fn app(&self) -> &str {
        &self.0
    }

    pub(super) fn id(&self) -> String {
        format!("{}/{}", Redis::PATH, self.0.trim_start_matches(PREFIX))
    }
}

/// What a request chose for the servers of a new resource.
#[derive(Debug, Default)]
pub(super) struct NewServers {
    /// Without one, they are system jobs.
    pub team: Option<String>,
    /// The memory limit in bytes. It overrides that of `limits_of`.
    pub memory: Option<u64>,
    pub limits_of: Option<Name>,
}

#[derive(Debug)]
pub(super) struct Apps {
    pub controller: Client,
    /// The name of the provider's own app.
    pub provider: String,
}

impl Apps {
    pub(super) async fn own_release(&self) -> Result<Release> {
        self.controller.app_release(&self.provider).await.map_err(failed)
    }

    fn is_ours(&self, app: &App) -> bool {
        app.is_system() && app.meta.get(META_DATABASE_OF) == Some(&self.provider)
    }

    pub(super) async fn find(&self, name: &Name) -> Result<Option<App>> {
        match optional(self.controller.app(name.app()).await)? {
            Some(app) if !self.is_ours(&app) => {
                Err(ApiError::conflict(format!("the app {} is not a Redis resource", app.name)))
            }
            app => Ok(app),
        }
    }

    /// The current release of an existing resource.
    async fn release(&self, name: &Name) -> Result<Release> {
        let id = self.find(name).await?.and_then(|app| app.release);
        let missing = || ApiError::conflict(format!("the app {} has no servers", name.app()));
        self.controller.release(&id.ok_or_else(missing)?).await.map_err(failed)
    }

    pub(super) async fn admin_password(&self, name: &Name) -> Result<String> {
        Ok(self.release(name).await?.env.remove(ADMIN_PASSWORD_VARIABLE).unwrap_or_default())
    }

    /// Creates what is missing of an app, and starts servers with this password.
    pub(super) async fn run(
        &self,
        name: &Name,
        password: &str,
        servers: u32,
        new: &NewServers,
    ) -> Result<()> {
        let app = match self.find(name).await? {
            Some(app) => app,
            None => {
                let app = self.new_app(name, new.team.as_deref());
                self.controller.create_app(&app).await.map_err(failed)?
            }
        };
        if self.running_servers(&app).await? > 0 {
            return self.set_password(name, password).await;
        }
        // After a cluster restore the app has no current release, but its old ones have its limits and settings.
        let former = match &app.release {
            Some(id) => Some(self.controller.release(id).await.map_err(failed)?),
            None => self
                .controller
                .served_releases(name.app())
                .await
                .map_err(failed)?
                .into_iter()
                .next(),
        };
        let mut release = former.unwrap_or_else(|| new_release(name));
        let limits = &mut release.processes.entry(PROCESS.to_owned()).or_default().resources;
        if let Some(other) = &new.limits_of {
            *limits =
                self.release(other).await?.processes.remove(PROCESS).unwrap_or_default().resources;
        }
        if let Some(memory) = new.memory {
            let memory = i64::try_from(memory).unwrap_or(i64::MAX);
            limits.set(ResourceKind::Memory, Some(MEMORY_REQUEST.min(memory)), Some(memory));
        }
        (release.app_id, release.artifacts) = (app.id, self.own_release().await?.artifacts);
        let id = self.create_release(release, password).await?;
        self.controller.set_app_release(name.app(), &id).await.map_err(failed)?;
        self.scale(name, &id, servers).await
    }

    fn new_app(&self, name: &Name, team: Option<&str>) -> App {
        let provider = self.provider.as_str();
        if let Some(team) = team {
            let (kind, engine) = (ServerKind::Dedicated, DatabaseEngine::REDIS.provider);
            return App::team_server(name.app(), team, kind, engine, PROCESS, provider);
        }
        let meta =
            [(META_SYSTEM_APP, "true"), (META_DATABASE, PROCESS), (META_DATABASE_OF, provider)];
        App {
            meta: texts(meta),
            strategy: Some(Strategy::Sirenia),
            deploy_timeout: 300,
            ..App::named(name.app())
        }
    }

    /// Replaces the servers with ones that have this password, unless they have it.
    pub(super) async fn set_password(&self, name: &Name, password: &str) -> Result<()> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        self.controller.wait_for_running_deployment(name.app(), deadline).await.map_err(failed)?;
        let release = self.release(name).await?;
        if release.env.get(PASSWORD_VARIABLE).is_some_and(|current| current == password) {
            return Ok(());
        }
        let set = texts([(PASSWORD_VARIABLE, password)]);
        self.change_env(name, &EnvChange { set, ..EnvChange::default() }).await
    }

    /// Replaces the servers with ones that have the changed variables, after any deployment that is in progress.
    pub(super) async fn change_env(&self, name: &Name, change: &EnvChange) -> Result<()> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        self.controller.wait_for_running_deployment(name.app(), deadline).await.map_err(failed)?;
        let changed = self.controller.change_env(name.app(), change).await;
        let mut deployment = changed.map_err(failed)?.deployment;
        while let (None, Some(id)) = (deployment.finished_at, deployment.id.clone()) {
            tokio::time::sleep(POLL_INTERVAL * 2).await;
            deployment = self.controller.deployment(&id).await.map_err(failed)?;
        }
        if deployment.status == Some(DeploymentStatus::Failed) {
            return Err(ApiError::conflict(format!(
                "the servers could not be restarted and are unchanged: see `flynn -a {} deployment`",
                name.app()
            )));
        }
        Ok(())
    }

    async fn create_release(&self, mut release: Release, password: &str) -> Result<ReleaseId> {
        release.id = None;
        release.created_at = None;
        release.env.insert(PASSWORD_VARIABLE.to_owned(), password.to_owned());
        let created = self.controller.create_release(&release).await.map_err(failed)?;
        created.id.ok_or_else(ApiError::unknown)
    }

    async fn running_servers(&self, app: &App) -> Result<u32> {
        let formations = self.controller.formations(&app.name).await.map_err(failed)?;
        Ok(formations.iter().filter_map(|it| it.processes.as_ref()?.get(PROCESS)).sum())
    }

    async fn scale(&self, name: &Name, release: &ReleaseId, servers: u32) -> Result<()> {
        let processes = Some([(PROCESS.to_owned(), servers)].into());
        let formation = Formation { processes, ..Formation::default() };
        self.controller
            .put_formation(name.app(), release, &formation)
            .await
            .map(drop)
            .map_err(failed)
    }

    /// Marks a resource as removed and stops its servers. Their volumes are kept.
    pub(super) async fn stop(&self, name: &Name, bytes: i64) -> Result<()> {
        let Some(app) = self.find(name).await? else { return Ok(()) };
        self.mark_removed(app, bytes).await?;
        let formations = self.controller.formations(name.app()).await.map_err(failed)?;
        for release in formations.iter().filter_map(|formation| formation.release.as_ref()) {
            self.scale(name, release, 0).await?;
        }
        Ok(())
    }

    async fn mark_removed(&self, mut app: App, bytes: i64) -> Result<()> {
        if app.meta.contains_key(META_DATABASE_REMOVED) {
            return Ok(());
        }
        let (now, servers) = (Timestamp(chrono::Utc::now()), self.running_servers(&app).await?);
        app.meta.insert(META_DATABASE_REMOVED.to_owned(), now.to_string());
        app.meta.insert(META_SERVERS.to_owned(), servers.to_string());
        app.meta.insert(META_BYTES.to_owned(), bytes.to_string());
        self.controller.set_app_meta(&app.name, &app.meta).await.map(drop).map_err(failed)
    }

    pub(super) async fn former_servers(&self, name: &Name) -> Result<u32> {
        let app = self.find(name).await?;
        Ok(app.and_then(|app| app.meta.get(META_SERVERS)?.parse().ok()).unwrap_or(1).max(1))
    }

    pub(super) async fn clear_removal(&self, name: &Name) -> Result<()> {
        let Some(mut app) = self.find(name).await? else { return Ok(()) };
        app.meta.retain(|key, _| {
            ![META_DATABASE_REMOVED, META_SERVERS, META_BYTES].contains(&key.as_str())
        });
        self.controller.set_app_meta(name.app(), &app.meta).await.map(drop).map_err(failed)
    }

    async fn removed_apps(&self) -> Result<Vec<App>> {
        let mut apps = self.controller.apps().await.map_err(failed)?;
        apps.retain(|app| self.is_ours(app) && app.meta.contains_key(META_DATABASE_REMOVED));
        Ok(apps)
    }

    pub(super) async fn removed(&self) -> Result<Vec<RemovedResource>> {
        let mut removed = Vec::new();
        for app in self.removed_apps().await?.into_iter().filter(|app| app.release.is_some()) {
            // After an interrupted removal, apps may still use the servers. Without a time, the data does not expire.
            let is_stopped = self.running_servers(&app).await? == 0;
            let removed_at = app.meta.get(META_DATABASE_REMOVED).filter(|_| is_stopped);
            removed.push(RemovedResource {
                removed_at: removed_at.and_then(|at| at.parse().ok()),
                bytes: app.meta.get(META_BYTES).and_then(|bytes| bytes.parse().ok()).unwrap_or(0),
                id: Name(app.name).id(),
                ..RemovedResource::default()
            });
        }
        Ok(removed)
    }

    /// The ids of removed resources whose apps came from a cluster backup, which does not include their data.
    pub(super) async fn removed_without_data(&self) -> Result<Vec<String>> {
        let empty = self.removed_apps().await?.into_iter().filter(|app| app.release.is_none());
        Ok(empty.map(|app| Name(app.name).id()).collect())
    }

    /// Deletes an app with its volumes, and waits until it is gone.
    pub(super) async fn delete(&self, name: &Name) -> Result<()> {
        let Some(app) = self.find(name).await? else { return Ok(()) };
        self.mark_removed(app, 0).await?;
        optional(self.controller.delete_app(name.app()).await)?;
        let started = Instant::now();
        while self.find(name).await?.is_some() {
            if started.elapsed() > TIMEOUT {
                return Err(ApiError::conflict(format!(
                    "the app {} is still being deleted",
                    name.app()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// A release without an image and without the password of apps.
fn new_release(name: &Name) -> Release {
    let mut resources = Resources::default();
    resources.set(ResourceKind::Memory, Some(MEMORY_REQUEST), Some(MEMORY_LIMIT));
    let servers = ProcessType {
        args: [PROGRAM, "redis", "server"].map(str::to_owned).into(),
        ports: vec![Port { port: PORT, proto: "tcp".to_owned(), service: None }],
        volumes: vec![VolumeReq { path: "/data".to_owned(), ..VolumeReq::default() }],
        service: name.app().to_owned(),
        resurrect: true,
        resources,
        stop_timeout: STOP_TIMEOUT,
        ..ProcessType::default()
    };
    let env = texts([
        ("SIRENIA_PROCESS", PROCESS),
        (SERVICE_VARIABLE, name.app()),
        (ADMIN_PASSWORD_VARIABLE, &Secret::random().0),
    ]);
    Release { env, processes: [(PROCESS.to_owned(), servers)].into(), ..Release::default() }
}

fn texts<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn optional<T>(response: Result<T, ClientError>) -> Result<Option<T>> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        response => response.map(Some).map_err(failed),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
fn failed(error: ClientError) -> ApiError {
    failure("a request to the controller failed", &error)
}
