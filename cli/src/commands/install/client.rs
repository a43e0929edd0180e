//! Adds the new cluster to the config file. Everything comes through SSH, because DNS may not be ready.

use std::time::Duration;

use super::Args;
use super::ssh::{Facts, Ssh};
use crate::connection::connect_to_any_version;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::git::setup::trust_in_git;
use crate::rc::Cluster;

const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);

/// The cluster's name in the config file. Fails if that would replace the key of another cluster.
pub(super) fn choose_name(args: &Args, is_new: bool, context: &Context<'_>) -> Result<String> {
    let rc = context.rc()?;
    let url = Cluster::at(&args.domain).controller_url;
    let has_domain = |it: &&Cluster| {
        it.controller_url
            .strip_prefix(&url)
            .is_some_and(|port| port.is_empty() || port.starts_with(':'))
    };
    if let Some(known) = rc.clusters.iter().find(has_domain) {
        let name = &known.name;
        if is_new || args.name.as_ref().is_some_and(|given| given != name) {
            return Err(Error::msg(format!(
                "cluster {name:?} in ~/.flynnrc already has the domain {}",
                args.domain
            ))
            .hint(format!("if you no longer need its key, run `flynn cluster remove {name}`")));
        }
        return Ok(name.clone());
    }
    let unused = if rc.find("default").is_none() { "default" } else { &args.domain };
    let name = args.name.as_deref().unwrap_or(unused);
    if rc.find(name).is_some() {
        return Err(Error::msg(format!("cluster {name:?} already exists in ~/.flynnrc"))
            .hint("choose another name with --name"));
    }
    Ok(name.to_owned())
}

/// Like [`add`], but the original's entry in the config file is never replaced: it usually fits the restored cluster.
pub(super) async fn add_restored(
    name: &str,
    domain: &str,
    host: &Ssh,
    access: &Facts,
    context: &mut Context<'_>,
) -> Result<()> {
    let known = context.rc()?.find(name).cloned();
    let Some(known) = known.filter(|_| !access.has("held")) else {
        return add(name, domain, host, access, context).await;
    };
    let words: Vec<_> = access.get("cluster-add").split(' ').collect();
    if let ["flynn", "cluster", "add", "-p", pin, _, address, key] = words[..]
        && (known.tls_pin != pin
            || known.controller_url != Cluster::at(address).controller_url
            || (known.key != key && !known.has_token()))
    {
        context.stderr(format!(
            "warning: cluster {name:?} in ~/.flynnrc has another port, key or TLS pin than the restored one\n\
             hint: to replace it, run `flynn cluster remove {name}` and `flynn install --domain {domain}` with these hosts"
        ))?;
    }
    context.stderr(format!(
        "Flynn is restored at {domain}. Point {domain} and *.{domain} to the new hosts."
    ))
}

/// Saves the cluster that `access` describes, and prints the next steps.
pub(super) async fn add(
    name: &str,
    domain: &str,
    host: &Ssh,
    access: &Facts,
    context: &mut Context<'_>,
) -> Result<()> {
    if access.has("held") {
        return context.stderr(format!(
            "The copy of {domain} is held: it starts no apps and contacts nothing outside. ~/.flynnrc is unchanged, \
             because the domain resolves to the original.\nInspect the copy with `flynn-host cli`, as root on {}. To \
             make it the live cluster, shut down the original and run there: flynn-host cli cluster hold release",
            host.destination
        ));
    }
    let words: Vec<_> = access.get("cluster-add").split(' ').collect();
    if let ["flynn", "cluster", "add", "-p", pin, _, address, key] = words[..] {
        let (name, tls_pin, key) = (name.to_owned(), pin.to_owned(), key.to_owned());
        let cluster =
            save(Cluster { name, tls_pin, key, ..Cluster::at(address) }, access, context)?;
        if let Err(error) = contact(&cluster).await {
            context.stderr(format!(
                "warning: cannot reach the cluster from this machine yet: {}\n\
                 hint: point {domain} and *.{domain} to the hosts' public addresses, and open the HTTP and HTTPS ports",
                error.description()
            ))?;
        }
    } else {
        context.stderr("warning: the cluster was not added, because its first key is retired\nhint: run `flynn login`")?;
    }
    context.stderr(format!("Flynn is installed at {domain}."))?;
    if access.has("setup-link") {
        context.stderr(controller_api::SetupLink::CERTIFICATE_NOTICE)?;
        context.stderr("Open this link to create the first admin. It works once:")?;
        context.stdout(access.get("setup-link"))
    } else {
        context.stderr(
            "Log in to the dashboard. If it has no admin yet, run `flynn dashboard --setup`.",
        )?;
        context.stdout(access.get("dashboard"))
    }
}

fn save(mut cluster: Cluster, access: &Facts, context: &mut Context<'_>) -> Result<Cluster> {
    let mut rc = context.rc()?;
    // The user may have logged in since the last run.
    if let Some(known) =
        rc.find(&cluster.name).filter(|it| it.tls_pin == cluster.tls_pin && it.has_token())
    {
        return Ok(known.clone());
    }
    let pem = access.all("ca").join("\n") + "\n";
    if context.environment.git().check_installed().is_ok() {
        trust_in_git(&cluster, pem.as_bytes(), context)?;
    } else {
        cluster.git_url.clear();
        context.stderr("warning: git was not found\nhint: to deploy with git, install it and run the command again")?;
    }
    rc.add(cluster.clone(), true)?;
    if rc.clusters.len() == 1 {
        rc.set_default(&cluster.name)?;
    }
    context.save(&rc)?;
    let name = &cluster.name;
    context.stderr(if rc.default == *name {
        format!("Cluster {name:?} added and set as default.")
    } else {
        format!("Cluster {name:?} added. Select it with `flynn cluster default {name}`.")
    })?;
    Ok(cluster)
}

async fn contact(cluster: &Cluster) -> Result<()> {
    let response =
        tokio::time::timeout(CONTACT_TIMEOUT, connect_to_any_version(cluster)?.ca_cert()).await;
    response.map_err(|_| Error::msg("timed out"))??;
    Ok(())
}
