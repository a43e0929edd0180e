//! The provider: each resource is an app of its own, whose jobs are its servers.

mod apps;
mod dump;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use appliance_api::driver::{self, Status};
use appliance_provider::{
    ApiError, Creation, Description, Env, Output, Progress, Provider, Provisioned, RemovedResource,
    ResourceUsage, Result, Secret, TunnelClient, failure, variable,
};
use discoverd_api::{DiscoverdResolver, Instance};
use kit_http::{ClientError, Request};
use tokio_util::io::ReaderStream;

use self::apps::{Apps, Name, NewServers};
use crate::connection::Connection;
use crate::{ADMIN, PASSWORD_VARIABLE, PORT, SERVICE_VARIABLE, server};

const PROGRAM: &str = "/bin/flynn-core";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long servers may take to start. Their hosts may have to fetch the image.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a new resource waits for its replicas. It also works without them.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(60);
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The provider of Redis resources. It stores nothing itself.
#[derive(Debug)]
pub struct Redis {
    apps: Apps,
    discoverd: discoverd_api::Client,
}

impl Redis {
    /// `app` is the provider's own app. Servers get the image of its current release.
    pub fn new(
        controller: controller_api::Client,
        discoverd: discoverd_api::Client,
        app: &str,
    ) -> Self {
        Self { apps: Apps { controller, provider: app.to_owned() }, discoverd }
    }

    pub(crate) fn from_env(get: impl Fn(&str) -> Option<String>) -> anyhow::Result<Self> {
        let (discoverd, keys) =
            (discoverd_api::Client::from_env()?, Env(&get).required("CONTROLLER_KEY")?);
        let controller = kit_http::Client::builder("http://controller.discoverd")
            .key(kit_auth::Keys::parse(&keys).first().unwrap_or_default())
            .resolver(Arc::new(DiscoverdResolver::new(discoverd.clone())))
            .retry_for(Duration::from_secs(30))
            .build()?;
        let app = Env(&get).required("FLYNN_APP_NAME")?;
        Ok(Self::new(controller_api::Client::from_http(controller), discoverd, &app))
    }

    /// Creates or reopens a resource with this password, and waits until it accepts writes.
    async fn open(
        &self,
        name: &Name,
        password: &str,
        servers: u32,
        new: &NewServers,
    ) -> Result<Provisioned> {
        self.apps.run(name, password, servers, new).await?;
        let started = Instant::now();
        loop {
            match self.check_open(name, password).await {
                // Writes are refused for a moment when the first replica becomes the sync.
                Ok(false) if servers >= 3 && started.elapsed() < REPLICA_TIMEOUT => {}
                Ok(_) => return Ok(provisioned(name, password)),
                Err(error) if started.elapsed() > START_TIMEOUT => {
                    return Err(ApiError::conflict(format!(
                        "Redis did not start within {START_TIMEOUT:?}: {}",
                        error.message
                    )));
                }
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Succeeds if an app can write, and returns whether a replica could take over.
    async fn check_open(&self, name: &Name, password: &str) -> Result<bool> {
        let primary = self.primary(name).await?;
        let api = kit_http::Client::new(&driver::api_url(&primary).unwrap_or_default());
        let api = api.map_err(|error| unreachable_server(&error))?.without_redirects();
        let status = api.get_json("/status").await;
        let Status { peer, database } = status.map_err(|error| unreachable_server(&error))?;
        if !database.read_write {
            let reason = peer.problem.or(peer.waiting);
            return Err(ApiError::conflict(reason.as_deref().unwrap_or("it accepts no writes")));
        }
        let connection = Connection::open(&primary.addr, "default", password).await;
        connection.map_err(|error| unreachable_server(&error))?;
        let has_sync = database.synced_downstream.is_some();
        Ok(has_sync && peer.state.is_some_and(|state| state.synced))
    }

    async fn primary(&self, name: &Name) -> Result<Instance> {
        match self.discoverd.leader(name.app()).await {
            Ok(Some(primary)) => Ok(primary),
            Err(error) if !error.is_not_found() => Err(failure("cannot find the server", &error)),
            Ok(None) | Err(_) => Err(ApiError::conflict(format!(
                "no primary is running: see `flynn -a {} ps`",
                name.app()
            ))),
        }
    }

    /// A client of the primary's API.
    async fn primary_api(&self, resource: &Provisioned) -> Result<kit_http::Client> {
        let name = Name::from_id(&resource.id)?;
        let key = self.apps.admin_password(&name).await?;
        let url = server::api_url(&self.primary(&name).await?).unwrap_or_default();
        let api = kit_http::Client::builder(&url).key(key).build();
        Ok(api.map_err(|error| unreachable_server(&error))?.without_redirects())
    }
}

impl Provider for Redis {
    const PATH: &'static str = "/clusters";

    fn describe(&self) -> Description {
        Description {
            engine: "Valkey".to_owned(),
            url_variable: "REDIS_URL".to_owned(),
            password_variable: PASSWORD_VARIABLE.to_owned(),
            console: [PROGRAM, "redis", "console"].map(str::to_owned).into(),
            dumps: true,
            tunnel: Some(TunnelClient::new(
                "redis://default:{REDIS_PASSWORD}@127.0.0.1:{port}",
                "redis-cli --no-auth-warning -u '{url}'",
            )),
            ..Description::default()
        }
    }

    async fn ready(&self) -> Result<()> {
        self.apps.own_release().await.map(drop)
    }

    async fn create(&self, creation: &Creation) -> Result<Provisioned> {
        let name = Name::from_id(&format!("{}/{}", Self::PATH, creation.database.name))?;
        let is_new = self.apps.find(&name).await?.is_none();
        let limits_of = creation.limits_of.as_deref().map(Name::from_id).transpose()?;
        let new = NewServers { team: creation.team.clone(), memory: creation.memory, limits_of };
        let opened = self.open(&name, &creation.database.password.0, creation.servers, &new).await;
        // No resource would refer to the app, and the controller protects it from deletion.
        if is_new
            && opened.is_err()
            && let Err(error) = self.destroy(&name.id()).await
        {
            tracing::warn!(app = name.app(), error = %error.message, "cannot delete the app");
        }
        opened
    }

    async fn recreate(&self, resource: &Provisioned, servers: u32) -> Result<()> {
        let (name, password) =
            (Name::from_id(&resource.id)?, variable(resource, PASSWORD_VARIABLE)?);
        self.apps.clear_removal(&name).await?;
        self.open(&name, password, servers, &NewServers::default()).await.map(drop)
    }

    async fn usage(&self, resource: &Provisioned) -> Result<ResourceUsage> {
        let request = Request::get("/usage").timeout(Duration::from_secs(5));
        self.primary_api(resource).await?.call(request).await.map_err(server_error)
    }

    async fn rotate(&self, resource: &Provisioned, password: Secret) -> Result<Provisioned> {
        let name = Name::from_id(&resource.id)?;
        // Once the servers have the new password, nothing may fail: the caller would not learn it.
        self.apps.set_password(&name, &password.0).await?;
        let started = Instant::now();
        while self.check_open(&name, &password.0).await.is_err()
            && started.elapsed() < REPLICA_TIMEOUT
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(provisioned(&name, &password.0))
    }

    async fn remove(&self, id: &str) -> Result<()> {
        let name = Name::from_id(id)?;
        let usage = self.usage(&provisioned(&name, "")).await.unwrap_or_default();
        self.apps.stop(&name, usage.bytes).await
    }

    async fn removed(&self) -> Result<Vec<RemovedResource>> {
        self.apps.removed().await
    }

    async fn undo_removal(&self, id: &str, password: Secret) -> Result<Provisioned> {
        let name = Name::from_id(id)?;
        let servers = self.apps.former_servers(&name).await?;
        let opened = self.open(&name, &password.0, servers, &NewServers::default()).await?;
        self.apps.clear_removal(&name).await?;
        Ok(opened)
    }

    async fn destroy(&self, id: &str) -> Result<()> {
        let name = Name::from_id(id)?;
        self.apps.delete(&name).await?;
        match self.discoverd.remove_service(name.app()).await {
            Err(error) if !error.is_not_found() => {
                Err(failure("cannot remove the service", &error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    async fn dump(&self, resource: &Provisioned, output: &mut Output) -> Result<()> {
        let name = Name::from_id(&resource.id)?;
        let password = self.apps.admin_password(&name).await?;
        let connection = Connection::open(&self.primary(&name).await?.addr, ADMIN, &password).await;
        dump::copy(connection.map_err(|error| unreachable_server(&error))?, output).await
    }

    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let api = self.primary_api(resource).await?;
        let file = tokio::fs::File::open(dump).await;
        let file = file.map_err(|error| failure("cannot read the dump", &error))?;
        progress.set("loading the dump");
        let request = Request::new(axum::http::Method::PUT, "/dump").timeout(RESTORE_TIMEOUT);
        let request = request.body_stream(ReaderStream::with_capacity(file, 256 << 10));
        api.call(request).await.map_err(server_error)
    }

    async fn reset(&self, resource: &Provisioned) -> Result<Vec<String>> {
        let request = Request::new(axum::http::Method::POST, "/reset").timeout(RESTORE_TIMEOUT);
        self.primary_api(resource).await?.call(request).await.map_err(server_error)
    }

    async fn maintain(&self) -> Result<()> {
        for id in self.apps.removed_without_data().await? {
            self.destroy(&id).await?;
        }
        Ok(())
    }
}

fn provisioned(name: &Name, password: &str) -> Provisioned {
    let host = format!("leader.{}.discoverd", name.app());
    let env = [
        (SERVICE_VARIABLE, name.app().to_owned()),
        ("REDIS_URL", format!("redis://default:{password}@{host}:{PORT}")),
        ("REDIS_HOST", host),
        ("REDIS_PORT", PORT.to_string()),
        (PASSWORD_VARIABLE, password.to_owned()),
    ];
    Provisioned {
        id: name.id(),
        env: BTreeMap::from(env.map(|(key, value)| (key.to_owned(), value))),
    }
}

/// The server's own messages are written for users.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
fn server_error(error: ClientError) -> ApiError {
    error.api().cloned().unwrap_or_else(|| unreachable_server(&error))
}

fn unreachable_server(error: &(dyn std::error::Error + 'static)) -> ApiError {
    failure("cannot reach the primary", error)
}
