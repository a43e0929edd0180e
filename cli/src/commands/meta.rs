//! `flynn meta`: an app's key-value metadata. The platform interprets some keys.

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;
use crate::variables::parse_variable;

pub(crate) type Args = Listing<Action>;

/// Manage the app's metadata
#[derive(Debug, clap::Subcommand)]
#[command(
    override_usage = "flynn meta [list] [--json]\nflynn meta set <var>=<val>...\nflynn meta unset <var>..."
)]
pub(crate) enum Action {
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
        None => return context.list(args.json, meta, ["KEY", "VALUE"], Into::into),
        Some(Action::Set { vars }) => {
            for text in &vars {
                let (key, value) = parse_variable(text)?;
                meta.insert(key, value);
            }
        }
        Some(Action::Unset { vars }) => {
            for key in vars.iter().filter(|key| !meta.contains_key(*key)) {
                context.stderr(format!("warning: metadata key {key:?} is not set in {name}"))?;
            }
            if !vars.iter().any(|key| meta.contains_key(key)) {
                return Ok(());
            }
            meta.retain(|key, _| !vars.contains(key));
        }
    }
    controller.set_app_meta(&name, &meta).await?;
    Ok(())
}
