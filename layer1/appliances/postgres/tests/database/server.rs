//! A running server with its provider, for the tests of what happens to apps' databases.

use appliance_api::provider::{LoginRequest, ProviderClient, Provisioned};
use futures_util::TryStreamExt as _;
use kit_tasks::Tasks;
use serde_json::Value;
use tempfile::TempDir;

use crate::single_server::{known_volume, provisioner, start, until_running};
use crate::support::{TIMEOUT, free_port, query, superuser};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Mode {
    Merge,
    Clean,
    Replace,
}
use Mode::{Clean, Merge, Replace};

pub(crate) struct Server {
    pub(crate) port: u16,
    pub(crate) api: kit_http::Client,
    pub(crate) provider: ProviderClient,
    pub(crate) tasks: Tasks,
    _volume: TempDir,
}

impl Server {
    pub(crate) async fn start() -> Self {
        let (volume, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
        until_running(&start(volume.path(), port, &tasks).await).await;
        let api = provisioner(port, &tasks).await;
        let provider = ProviderClient::new(api.clone(), "/databases");
        Self { port, api, provider, tasks, _volume: volume }
    }

    /// The helpers connect faster than the server notices that the last connection has closed.
    pub(crate) async fn create(&self) -> Provisioned {
        let created = self.api.post_json::<_, Provisioned>("/databases", &Value::Null).await;
        let created = created.unwrap();
        self.alter_role(&created, "CONNECTION LIMIT 50").await;
        created
    }

    pub(crate) async fn alter_role(&self, of: &Provisioned, change: &str) {
        let sql = format!("ALTER ROLE \"{}\" {change}", of.env["PGUSER"]);
        query(&superuser(self.port), &sql).await.unwrap();
    }

    /// Returns the login's URL.
    pub(crate) async fn login(&self, of: &Provisioned, request: LoginRequest) -> Option<String> {
        login(&self.provider, of, request).await
    }

    pub(crate) async fn dump(&self, of: &Provisioned) -> Vec<u8> {
        let parts = self.provider.dump(of).await.unwrap().into_data();
        parts.try_collect::<Vec<_>>().await.unwrap().concat()
    }

    /// Returns the warnings, one on each line, or the error.
    pub(crate) async fn restore(
        &self,
        into: &Provisioned,
        dump: &[u8],
        mode: Mode,
    ) -> Result<String, String> {
        let body = |request: kit_http::Request| request.body(dump.to_vec());
        let transfer = match mode {
            Merge | Clean => self.provider.load(into, matches!(mode, Clean), body).await,
            Replace => self.provider.restore(into, body).await,
        };
        let warnings = async { transfer?.finish(|_| {}).await }.await;
        warnings.map(|warnings| warnings.join("\n")).map_err(|error| error.to_string())
    }

    pub(crate) async fn stop(self) {
        self.tasks.shutdown(TIMEOUT).await;
    }
}

/// Returns the login's URL.
pub(crate) async fn login(
    provider: &ProviderClient,
    of: &Provisioned,
    request: LoginRequest,
) -> Option<String> {
    let login = provider.login(of, request).await.unwrap()?;
    let owner = format!("{}:{}", of.env["PGUSER"], of.env["PGPASSWORD"]);
    Some(of.env["DATABASE_URL"].replace(&owner, &format!("{}:{}", login.user, login.password)))
}

pub(crate) async fn run(on: &Provisioned, sql: &str) -> String {
    query(&on.env["DATABASE_URL"], sql).await.unwrap().join("\n")
}
