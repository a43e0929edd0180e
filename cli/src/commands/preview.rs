//! `flynn preview`: the apps of pull requests.

use std::collections::BTreeMap;

use controller_api::{Preview, PreviewState};
use kit_terminal::Table;

use crate::arguments::options::WithJson;
use crate::context::Context;
use crate::error::requests::forge_failed;
use crate::error::{Error, Result};
use crate::variables::{self, pair};

/// The characters of a title that the table shows.
const MAX_TITLE: usize = 60;

pub(crate) type Args = WithJson<Action>;

/// List, approve and remove the previews of pull requests
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// List open pull requests and their previews
    List,
    /// Build a commit from a fork, or build a failed or removed preview again
    Approve {
        /// The pull request's number
        number: u32,
        /// The full ID of the commit that you have reviewed
        commit: String,
    },
    /// Delete a preview's app and data. A new commit or an approval creates it again
    Remove {
        /// The pull request's number
        number: u32,
    },
    /// List or change the variables that new previews get, except those of forks
    Env {
        #[command(subcommand)]
        change: Option<EnvChange>,
    },
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum EnvChange {
    /// Set variables
    Set {
        /// NAME=VALUE
        #[arg(required = true)]
        vars: Vec<String>,
    },
    /// Remove variables
    Unset {
        /// Names of the variables
        #[arg(required = true)]
        vars: Vec<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    match args.action.unwrap_or(Action::List) {
        Action::List => {
            let previews = controller.previews(&app).await.map_err(forge_failed)?;
            if args.json { context.json(&previews) } else { list(&previews, &app, context) }
        }
        Action::Approve { number, commit } => {
            let preview =
                controller.approve_preview(&app, number, &commit).await.map_err(forge_failed)?;
            let text = format!(
                "Approved {commit:.7} of pull request {number}. `flynn -a {app} preview` shows its state."
            );
            context.report(args.json, &preview, &text)
        }
        Action::Remove { number } => {
            controller.remove_preview(&app, number).await.map_err(forge_failed)?;
            context.stderr(format!("The preview of pull request {number} is being deleted."))
        }
        Action::Env { change: None } => {
            let env = controller.preview_env(&app).await.map_err(forge_failed)?;
            if args.json {
                return context.json(&env);
            }
            env.iter()
                .try_for_each(|(name, value)| context.print_values(&variables::line(name, value)))
        }
        Action::Env { change: Some(change) } => {
            let changes: BTreeMap<_, _> = match change {
                EnvChange::Set { vars } => {
                    let pairs =
                        vars.iter().map(|text| pair(text).map(|(name, value)| (name, Some(value))));
                    pairs.collect::<Result<_>>()?
                }
                EnvChange::Unset { vars } => {
                    let env = controller.preview_env(&app).await.map_err(forge_failed)?;
                    if let Some(name) = vars.iter().find(|name| !env.contains_key(*name)) {
                        return Err(Error::msg(format!(
                            "the preview variable {name:?} is not set"
                        )));
                    }
                    vars.into_iter().map(|name| (name, None)).collect()
                }
            };
            controller.update_preview_env(&app, &changes).await.map_err(forge_failed)?;
            context.stderr(format!(
                "Changed {} for new previews. Change an existing one with `flynn -a PREVIEW env`.",
                Vec::from_iter(changes.into_keys()).join(", ")
            ))
        }
    }
}

fn list(previews: &[Preview], app: &str, context: &mut Context<'_>) -> Result<()> {
    if previews.is_empty() {
        return context.stderr(format!(
            "No pull request has a preview. `flynn -a {app} forge` shows the connection."
        ));
    }
    let mut table =
        Table::with_header(&["NUMBER", "STATE", "APP", "DOMAIN", "COMMIT", "AUTHOR", "TITLE"]);
    for preview in previews {
        let row = [
            preview.number.to_string(),
            preview.state.to_string(),
            preview.app.clone().unwrap_or_default(),
            preview.domain.clone().unwrap_or_default(),
            format!("{:.7}", preview.commit),
            format!("{}{}", preview.author, if preview.fork { " (fork)" } else { "" }),
            format!("{:.MAX_TITLE$}", preview.title),
        ];
        table.row(row);
    }
    context.table(&table)?;
    for Preview { number, commit, state, error, fork, .. } in previews {
        if let Some(error) = error {
            context
                .stderr(kit_terminal::printable_line(&format!("Pull request {number}: {error}")))?;
        }
        if [PreviewState::AwaitingApproval, PreviewState::Failed, PreviewState::Removed]
            .contains(state)
        {
            let when = if *fork { "After reviewing it" } else { "To build it again" };
            context.stderr(format!("{when}: flynn -a {app} preview approve {number} {commit}"))?;
        }
    }
    Ok(())
}
