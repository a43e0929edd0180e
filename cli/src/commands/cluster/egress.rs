//! `flynn cluster egress`: the private networks that drains, alerts and metrics may be sent to.

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Allow a private network for all apps
    ///
    /// Drains, alerts, metrics, identity providers and name servers may then use its addresses.
    ///
    /// The cluster's hosts, its job network and link-local addresses stay closed.
    Allow {
        /// A network such as 10.1.0.0/16, or one address
        network: String,
    },
    /// Remove a network from the list
    Remove {
        /// The network, as it is listed
        network: String,
    },
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    match args.action {
        None => {
            let networks = controller.egress_networks().await?;
            if args.json {
                return context.json(&networks);
            }
            networks.iter().try_for_each(|allowed| context.stdout(&allowed.network))
        }
        Some(Action::Allow { network }) => {
            let allowed = controller.allow_egress_network(&network).await?;
            context.stderr(format!("Allowed {}.", allowed.network))
        }
        Some(Action::Remove { network }) => {
            controller.remove_egress_network(&network).await?;
            context.stderr(format!("Removed {network} from the allowed networks."))
        }
    }
}
