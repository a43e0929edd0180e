//! `flynn cluster migrate-domain`: moves the cluster to another domain, and then this user's configuration.

use std::time::{Duration, Instant};

use controller_api::{
    ClientError, ClusterCertificate, DomainMigration, DomainName, DomainStatus, PrivateKeyPem,
};

use crate::connection::{Controller, connect};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::git::setup::configure_git;
use crate::pem_file;
use crate::rc::Cluster;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the controller may be unreachable while it is replaced.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the routers may take to serve the new routes.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[arg(short, long)]
    yes: bool,
    /// PEM certificate chain for `*.<domain>`; by default, one is generated
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<String>,
    /// PEM private key of that certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<String>,
    /// PEM certificate of its CA, which git will trust [default: the chain]
    #[arg(long = "ca-file", value_name = "FILE", requires = "tls_cert")]
    ca_cert: Option<String>,
    /// The new domain; its subdomains must resolve to the cluster
    domain: String,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let cluster = context.target()?.cluster;
    let controller = context.connect(&cluster)?;
    // The controller explains what is wrong with an invalid domain.
    let domain = DomainName::parse(&args.domain).map_or(args.domain.clone(), String::from);
    let tls_cert = read_certificate(&args, context)?;
    let status = controller.domain().await?;
    let is_running = status.migrating_to.as_ref() == Some(&domain) && status.error.is_none();
    let is_done = status.migrating_to.is_none() && status.domain == domain;
    if is_done && tls_cert.is_some() {
        return Err(Error::msg(format!("the cluster's domain is already {domain}")).hint(
            "omit the certificate options to update your configuration. `flynn route update` replaces a \
             route's certificate",
        ));
    }
    if is_done {
        return reconfigure(&cluster, &status, context).await;
    }
    // The controller has the new domain before the migration finishes.
    let mut old = Some(status.domain.clone()).filter(|old| *old != domain);
    if !is_running || tls_cert.is_some() {
        let old_domain = status.domain;
        let question = format!("Migrate cluster domain from {old_domain:?} to {domain:?}?");
        if !args.yes && !context.confirm(&question)? {
            return context.stdout("Aborted");
        }
        let request =
            DomainMigration { old_domain, domain: domain.clone(), tls_cert, ..Default::default() };
        old = Some(controller.migrate_domain(&request).await.map_err(refused)?.old_domain);
    }
    let status = follow(&controller, &domain, context).await?;
    let from = old.as_ref().map(|old| format!(" from {old:?}")).unwrap_or_default();
    context.stdout(format!("Changed cluster domain{from} to {domain:?}"))?;
    context.stderr(format!(
        "Keep the DNS records of {}: existing clients, git remotes and webhooks still use it. Other users can \
         switch with `flynn cluster migrate-domain {domain}`.",
        old.as_deref().unwrap_or("the old domain")
    ))?;
    reconfigure(&cluster, &status, context).await
}

fn refused(error: ClientError) -> Error {
    match error.api().and_then(|error| error.message.strip_prefix("tls_cert ")) {
        Some(rest) => Error::msg(format!("--tls-cert {rest}")),
        None => Error::from(error),
    }
}

fn read_certificate(args: &Args, context: &mut Context<'_>) -> Result<Option<ClusterCertificate>> {
    let (Some(cert), Some(key)) = (&args.tls_cert, &args.tls_key) else { return Ok(None) };
    let ca_cert = args.ca_cert.as_ref().map(|file| pem_file::read(file, context)).transpose()?;
    Ok(Some(ClusterCertificate {
        ca_cert: ca_cert.unwrap_or_default(),
        cert: pem_file::read(cert, context)?,
        pin: String::new(),
        key: PrivateKeyPem::new(&pem_file::read(key, context)?),
    }))
}

/// Waits until the migration has finished.
async fn follow(
    controller: &Controller,
    domain: &str,
    context: &mut Context<'_>,
) -> Result<DomainStatus> {
    context.stdout("Migrating cluster domain (this can take a few minutes)...")?;
    let again = format!("run `flynn cluster migrate-domain {domain}` again");
    let mut responded = Instant::now();
    loop {
        match controller.domain().await {
            Ok(DomainStatus { error: Some(error), .. }) => {
                return Err(Error::msg(format!("the migration has stopped: {error}"))
                    .hint(format!("the old domain keeps working. Fix the cause, and {again}")));
            }
            Ok(status) if status.migrating_to.is_some() => responded = Instant::now(),
            Ok(status) if status.domain == domain => return Ok(status),
            Ok(DomainStatus { domain: other, .. }) => {
                return Err(Error::msg(format!("the cluster's domain is {other}, not {domain}"))
                    .hint("somebody else may have started another migration"));
            }
            Err(error) if responded.elapsed() > OUTAGE_TIMEOUT => {
                return Err(Error::from(error).hint(format!("the migration continues: {again}")));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Points the cluster's entry in the config file to the new domain, if that responds. Existing git remotes need the
/// former entry, so it stays under another name.
async fn reconfigure(
    old: &Cluster,
    status: &DomainStatus,
    context: &mut Context<'_>,
) -> Result<()> {
    let DomainStatus { domain, pin, .. } = status;
    let mut rc = context.rc()?;
    let authority = old.controller_url.strip_prefix("https://controller.");
    let index = rc.clusters.iter().position(|entry| entry == old);
    let (Some(authority), Some(index)) = (authority, index) else {
        return context
            .stdout(format!("The cluster's domain is {domain}, and its TLS pin is {pin}"));
    };
    let authority = authority.trim_end_matches('/');
    let (old_domain, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
    let urls = Cluster::at(&format!("{domain}{port}"));
    // An earlier migration has left this entry behind.
    let replaced = format!("{}-{domain}", old.name);
    let mut others = rc.clusters.iter().filter(|entry| entry.name != replaced);
    if let Some(entry) = others.find(|entry| entry.controller_url == urls.controller_url) {
        return context.stdout(format!("Cluster {:?} already uses {domain}", entry.name));
    }
    let git_url = if old.git_url.is_empty() { String::new() } else { urls.git_url };
    let (controller_url, image_url) = (urls.controller_url, urls.image_url);
    let mut new = Cluster { controller_url, git_url, image_url, ..old.clone() };
    wait_until_reachable(&mut new, pin).await.map_err(|error| {
        Error::msg(format!("cannot reach {}: {}", new.controller_url, error.description())).hint(format!(
            "your configuration is unchanged and keeps working. When *.{domain} resolves to the cluster, run \
             `flynn cluster migrate-domain {domain}` again"
        ))
    })?;
    let former = Cluster { name: format!("{}-{old_domain}", old.name), ..old.clone() };
    let keeps_former = !old.git_url.is_empty() && rc.find(&former.name).is_none();
    if !new.git_url.is_empty() {
        configure_git(&new, context).await?;
    }
    let url = new.controller_url.clone();
    rc.clusters[index] = new;
    rc.clusters.retain(|entry| entry.name != replaced || entry.controller_url != url);
    if rc.find(&rc.default).is_none() {
        rc.default.clone_from(&old.name);
    }
    rc.clusters.extend(keeps_former.then(|| former.clone()));
    context.save(&rc)?;
    context.stdout("Updated local CLI configuration")?;
    if keeps_former {
        context.stderr(format!("Cluster {:?} was added for existing git remotes.", former.name))?;
    }
    Ok(())
}

/// Sets the pin, unless the entry had none and the system trusts the new certificate too.
async fn wait_until_reachable(cluster: &mut Cluster, pin: &str) -> Result<()> {
    let (deadline, had_pin) = (Instant::now() + ROUTE_TIMEOUT, !cluster.tls_pin.is_empty());
    loop {
        pin.clone_into(&mut cluster.tls_pin);
        match connect(cluster)?.ping().await {
            Ok(()) => break,
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    let unpinned = Cluster { tls_pin: String::new(), ..cluster.clone() };
    if !had_pin && connect(&unpinned)?.ping().await.is_ok() {
        *cluster = unpinned;
    }
    Ok(())
}
