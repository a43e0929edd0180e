//! One instance's registration, and `sdutil register`.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use discoverd_api::{Client, Heartbeat, Instance, ServiceConfig, ServiceName};
use host_api::HostClient;
use kit_http::ErrorCode;
use kit_tasks::Tasks;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// How often a port that is still closed is reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    /// The address to register. Defaults to that of the job, or of this machine's flynn-host.
    #[arg(long, env = "EXTERNAL_IP")]
    host: Option<String>,
    /// Metadata of the instance. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::parse_pair)]
    meta: Vec<(String, String)>,
    /// The instance's protocol.
    #[arg(long, default_value = "tcp")]
    proto: String,
    /// The service, which is created if necessary, and the instance's port.
    #[arg(value_name = "SERVICE:PORT", value_parser = parse_target)]
    target: (ServiceName, u16),
}

fn parse_target(text: &str) -> anyhow::Result<(ServiceName, u16)> {
    let (service, port) = text.split_once(':').context("expected SERVICE:PORT")?;
    let port = port.parse().ok().filter(|port| *port != 0);
    Ok((service.parse()?, port.context("expected a port from 1 to 65535")?))
}

pub(crate) async fn run(args: RegisterArgs, client: Client) -> anyhow::Result<()> {
    let mut registration = Registration::new(args, client).await?;
    let result = tokio::select! {
        // The handlers must be installed before anything is registered.
        biased;
        stopped = kit_tasks::terminate_signal() => stopped.map_err(Into::into),
        refusal = registration.keep() => Err(refusal),
    };
    registration.close().await;
    result
}

#[derive(Debug)]
pub(crate) struct Registration {
    client: Client,
    service: ServiceName,
    instance: Instance,
    tasks: Tasks,
    heartbeat: Option<Heartbeat>,
}

impl Registration {
    /// Validates the arguments, and registers nothing yet.
    pub(crate) async fn new(args: RegisterArgs, client: Client) -> anyhow::Result<Self> {
        let (service, port) = args.target;
        let host = match args.host.filter(|host| !host.is_empty()) {
            Some(host) => host,
            None => address_of_daemon().await.context(
                "cannot determine this machine's address: flynn-host is not running\n\
                 hint: pass the address with --host",
            )?,
        };
        ensure!(crate::is_host(&host), "invalid --host {host:?}: expected an IP address or a name");
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let mut instance = Instance::new(&args.proto, &format!("{host}:{port}"));
        instance.meta.extend(args.meta);
        instance.validate().with_context(|| format!("cannot register {}", instance.addr))?;
        Ok(Self { client, service, instance, tasks: Tasks::root("sdutil"), heartbeat: None })
    }

    /// Fails if another server has the port. It would be registered, and deregistered when the new one fails.
    pub(crate) async fn ensure_port_is_free(&self) -> anyhow::Result<()> {
        ensure!(
            self.instance.proto == "udp" || !self.accepts_connections().await,
            "{} is in use\nhint: to register a server that is running, use `sdutil register`",
            self.instance.addr
        );
        Ok(())
    }

    async fn accepts_connections(&self) -> bool {
        matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.instance.addr)).await, Ok(Ok(_)))
    }

    /// Waits until the address accepts connections. A UDP port cannot be tested.
    pub(crate) async fn port_open(&self) {
        let (addr, mut reported) = (&self.instance.addr, Instant::now());
        if self.instance.proto == "udp" {
            return;
        }
        tracing::info!(%addr, "waiting for the server to accept connections");
        while !self.accepts_connections().await {
            if reported.elapsed() >= REPORT_INTERVAL {
                tracing::warn!(%addr, "still waiting: nothing listens on the address");
                reported = Instant::now();
            }
            sleep(CONNECT_PAUSE).await;
        }
    }

    /// Keeps the instance registered, also across outages of discoverd. Returns only if it is refused.
    pub(crate) async fn keep(&mut self) -> anyhow::Error {
        let (service, instance) = (self.service.as_str(), &self.instance);
        let config = ServiceConfig::default();
        let heartbeat = self.client.announce(&self.tasks, service, config, instance.clone());
        let heartbeat = self.heartbeat.insert(heartbeat);
        // The heartbeat retries after any error, so a request of its own detects a refusal.
        if let Err(error) = self.client.put_instance(service, instance).await
            && matches!(error.code(), Some(ErrorCode::Unauthorized | ErrorCode::Validation))
        {
            return anyhow!(error).context(format!("cannot register in service {service}"));
        }
        heartbeat.registered().await;
        tracing::info!(%service, addr = %instance.addr, "registered");
        std::future::pending().await
    }

    /// Deregisters the instance. If discoverd is unavailable, it gives up after a few seconds.
    pub(crate) async fn close(&mut self) {
        if let Some(heartbeat) = self.heartbeat.take() {
            heartbeat.close().await;
        }
    }
}

async fn address_of_daemon() -> Option<String> {
    let daemon = HostClient::new(&format!("http://127.0.0.1:{}", host_api::PORT)).ok()?;
    let url = daemon.status().await.ok()?.url;
    Some(url.strip_prefix("http://")?.rsplit_once(':')?.0.to_owned())
}
