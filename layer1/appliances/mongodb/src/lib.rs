//! MongoDB as an appliance.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod console;
pub mod extjson;
pub mod member;
pub mod packages;
pub mod provider;
mod users;
pub mod wire;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use appliance_api::VERSION_VARIABLE;
use appliance_provider::{Account, ENV, Secret};
use axum::http::Method;
use kit_http::{Proxy, Request};
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio_util::io::ReaderStream;

use crate::packages::{Origin, Store};

const PORT: u16 = 27017;
/// The port at which the provider serves and accepts packages. An import runs in a one-off job, and those reach
/// system jobs only at the ports of databases.
const PACKAGES_PORT: u16 = PORT;
const IMPORT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The subcommands of `flynn-core mongodb`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// A database server. Configured by environment variables.
    Server,
    /// The provider of resources. Configured by environment variables.
    Api,
    /// A shell for the database of the resource in the environment.
    #[command(disable_help_flag = true)]
    Console {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Gives the provider the package on standard input, so that it need not download it.
    Import,
}

/// Starts a command below `tasks`. Returns `None` for one that has finished.
pub async fn start(command: Command, tasks: &Tasks) -> anyhow::Result<Option<Running>> {
    match command {
        Command::Server => start_server(tasks).await.map(Some),
        Command::Api => start_api(tasks).await.map(Some),
        Command::Console { arguments } => {
            let (database, user) = (ENV.required("MONGO_DATABASE")?, ENV.required("MONGO_USER")?);
            let login =
                wire::Login { database, user, password: Secret(ENV.required("MONGO_PWD")?) };
            console::exec(&format!("{}:{PORT}", ENV.required("MONGO_HOST")?), &login, &arguments)
                .await
                .map(|()| None)
        }
        Command::Import => import().await.map(|()| None),
    }
}

fn origin() -> Origin {
    Origin { mirror: ENV.optional("MONGODB_MIRROR"), proxy: Proxy::from_env() }
}

fn packages_url() -> anyhow::Result<String> {
    Ok(format!("http://{}-api.discoverd:{PACKAGES_PORT}", ENV.required("FLYNN_MONGO")?))
}

async fn start_server(tasks: &Tasks) -> anyhow::Result<Running> {
    let packaged = packages::packaged_version().context("the package has no version")?;
    packaged.require(ENV.optional(VERSION_VARIABLE).as_deref())?;
    let ip = ENV.required("EXTERNAL_IP")?.parse().context("invalid EXTERNAL_IP")?;
    // A shared server keeps the highest limit.
    let memory = ENV.optional(VERSION_VARIABLE).map(|_| appliance_driver::memory::capacity().0);
    let config = member::Config {
        max_connections: appliance_api::limits::mongodb_connections(memory.unwrap_or(u64::MAX)),
        service: ENV.required("FLYNN_MONGO")?,
        address: SocketAddr::new(ip, PORT),
        named: true,
        volume: "/data".into(),
        account: Account::named("nobody")?,
        password: Secret(ENV.required("MONGO_PWD")?),
        provider: Some(packages_url()?),
        origin: origin(),
        meta: ENV.job_meta(),
    };
    Ok(member::start(config, discoverd_api::Client::from_env()?, tasks).await?)
}

async fn start_api(tasks: &Tasks) -> anyhow::Result<Running> {
    let common = appliance_provider::Config::from_env(ENV.0)?;
    let store = Store { directory: common.spool.join("packages"), origin: origin() };
    let listener = TcpListener::bind((common.listen.ip(), PACKAGES_PORT)).await?;
    let password = Secret(ENV.required("MONGO_PWD")?);
    let packages = store.routes().merge(store.import_route(&password));
    kit_http::serve(tasks, listener, kit_http::finish(packages))?;
    let config = provider::Config {
        is_team_server: ENV.optional(VERSION_VARIABLE).is_some(),
        service: ENV.required("FLYNN_MONGO")?,
        host: ENV.required("MONGO_HOST")?,
        port: PORT,
        password,
        store,
    };
    Ok(provider::MongoDb::start(config, common, tasks).await?)
}

async fn import() -> anyhow::Result<()> {
    let request =
        Request::new(Method::PUT, "/packages").body_stream(ReaderStream::new(tokio::io::stdin()));
    let provider =
        kit_http::Client::builder(&packages_url()?).key(ENV.required("MONGO_PWD")?).build()?;
    match provider.send(request.timeout(IMPORT_TIMEOUT)).await {
        Ok(_) => tracing::info!("imported the package"),
        Err(error) if error.is_connect() => {
            return Err(error)
                .context("the provider is not running: run `flynn resource add mongodb` first");
        }
        Err(error) => return Err(error).context("cannot import the package"),
    }
    Ok(())
}
