//! MariaDB as an appliance.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod accounts;
pub mod provider;
pub mod server;
pub mod wire;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use anyhow::Context as _;
use appliance_api::VERSION_VARIABLE;
use appliance_api::limits::{CONNECTIONS_VARIABLE, FIXED_CONNECTIONS};
use appliance_driver::{Setup, Tuning, Version, Volume};
use appliance_provider::{ENV, Secret};
use kit_tasks::{Running, Tasks};

const PORT: u16 = 3306;

/// The subcommands of `flynn-core mysql`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// A database server. Configured by environment variables.
    Server,
    /// The provider of resources. Configured by environment variables.
    Api,
    /// Runs the mariadb client with the variables of a resource.
    #[command(disable_help_flag = true)]
    Console {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
}

/// Starts a command below `tasks`. Returns `None` for one that has finished.
pub async fn start(command: Command, tasks: &Tasks) -> anyhow::Result<Option<Running>> {
    match command {
        Command::Server => start_server(tasks).await.context("cannot start MariaDB").map(Some),
        Command::Api => start_api(tasks).await.context("cannot start the provider").map(Some),
        Command::Console { args } => {
            let error = console(&args, |name| ENV.optional(name))?.exec();
            Err(error).context("cannot run mariadb")
        }
    }
}

async fn start_server(tasks: &Tasks) -> anyhow::Result<Running> {
    let volume = Volume::open("/data".as_ref())?;
    let version = server_version()?;
    version.require(ENV.optional(VERSION_VARIABLE).as_deref())?;
    version.pin(volume.path())?;
    let (service, port) = (ENV.required("FLYNN_MYSQL")?, ENV.number("PORT", PORT)?);
    let config = server::Config {
        id: volume.id().to_owned(),
        service: service.clone(),
        port,
        volume: volume.path().to_owned(),
        tuning: Tuning::from_env(ENV.0, appliance_api::settings::MARIADB)?,
        password: Secret(ENV.required("MYSQL_PWD")?),
    };
    let driver = appliance_driver::Config {
        service,
        id_key: "MARIADB_ID",
        setup: Setup::Growing,
        addr: format!("{}:{port}", ENV.required("EXTERNAL_IP")?),
        http: SocketAddr::from((Ipv4Addr::UNSPECIFIED, port.saturating_add(1))),
        meta: ENV.job_meta(),
        version: "dev".to_owned(),
        server_version: version.to_string(),
    };
    let engine = server::Mariadb::new(config, tasks)?;
    let discoverd = discoverd_api::Client::from_env()?;
    Ok(appliance_driver::start(driver, volume, engine, discoverd, tasks).await?)
}

/// The version of the installed server.
pub fn server_version() -> std::io::Result<Version> {
    Version::read(std::process::Command::new(installed("sbin/mariadbd")).arg("--no-defaults"), 2)
}

async fn start_api(tasks: &Tasks) -> anyhow::Result<Running> {
    let is_fixed =
        ENV.optional(CONNECTIONS_VARIABLE).is_some() || ENV.optional(VERSION_VARIABLE).is_none();
    let databases = provider::Databases {
        service: ENV.required("FLYNN_MYSQL")?,
        host: ENV.required("MYSQL_HOST")?,
        tasks: tasks.clone(),
        port: PORT,
        password: Secret(ENV.required("MYSQL_PWD")?),
        app_connections: is_fixed.then_some(ENV.number(CONNECTIONS_VARIABLE, FIXED_CONNECTIONS)?),
    };
    Ok(databases.start(appliance_provider::Config::from_env(ENV.0)?, tasks).await?)
}

/// The client for the resource whose variables `get` returns.
pub fn console(
    args: &[OsString],
    get: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<std::process::Command> {
    let variable = |name| get(name).with_context(|| format!("{name} is not set"));
    let mut client = std::process::Command::new(installed("bin/mariadb"));
    client.args(["--no-defaults", "--default-character-set=utf8mb4"]);
    client.args(["--ssl", "--skip-ssl-verify-server-cert", "--prompt=mysql> "]);
    for (option, name) in [
        ("host", "MYSQL_HOST"),
        ("port", "MYSQL_PORT"),
        ("user", "MYSQL_USER"),
        ("database", "MYSQL_DATABASE"),
    ] {
        client.arg(format!("--{option}={}", variable(name)?));
    }
    // In the C locale, the line editor drops characters that are not ASCII.
    client.env("LC_ALL", "C.UTF-8");
    client.args(args).env("MYSQL_PWD", variable("MYSQL_PWD")?).env("MYSQL_HISTFILE", "/dev/null");
    Ok(client)
}

/// A path below /usr of the image, which tests unpack elsewhere.
fn installed(path: &str) -> PathBuf {
    let root = std::env::var_os("FLYNN_TEST_MARIADB_ROOT").unwrap_or_else(|| "/".into());
    PathBuf::from(root).join("usr").join(path)
}
