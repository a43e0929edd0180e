//! Step implementations. Each is idempotent: earlier decisions are read from the record.

mod certificate;
mod controller;
mod placement;
mod ports;
mod random;
mod restore;
mod run_app;
mod wait;
mod wait_hosts;

use discoverd_api::{DiscoverdResolver, Servers};
use kit_backup::Backup;
use kit_http::ClientError;

pub(crate) use self::controller::{
    Change, enable_encryption, keys, missing_build_image, missing_optional_image, name_conflict,
    read_platform, recover, recover_local, refresh, require_images, require_tls_clients,
};
pub(crate) use self::run_app::layer0;
use crate::cluster::Host;
use crate::options::Options;
use crate::record::{Record, RecordError};
use crate::steps::Action;
use crate::values::{Inputs, Value, ValueError};

/// The inputs of a step.
pub(crate) struct Context<'a> {
    pub(crate) step: &'static str,
    pub(crate) hosts: &'a [Host],
    pub(crate) options: &'a Options,
    pub(crate) record: &'a mut Record,
    /// The file that the platform is restored from, if this run was given one.
    pub(crate) backup: Option<&'a Backup>,
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum ActionError {
    #[error("Missing required environment variable(s): {}", .0.join(", "))]
    MissingEnv(Vec<String>),
    #[error("conflicts detected!{}", .0.iter().map(|line| format!("\n  {line}")).collect::<String>())]
    Conflicts(Vec<String>),
    #[error("invalid port {0:?}: expected a number from 1 to 65535")]
    NoPort(String),
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A request to a host or another service failed.
    #[error("{action} failed")]
    Call { action: String, source: ClientError },
    #[error("request to discoverd failed")]
    Discoverd(#[from] discoverd_api::DiscoverdError),
    #[error(
        "no host has image {0:?}: import it with `flynn-host image import-all /usr/share/flynn/images`"
    )]
    NoImage(String),
    #[error(
        "this host does not have the system image {0:?}: install the packages flynn and flynn-build here, or pass --images DIR"
    )]
    NoLocalImage(String),
    #[error(
        "the platform's bootstrap is incomplete: run it again on the host where it was started"
    )]
    BootstrapIncomplete,
    #[error(
        "these hosts run the platform, or its bootstrap has begun: --layer0 is for new hosts and for clusters that it created"
    )]
    HasPlatform,
    #[error(
        "layer 0 is running with another value of {0}, which cannot be changed: omit the setting"
    )]
    Layer0Setting(&'static str),
    #[error("these hosts run layer 0 already: restore the backup on empty hosts")]
    RestoreOnLayer0,
    #[error("no controller is running on the hosts that respond: run `flynn-host doctor`")]
    NoController,
    #[error(
        "host {host} runs version {version} and this host runs {own}: install the same package on all hosts with `flynn-host update --file PACKAGE`"
    )]
    VersionMismatch { host: String, version: String, own: String },
    #[error(
        "no component was updated, because this version refuses plain HTTP, which these clients have used in the last 24 hours:\n  {}\n\
         Switch each to https://, or add a proxy that terminates TLS to the router's TRUSTED_PROXIES. Then replace its credential \
         with the command shown, or wait 24 hours, and run `flynn-host update --no-download`",
        .0.join("\n  ")
    )]
    PlainHttpClients(Vec<String>),
    #[error("the stored state of the update is invalid")]
    UpdateState(#[source] serde_json::Error),
    #[error("image {image:?} of host {host} is not a valid artifact")]
    BadImage { image: String, host: String, source: serde_json::Error },
    #[error(transparent)]
    Job(#[from] controller_api::BuildJobError),
    /// A job exited during startup.
    #[error("job {job} of {process} did not start: {reason}")]
    JobEnded {
        job: String,
        /// App and process type.
        process: String,
        reason: String,
    },
    #[error("timed out after {seconds} s waiting for {what}: {last}")]
    TimedOut {
        what: String,
        seconds: u64,
        /// The last observed error.
        last: String,
    },
    /// A prerequisite step was skipped.
    #[error("requires step {0}, which has not run yet")]
    NotRun(&'static str),
    #[error("{app} was rolled back to its previous release: {reason}")]
    RolledBack { app: String, reason: String },
    #[error(transparent)]
    Tls(#[from] kit_tls::TlsError),
    /// A restore was resumed without the backup file.
    #[error("the restore is incomplete: pass the backup again with --from-backup")]
    NoBackup,
    #[error(transparent)]
    Backup(#[from] kit_backup::BackupError),
    #[error("the backup does not name the database of app {0}")]
    NoDatabase(&'static str),
    #[error(
        "the backup's secrets need master key {0}, which is missing or damaged: run `flynn-host master-keys import FILE` with an export of the keys, and repeat the restore"
    )]
    NoMasterKey(String),
    #[error("cannot read the backup")]
    Input(#[source] std::io::Error),
    /// A block of a repository is damaged or missing.
    #[error("{0}")]
    Damaged(String),
    #[error("cannot attach to the restore job")]
    Attach(#[from] host_api::AttachError),
    /// A restore job exited with an error.
    #[error("the restore job exited with status {status}: {stderr}")]
    Script { status: u32, stderr: String },
    #[error("host {0}, which this step was planned for, is not online")]
    HostGone(String),
    /// The step is left for a later run, for this reason. The others continue.
    #[error("{0}")]
    Skipped(String),
}

/// Runs a step and returns its result for the output, which never contains a secret.
pub(crate) async fn perform(
    action: &Action,
    mut context: Context<'_>,
) -> Result<Option<String>, ActionError> {
    match action {
        Action::RequireEnv(names) => require_env(names, context.options)?,
        Action::ResourceCheck(ports) => ports::check(ports, &context).await?,
        Action::Restore => restore::run(&mut context).await?,
        Action::RestoreResources => restore::resources::run(&mut context).await?,
        Action::RunApp(app) => run_app::run(app, context).await?,
        Action::WaitHosts => wait_hosts::wait(&context).await?,
        Action::GenRandom(spec) => random::generate(spec, &mut context)?,
        Action::GenTlsCert(spec) => return certificate::generate(spec, &mut context).map(Some),
        Action::Wait(spec) => wait::wait(spec, &context).await?,
        Action::AddApp(from) => controller::add_app(from, &context).await?,
        Action::DeployApp(app) => controller::deploy_app(app, &mut context).await?,
        Action::ScaleApp { app, counts } => controller::scale_app(app, counts, &context).await?,
        Action::AddProvider { name, url } => controller::add_provider(name, url, &context).await?,
        Action::AddRoute(spec) => controller::add_route(spec, &context).await?,
        Action::AddSshRoute => controller::add_ssh_route(&context).await?,
        Action::CreateArtifact { image } => {
            controller::create_artifact(image, &mut context).await?
        }
    }
    Ok(None)
}

fn require_env(names: &[&str], options: &Options) -> Result<(), ActionError> {
    let is_set = |name: &&&str| options.env.get(**name).is_some_and(|value| !value.is_empty());
    let missing: Vec<_> =
        names.iter().filter(|name| !is_set(name)).map(|name| (*name).to_owned()).collect();
    if missing.is_empty() { Ok(()) } else { Err(ActionError::MissingEnv(missing)) }
}

impl Context<'_> {
    fn resolve(&self, value: &Value) -> Result<String, ActionError> {
        let host_ips = self.host_ips();
        Ok(value.resolve(self.inputs(&host_ips))?)
    }

    fn host_ips(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.ip.clone()).collect()
    }

    fn inputs<'b>(&'b self, host_ips: &'b [String]) -> Inputs<'b> {
        let singleton = self.options.is_singleton();
        Inputs { env: &self.options.env, host_ips, singleton, record: self.record }
    }

    /// A client for the first host's discoverd; `None` until that host has its address.
    async fn discoverd(&self) -> Result<Option<discoverd_api::Client>, ActionError> {
        let Some(host) = self.hosts.first() else { return Ok(None) };
        let status =
            host.client.status().await.map_err(call(format!("querying host {}", host.id)))?;
        let url = status.discoverd.map(|discoverd| discoverd.url).filter(|url| !url.is_empty());
        let client = url.map(|url| discoverd_api::Client::new(&Servers::parse(&url)));
        Ok(client.transpose()?)
    }

    /// An HTTP client that resolves `.discoverd` names once discoverd is running.
    async fn http(&self, url: &str) -> Result<kit_http::Client, ClientError> {
        self.http_with(url, |builder| builder).await
    }

    /// [`http`](Self::http) with more settings.
    async fn http_with(
        &self,
        url: &str,
        more: impl FnOnce(kit_http::ClientBuilder) -> kit_http::ClientBuilder,
    ) -> Result<kit_http::Client, ClientError> {
        let builder = more(kit_http::Client::builder(url));
        match self.discoverd().await {
            Ok(Some(discoverd)) => {
                builder.resolver(std::sync::Arc::new(DiscoverdResolver::new(discoverd))).build()
            }
            Ok(None) | Err(_) => builder.build(),
        }
    }
}

fn call(action: impl Into<String>) -> impl FnOnce(ClientError) -> ActionError {
    let action = action.into();
    move |source| ActionError::Call { action, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_variables_are_all_named() {
        let mut options = Options::new("/nowhere");
        options.env.insert("A".to_owned(), String::new());
        options.env.insert("B".to_owned(), "b".to_owned());
        let error = require_env(&["A", "B", "C"], &options).unwrap_err();
        assert_eq!(error.to_string(), "Missing required environment variable(s): A, C");
    }
}
