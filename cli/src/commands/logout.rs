//! `flynn logout`: ends the session and removes it from the config file.

use kit_http::ErrorCode;

use crate::connection::connect_to_any_version;
use crate::context::Context;
use crate::error::{Error, Result};

/// End your session on the cluster; it stays in ~/.flynnrc for the next login
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {}

pub(crate) async fn run(_: Args, context: &mut Context<'_>) -> Result<()> {
    let cluster = context.stored_cluster()?;
    let name = &cluster.name;
    let remove = format!("flynn cluster remove {name}");
    if cluster.has_cluster_key() {
        return Err(Error::msg(format!("cluster {name:?} uses the cluster key, not a login"))
            .hint(format!("to delete the key from this machine: {remove}")));
    }
    if cluster.key.is_empty() {
        return context.stderr(format!("You are not logged in to cluster {name:?}."));
    }
    match connect_to_any_version(&cluster)?.logout().await {
        Ok(()) => {}
        // The session has expired or was revoked.
        Err(error) if error.api_code() == Some(ErrorCode::Unauthorized) => {}
        Err(error) if error.api_code() == Some(ErrorCode::Validation) => context.stderr(
            "warning: the stored token is not a session, and stays valid until `flynn token remove`",
        )?,
        Err(error) => {
            return Err(Error::from(error)
                .hint(format!("the session is still valid; to delete only your copy: {remove}")));
        }
    }
    let mut rc = context.rc()?;
    rc.clusters.iter_mut().filter(|known| known.name == *name).for_each(|known| known.key.clear());
    context.save(&rc)?;
    if context.environment.token.is_some() {
        context.stderr("warning: FLYNN_TOKEN is set, and is still used")?;
    }
    context.stderr(format!("Logged out of cluster {name:?}."))
}
