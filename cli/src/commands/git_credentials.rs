//! `flynn git-credentials`: the credential helper that gives git a cluster's key.

use crate::context::Context;
use crate::error::{Error, Result};

/// Provide a cluster's key to git (credential helper)
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Credential operation; only `get` has an effect
    operation: String,
}

/// Maximum size of git's request.
const MAX_REQUEST: u64 = 64 << 10;

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if args.operation != "get" {
        return Ok(());
    }
    let (protocol, host) = read_request(context)?;
    if protocol != "https" {
        return Ok(());
    }
    let rc = context.clusters()?;
    match rc.clusters.iter().find(|cluster| cluster.git_host() == Some(host.as_str())) {
        Some(cluster) => context.print(&format!(
            "protocol=https\nusername=user\nhost={host}\npassword={}\n",
            cluster.key
        )),
        None => Ok(()),
    }
}

/// `key=value` lines up to an empty one.
fn read_request(context: &mut Context<'_>) -> Result<(String, String)> {
    use std::io::{BufRead as _, Read as _};
    let (mut protocol, mut host) = (String::new(), String::new());
    for line in (&mut context.streams.input).take(MAX_REQUEST).lines() {
        let line = line.map_err(Error::io("could not read git's request"))?;
        match line.split_once('=') {
            Some(("protocol", value)) => value.clone_into(&mut protocol),
            Some(("host", value)) => value.clone_into(&mut host),
            Some(_) => {}
            None => break,
        }
    }
    Ok((protocol, host))
}
