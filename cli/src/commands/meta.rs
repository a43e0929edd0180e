//! `flynn meta`: an app's key-value metadata. The platform interprets some keys.

use kit_terminal::Table;

use super::parse_variable;
use crate::context::Context;
use crate::error::Result;

/// Manage the app's metadata
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn meta\nflynn meta set <var>=<val>...\nflynn meta unset <var>...")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set metadata keys
    Set {
        /// KEY=VALUE
        #[arg(required = true)]
        vars: Vec<String>,
    },
    /// Remove metadata keys
    Unset {
        /// Keys to remove
        #[arg(required = true)]
        vars: Vec<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, name) = context.controller_and_app()?;
    let mut meta = controller.app(&name).await?.meta;
    match args.action {
        None => {
            let mut table = Table::with_header(&["KEY", "VALUE"]);
            for (key, value) in meta {
                table.row([key, value]);
            }
            return context.print(&table.render());
        }
        Some(Action::Set { vars }) => {
            for text in &vars {
                let (key, value) = parse_variable(text)?;
                meta.insert(key, value);
            }
        }
        Some(Action::Unset { vars }) => meta.retain(|key, _| !vars.contains(key)),
    }
    controller.set_app_meta(&name, &meta).await?;
    Ok(())
}
