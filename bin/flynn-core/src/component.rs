//! Selects and starts this executable's components.

use std::time::Duration;

use anyhow::Context as _;
use appliance_postgres::{backup, load, peer, provision};
use clap::{Parser, Subcommand};
use kit_tasks::{Running, Tasks};

use crate::discoverd;

/// Run a component of Flynn.
#[derive(Debug, Parser)]
#[command(name = "flynn-core", version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    component: Component,
}

#[derive(Debug, Subcommand)]
enum Component {
    /// Service discovery over HTTP, event streams and DNS.
    Discoverd(Box<discoverd::Arguments>),
    /// The network between hosts. Configured by environment variables.
    Overlay,
    /// The router for HTTP, HTTPS, WebSocket and TCP. Has flags of its own.
    Router {
        /// For example -http-port 80. See the router's documentation.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        flags: Vec<String>,
    },
    /// A PostgreSQL server. Configured by environment variables.
    Postgres,
    /// The API that creates databases for apps. Configured by environment variables.
    PostgresApi,
    /// Continuous backup of all databases. Configured by environment variables.
    PostgresBackup,
    /// Replay a continuous backup from standard input, and print the result and the dump.
    PostgresReplay,
    /// Load the databases of a cluster backup from standard input, and print a report as JSON.
    PostgresLoad {
        /// The platform's own databases. With these, all existing databases are dropped first.
        platform: Vec<String>,
    },
    /// Valkey servers and their provider.
    #[command(subcommand)]
    Redis(appliance_redis::Command),
    /// MariaDB servers and their provider.
    #[command(subcommand)]
    Mysql(appliance_mysql::Command),
    /// MongoDB servers and their provider.
    #[command(subcommand)]
    Mongodb(appliance_mongodb::Command),
}

/// Time limit for the shutdown of a component.
const GRACE: Duration = Duration::from_secs(20);
/// A database server that writes much needs longer. The job's own timeout is 5 minutes.
const DATABASE_GRACE: Duration = Duration::from_secs(295);

impl Arguments {
    pub(crate) fn grace(&self) -> Duration {
        let is_database = matches!(
            self.component,
            Component::Postgres | Component::Redis(_) | Component::Mysql(_) | Component::Mongodb(_)
        );
        if is_database { DATABASE_GRACE } else { GRACE }
    }

    /// Whether delays of this component affect the whole cluster, because leaders lose their leases,
    /// names are not resolved or requests wait.
    pub(crate) fn is_latency_critical(&self) -> bool {
        matches!(self.component, Component::Discoverd(_) | Component::Router { .. })
    }
}

/// Starts the chosen component below `tasks`. Returns `None` for a command that has finished.
pub(crate) async fn start(arguments: Arguments, tasks: &Tasks) -> anyhow::Result<Option<Running>> {
    let (name, running) = match arguments.component {
        Component::Discoverd(arguments) => {
            let running = ::discoverd::start(arguments.into_config()?, tasks).await;
            ("discoverd", running.context("cannot start discoverd")?)
        }
        Component::Overlay => {
            let running = overlay::start(overlay::Config::from_env(env)?, tasks).await;
            ("overlay", running.context("cannot start the overlay")?)
        }
        Component::Router { flags } => {
            let (config, deps) =
                (router::Config::read(&flags, &env)?, router::Deps::from_env(&env)?);
            let running = router::start(config, deps, tasks).await;
            ("router", running.context("cannot start the router")?)
        }
        Component::Postgres => {
            let discoverd = discoverd_api::Client::from_env()?;
            let running = peer::start(peer::Config::from_env(env)?, discoverd, tasks).await;
            ("postgres", running.context("cannot start PostgreSQL")?)
        }
        Component::PostgresBackup => {
            let running = backup::start(backup::Config::from_env(env)?, tasks).await;
            ("postgres-backup", running.context("cannot start the database's backup")?)
        }
        Component::PostgresReplay => {
            let dir = std::path::Path::new("/data/replay");
            let served = backup::serve_replay(tasks, dir, tokio::io::stdin(), tokio::io::stdout());
            served.await.context("cannot replay the backup")?;
            return Ok(None);
        }
        Component::PostgresLoad { platform } => {
            let connection = provision::Config::from_env(env)?.connection;
            let reports =
                load::load_cluster(tasks, &connection, &platform, std::io::stdin()).await?;
            load::write_reports(&reports, std::io::stdout())?;
            return Ok(None);
        }
        Component::Redis(command) => return appliance_redis::start(command, tasks).await,
        Component::Mysql(command) => return appliance_mysql::start(command, tasks).await,
        Component::Mongodb(command) => return appliance_mongodb::start(command, tasks).await,
        Component::PostgresApi => {
            let running = provision::start(provision::Config::from_env(env)?, tasks).await;
            ("postgres-api", running.context("cannot start the database API")?)
        }
    };
    tracing::info!(component = name, addrs = ?running.addrs, "started");
    Ok(Some(running))
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}
