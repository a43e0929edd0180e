//! `flynn provider`: the services that provision resources such as databases.

use controller_api::Provider;
use kit_terminal::Table;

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
    if args.json {
        return context.json(&providers);
    }
    if providers.is_empty() {
        return Ok(());
    }
    let mut table = Table::with_header(&["ID", "NAME", "URL"]);
    for provider in providers {
        table.row([
            provider.id.map(|id| id.to_string()).unwrap_or_default(),
            provider.name,
            provider.url,
        ]);
    }
    context.table(&table)
}
