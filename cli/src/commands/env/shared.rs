//! `flynn env shared`: the variables of a team, which its apps refer to.

use std::collections::BTreeMap;

use controller_api::{ClientError, EnvChange, SharedEnvChange, SharedVariable, SharedVariableUse};
use kit_terminal::Table;

use crate::connection::Controller;
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The team [default: the current app's team]
    #[arg(long, global = true, value_name = "team")]
    team: Option<String>,
    /// Print JSON, with the values that can be read
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set shared variables. Apps get the new values from `flynn env shared deploy`
    Set {
        /// File with NAME=VALUE lines; - for stdin
        #[arg(short, long)]
        file: Option<String>,
        /// Never show the values again
        #[arg(long)]
        write_only: bool,
        /// NAME=VALUE
        #[arg(required_unless_present = "file")]
        vars: Vec<String>,
    },
    /// Remove shared variables that no app refers to
    Unset {
        /// Names of the variables
        #[arg(required = true)]
        vars: Vec<String>,
    },
    /// Print one shared variable's value
    Get {
        /// Name of the variable
        var: String,
    },
    /// Deploy the current values to the outdated apps, one app at a time. Stops at the first failure
    Deploy,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if args.json && args.action.is_some() {
        return Err(Error::msg("--json applies only to the list of variables"));
    }
    let controller = context.controller()?;
    let team = context.team(args.team).await?;
    let failed = |error: ClientError| match Error::from(error) {
        error if error.is_missing() => {
            Error::msg(format!("cannot find the shared variables of team {team:?}"))
                .hint("they require a role on the team (see `flynn team`)")
        }
        error => error,
    };
    let mut change = SharedEnvChange::default();
    match args.action {
        Some(Action::Set { file, write_only, vars }) => {
            let pairs = super::pairs(file.as_deref(), &vars, context)?;
            if write_only { &mut change.write_only } else { &mut change.set }.extend(pairs);
        }
        Some(Action::Unset { vars }) => change.unset = vars,
        Some(Action::Get { var }) => {
            let variables = controller.shared_env(&team).await.map_err(failed)?;
            return context.print_values(&format!("{}\n", value(&variables, &var, &team)?));
        }
        Some(Action::Deploy) => {
            let variables = controller.shared_env(&team).await.map_err(failed)?;
            return deploy_outdated(&controller, &variables, context).await;
        }
        None => {
            let variables = controller.shared_env(&team).await.map_err(failed)?;
            if args.json {
                return context.json(&variables);
            }
            context.print(&table(&variables))?;
            return warn_of_outdated_apps(&variables, &team, context);
        }
    }
    let variables = controller.change_shared_env(&team, &change).await.map_err(failed)?;
    context.stderr(format!("Changed the shared variables of team {team}."))?;
    warn_of_outdated_apps(&variables, &team, context)
}

fn value<'a>(variables: &'a [SharedVariable], name: &str, team: &str) -> Result<&'a str> {
    let missing = || Error::msg(format!("team {team:?} has no shared variable {name:?}"));
    let variable = variables.iter().find(|it| it.name == name).ok_or_else(missing)?;
    variable.value.as_deref().ok_or_else(|| {
        if variable.write_only {
            super::write_only_error(name)
        } else {
            Error::msg(format!("reading {name} requires the role deployer on team {team:?}"))
        }
    })
}

fn table(variables: &[SharedVariable]) -> String {
    let mut table = Table::with_header(&["NAME", "WRITE-ONLY", "APPS"]);
    let app = |it: &SharedVariableUse| {
        if it.outdated { format!("{} (outdated)", it.app) } else { it.app.clone() }
    };
    for variable in variables {
        let write_only = if variable.write_only { "yes" } else { "no" };
        let apps = Vec::from_iter(variable.uses.iter().map(app)).join(", ");
        table.row([variable.name.clone(), write_only.to_owned(), apps]);
    }
    table.render()
}

/// The change that each outdated app needs.
fn outdated(variables: &[SharedVariable]) -> BTreeMap<String, EnvChange> {
    let mut changes = BTreeMap::<String, EnvChange>::new();
    for it in variables.iter().flat_map(|variable| &variable.uses).filter(|it| it.outdated) {
        let change = changes.entry(it.app.clone()).or_default();
        change.shared.insert(it.name.clone(), it.shared.clone());
    }
    changes
}

fn warn_of_outdated_apps(
    variables: &[SharedVariable],
    team: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let apps = Vec::from_iter(outdated(variables).into_keys()).join(", ");
    if apps.is_empty() {
        return Ok(());
    }
    context.stderr(format!("warning: these apps do not have the current values yet: {apps}"))?;
    context.stderr(format!("hint: deploy them with `flynn env shared --team {team} deploy`"))
}

/// Each app is one request. After an interruption, the remaining apps are still listed as outdated.
async fn deploy_outdated(
    controller: &Controller,
    variables: &[SharedVariable],
    context: &mut Context<'_>,
) -> Result<()> {
    for (app, change) in outdated(variables) {
        context.stderr(format!("Deploying {app}."))?;
        let send = || controller.change_env(&app, &change);
        deploy::request(controller, &app, context, send).await?;
    }
    context.stderr("All apps have the current values.")
}

/// Warns of the app's variables that lack the current value of their shared variable.
pub(super) async fn warn_of_outdated_variables(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let uses = crate::connection::optional(controller.shared_env_uses(app).await)?;
    for SharedVariableUse { name, shared, outdated, .. } in uses.unwrap_or_default() {
        if outdated {
            context.stderr(format!(
                "warning: {name} lacks the current value of its shared variable: run \
                 `flynn -a {app} env set --shared {name}={shared}`"
            ))?;
        }
    }
    Ok(())
}
