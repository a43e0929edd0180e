//! The cluster's entry in the config file. Everything that could prevent storing a login is checked before it is sent.

use crate::context::Context;
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::rc::{Cluster, Rc};

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// Base64-encoded SHA-256 of the cluster's TLS certificate, if the dashboard has no public one (default: $FLYNN_TLS_PIN)
    #[arg(short = 'p', long, value_name = "tlspin")]
    tls_pin: Option<String>,
    /// Local name for a new cluster (default: "default" for the first one, otherwise its domain)
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Do not configure git
    #[arg(long)]
    pub(super) no_git: bool,
    /// Replace a cluster key that is stored for this cluster
    #[arg(short, long)]
    force: bool,
}

#[derive(Clone)]
pub(super) struct Entry {
    /// With the key that it had so far.
    pub(super) cluster: Cluster,
    /// Whether it was in the file already.
    is_known: bool,
}

impl Entry {
    /// The entry for a domain or controller URL, or that of the selected cluster.
    pub(super) fn find(
        place: Option<&str>,
        options: &Options,
        context: &Context<'_>,
    ) -> Result<Self> {
        let rc = context.rc()?;
        let place =
            place.or(context.environment.domain.as_deref().filter(|_| rc.clusters.is_empty()));
        let known = match place {
            Some(place) => {
                let urls = [place.to_owned(), Cluster::at(place).controller_url];
                rc.clusters.iter().find(|cluster| urls.contains(&cluster.controller_url)).cloned()
            }
            None => Some(context.stored_cluster().map_err(|error| {
                error.hint("name the cluster: `flynn login DOMAIN`, or `flynn login 'LINK'`")
            })?),
        };
        let is_known = known.is_some();
        let mut cluster = match known {
            Some(cluster) => check_known(cluster, options)?,
            None => new_cluster(place.unwrap_or_default(), options, rc)?,
        };
        if let Some(pin) = &options.tls_pin {
            cluster.tls_pin.clone_from(pin);
        }
        if !options.no_git && !cluster.git_url.is_empty() {
            context.environment.git().check_installed()?;
        }
        Ok(Self { cluster, is_known })
    }

    /// Uses a link's pin for a new cluster. A link cannot change whom the client trusts with an existing password.
    pub(super) fn offer_pin(&mut self, pin: &str) {
        if !self.is_known && self.cluster.tls_pin.is_empty() {
            pin.clone_into(&mut self.cluster.tls_pin);
        }
    }

    /// Uses FLYNN_TLS_PIN for a cluster without a pin: that of FLYNN_DOMAIN, or any new one if that is not set.
    pub(super) fn default_pin(&mut self, Environment { domain, tls_pin, .. }: &Environment) {
        let is_meant = domain.as_ref().map_or(!self.is_known, |domain| {
            Cluster::at(domain).controller_url == self.cluster.controller_url
        });
        if is_meant && self.cluster.tls_pin.is_empty() {
            self.cluster.tls_pin = tls_pin.clone().unwrap_or_default();
        }
    }

    /// Returns the cluster with the new key, and with its previous one.
    pub(super) fn save(self, key: String, context: &Context<'_>) -> Result<(Cluster, Cluster)> {
        let (mut rc, cluster) = (context.rc()?, Cluster { key, ..self.cluster.clone() });
        match rc.clusters.iter_mut().find(|known| self.is_known && known.name == cluster.name) {
            Some(known) => known.clone_from(&cluster),
            None => rc.add(cluster.clone(), false)?,
        }
        if rc.clusters.len() == 1 {
            rc.set_default(&cluster.name)?;
        }
        context.save(&rc)?;
        Ok((cluster, self.cluster))
    }
}

fn check_known(cluster: Cluster, options: &Options) -> Result<Cluster> {
    let name = &cluster.name;
    if options.name.as_ref().is_some_and(|wanted| wanted != name) {
        return Err(Error::msg(format!("this cluster is already configured as {name:?}"))
            .hint("omit --name"));
    }
    if cluster.has_cluster_key() && !options.force {
        return Err(Error::msg(format!(
            "logging in would replace the cluster key that is stored for cluster {name:?}"
        ))
        .hint(
            "copy the key from ~/.flynnrc to a safe place, then repeat the command with --force",
        ));
    }
    Ok(cluster)
}

fn new_cluster(place: &str, options: &Options, mut rc: Rc) -> Result<Cluster> {
    let mut cluster = Cluster::at(place);
    let domain = cluster.controller_url.trim_start_matches("https://controller.");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':');
    if domain.is_empty() || !domain.chars().all(is_plain) {
        // The text is not repeated: it may be a damaged link, which is a secret.
        return Err(Error::msg("invalid cluster domain or invitation link")
            .hint("use `flynn login example.com`, with --email for your address, or a link that starts with https://"));
    }
    let default = if rc.clusters.is_empty() { "default" } else { domain };
    cluster.name = options.name.clone().unwrap_or_else(|| default.to_owned());
    if options.no_git {
        cluster.git_url.clear();
    }
    rc.add(cluster.clone(), false)?;
    Ok(cluster)
}
