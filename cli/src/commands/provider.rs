//! `flynn provider`: the services that provision resources such as databases.

use controller_api::Provider;

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;

pub(crate) type Args = Listing<Action>;

/// Manage resource providers
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Register a provider
    Add {
        /// Name of the provider
        name: String,
        /// URL at which resources are provisioned
        url: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    if let Some(Action::Add { name, url }) = args.action {
        let new = Provider { name, url, ..Provider::default() };
        let created = controller.create_provider(&new).await?;
        return context.stderr(format!("Created provider {}.", created.name));
    }
    let providers = controller.providers().await?;
    if providers.is_empty() && !args.json {
        return Ok(());
    }
    context.list(args.json, providers, ["ID", "NAME", "URL"], |provider| {
        [provider.id.map(|id| id.to_string()).unwrap_or_default(), provider.name, provider.url]
    })
}
