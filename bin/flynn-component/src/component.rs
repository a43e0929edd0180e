//! The subcommands, and how each component is started. Components are configured by environment variables.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use kit_clock::SystemClock;
use kit_tasks::{Running, Tasks};

/// Runs one Flynn component per process.
#[derive(Debug, Parser)]
#[command(name = "flynn-component", version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) program: Program,
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Program {
    #[command(flatten)]
    Component(Component),
    /// Stores a scheduled cluster backup
    Backup,
    /// Loads the newest scheduled backup into scratch databases
    BackupDrill,
    /// Builds the source on standard input into a slug
    Builder,
}

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum Component {
    /// Apps, releases, formations and their events
    Controller,
    /// Deployments and other background tasks
    Worker,
    /// Starts and stops jobs to match formations
    Scheduler,
    /// File storage for builds and hosts
    Blobstore,
    /// The server for git push
    Gitreceive,
    /// The newest log lines of every app
    Logaggregator,
    /// The container image registry
    Registry,
    /// The web interface
    Dashboard,
}

/// Starts the chosen component below `tasks`.
pub(crate) async fn start(component: Component, tasks: &Tasks) -> anyhow::Result<()> {
    let running = match component {
        Component::Controller => {
            let mut config = controller::Config::from_env(variable)?;
            config.doctor = Some(controller::Doctor {
                hosts: || Box::pin(operator::cluster_hosts()),
                diagnose: || Box::pin(operator::diagnose_cluster()),
            });
            controller::start(config, tasks).await.context("cannot start the controller")?
        }
        Component::Worker => {
            let config = controller::worker::Config::from_env(variable)?;
            controller::worker::start(config, tasks).await.context("cannot start the worker")?
        }
        Component::Scheduler => scheduler::start(scheduler_config()?, tasks)
            .await
            .context("cannot start the scheduler")?,
        Component::Blobstore => blobstore(tasks).await.context("cannot start the blobstore")?,
        Component::Gitreceive => {
            let config = gitreceive::Config::from_env(variables())?;
            gitreceive::start(config, tasks).await.context("cannot start gitreceive")?
        }
        Component::Logaggregator => {
            let config = logaggregator::Config::from_env(variable)?;
            logaggregator::start(config, tasks).await.context("cannot start the log aggregator")?
        }
        Component::Registry => {
            let config = registry::Config::from_env(variable)?;
            registry::start(config, tasks).await.context("cannot start the registry")?
        }
        Component::Dashboard => dashboard(tasks).await.context("cannot start the dashboard")?,
    };
    tracing::info!(?component, addrs = ?running.addrs, "started");
    Ok(())
}

async fn blobstore(tasks: &Tasks) -> anyhow::Result<Running> {
    let config = blobstore::Config::from_env(variable)?;
    Ok(blobstore::start(config, Arc::new(SystemClock::start()), tasks).await?)
}

async fn dashboard(tasks: &Tasks) -> anyhow::Result<Running> {
    Ok(dashboard::start(dashboard::Config::from_env(variable)?, tasks).await?)
}

pub(crate) const CONTROLLER: &str = "http://controller.discoverd";
/// How long a host may be unresponsive before its jobs are started elsewhere.
const LOST_AFTER: Duration = Duration::from_secs(30);

fn scheduler_config() -> anyhow::Result<scheduler::Config> {
    let port: u16 = match variable("PORT") {
        Some(text) => text
            .parse()
            .with_context(|| format!("invalid PORT {text:?}: expected a port number"))?,
        None => 3000,
    };
    let ip = variable("EXTERNAL_IP").context("EXTERNAL_IP is not set")?;
    let stand_in_after = variable("STAND_IN_AFTER").map(|text| {
        let seconds = text.parse::<u32>().map(|seconds| Duration::from_secs(seconds.into()));
        seconds.with_context(|| format!("invalid STAND_IN_AFTER {text:?}: expected seconds"))
    });
    Ok(scheduler::Config {
        listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        address: format!("{ip}:{port}"),
        controller_url: variable("CONTROLLER_URL").unwrap_or_else(|| CONTROLLER.to_owned()),
        controller_key: variable("CONTROLLER_KEY").context("CONTROLLER_KEY is not set")?,
        discoverd: discoverd_api::Servers::from_env(),
        lost_after: LOST_AFTER,
        stand_in_after: stand_in_after.transpose()?,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    })
}

pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The environment variables that are valid UTF-8.
fn variables() -> impl Iterator<Item = (String, String)> {
    let text = |value: std::ffi::OsString| value.into_string().ok();
    std::env::vars_os().filter_map(move |(name, value)| Some((text(name)?, text(value)?)))
}
