//! `flynn env`: the environment of the app's processes. Every change is a new release.

mod rebuild;
mod shared;

use std::collections::BTreeMap;

use controller_api::{EnvChange, ProcessEnvChange, Release, Variable, references, write_only};

use crate::context::Context;
use crate::deploy::{self, release_id};
use crate::error::{Error, Result};
use crate::role;
use crate::variables::{self, pair, read};

/// Manage the app's environment variables
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn env [list] [-t <proc>] [--json]\n\
    flynn env set [-t <proc>] <var>=<val>...\n\
    flynn env set [-t <proc>] --file <file>\n\
    flynn env set [-t <proc>] --reference <var>=<template>...\n\
    flynn env set [-t <proc>] --write-only [--file <file>] [<var>=<val>...]\n\
    flynn env set --shared <var>[=<shared var>]...\n\
    flynn env unset [-t <proc>] <var>...\n\
    flynn env get [-t <proc>] <var>\n\
    flynn env [-t <proc>] --references [--json]\n\
    flynn env shared [--team <team>] [--json | set | unset | get | deploy]")]
pub(crate) struct Args {
    /// Process type to read or change; by default, the variables shared by all types
    #[arg(short = 't', long, global = true)]
    process_type: Option<String>,
    #[arg(long)]
    json: bool,
    /// List only the variables that refer to others, with their templates
    #[arg(long)]
    references: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set variables from arguments or a file
    Set {
        /// File with NAME=VALUE lines, such as .env or the output of `flynn env`, or a JSON object; - for stdin
        #[arg(short, long)]
        file: Option<String>,
        /// Replace ${NAME} in the values with that variable, now and whenever it changes
        #[arg(long)]
        reference: bool,
        /// Never show the values again. Only the app's jobs and builds get them
        #[arg(long, conflicts_with = "reference")]
        write_only: bool,
        /// Refer to shared variables of the app's team, as NAME or NAME=SHARED_NAME, and deploy their current values
        #[arg(long, conflicts_with_all = ["file", "reference", "write_only"])]
        shared: bool,
        /// NAME=VALUE
        #[arg(required_unless_present = "file")]
        vars: Vec<String>,
    },
    /// Remove variables
    Unset {
        /// Names of the variables
        #[arg(required = true)]
        vars: Vec<String>,
    },
    /// Print one variable's value
    Get {
        /// Name of the variable
        var: String,
    },
    /// List or change the shared variables of a team
    Shared(shared::Args),
}

type Vars = BTreeMap<String, String>;

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let process_type = args.process_type.as_deref();
    match args.action {
        None => list(process_type, args.json, args.references, context).await,
        Some(_) if args.references => {
            Err(Error::msg("--references applies only to the list of variables")
                .hint("to create one: flynn env set --reference 'NAME=${OTHER}'"))
        }
        Some(_) if args.json => Err(Error::msg("--json applies only to the list of variables")),
        Some(Action::Get { var }) => get(process_type, &var, context).await,
        Some(Action::Shared(_) | Action::Set { shared: true, .. }) if process_type.is_some() => {
            Err(Error::msg("shared variables apply to all process types, so -t is not allowed"))
        }
        Some(Action::Shared(args)) => Box::pin(shared::run(args, context)).await,
        Some(Action::Set { shared: true, vars, .. }) => {
            let mut change = EnvChange::default();
            for text in &vars {
                let (name, shared) = text.split_once('=').unwrap_or((text.as_str(), text.as_str()));
                change.shared.insert(name.to_owned(), shared.to_owned());
            }
            send(&change, context).await
        }
        Some(Action::Set { file, reference, write_only, vars, .. }) => {
            let pairs = pairs(file.as_deref(), &vars, context)?;
            let mut variables = ProcessEnvChange::default();
            match (reference, write_only) {
                (true, _) => variables.references.extend(pairs),
                (false, true) => variables.write_only.extend(pairs),
                (false, false) => variables.set.extend(pairs),
            }
            change(process_type, variables, context).await
        }
        Some(Action::Unset { vars }) => {
            change(process_type, ProcessEnvChange { unset: vars, ..Default::default() }, context)
                .await
        }
    }
}

/// The variables of a file, then those of the arguments.
fn pairs(
    file: Option<&str>,
    vars: &[String],
    context: &mut Context<'_>,
) -> Result<Vec<(String, String)>> {
    let mut pairs = match file {
        Some(file) => read(file, context)?,
        None => Vec::new(),
    };
    for text in vars {
        pairs.push(pair(text)?);
    }
    Ok(pairs)
}

fn write_only_error(name: &str) -> Error {
    Error::msg(format!("cannot read {name}: it has a write-only value"))
}

async fn list(
    process_type: Option<&str>,
    json: bool,
    only_references: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let release = deploy::current(&controller, &app).await?;
    let vars = release.as_ref().map(|release| effective_env(release, process_type)).transpose()?;
    let mut vars = vars.unwrap_or_default();
    shared::warn_of_outdated_variables(&controller, &app, context).await?;
    if role::hides_values(&controller, &app, vars.values()).await? {
        if only_references {
            return Err(Error::msg(role::hidden_values(&app)));
        }
        context.stderr(format!("warning: {}", role::hidden_values(&app)))?;
        if json {
            return context.json(&vars.keys().map(|name| (name, ())).collect::<BTreeMap<_, _>>());
        }
        return vars.keys().try_for_each(|name| context.stdout(kit_terminal::printable_line(name)));
    }
    if let Some(release) = release.filter(|_| only_references) {
        let template = |name: String| {
            let scopes =
                [process_type.unwrap_or_default(), ""].map(|scope| Variable::new(scope, &name));
            let variable = scopes.iter().find(|variable| variable.get(&release).is_some())?;
            Some((name, references::template(&release, variable)?.to_owned()))
        };
        vars = vars.into_keys().filter_map(template).collect();
    }
    if json {
        return context.json(&vars);
    }
    let lines = vars.iter().map(|(name, value)| variables::line(name, value));
    context.print_values(&lines.collect::<String>())
}

async fn get(process_type: Option<&str>, var: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let Some(release) = deploy::current(&controller, &app).await? else {
        return Err(Error::msg("no app release found"));
    };
    let vars = effective_env(&release, process_type)?;
    if role::hides_values(&controller, &app, vars.values()).await? {
        return Err(Error::msg(role::hidden_values(&app)));
    }
    match vars.get(var) {
        Some(value) if write_only::has_placeholder(value) => Err(write_only_error(var)),
        Some(value) => context.print_values(&format!("{value}\n")),
        None => {
            Err(Error::msg(format!("var {var:?} not found in release {:?}", release_id(&release))))
        }
    }
}

/// The release's variables, overridden by the process type's.
fn effective_env(release: &Release, process_type: Option<&str>) -> Result<Vars> {
    let mut vars = release.env.clone();
    if let Some(name) = process_type {
        let Some(process) = release.processes.get(name) else {
            let id = release_id(release);
            return Err(Error::msg(format!("process type {name:?} not found in release {id}")));
        };
        vars.extend(process.env.clone());
    }
    Ok(vars)
}

/// Unsetting a variable that is not set causes only a warning, so that scripts can repeat the command.
async fn change(
    process_type: Option<&str>,
    variables: ProcessEnvChange,
    context: &mut Context<'_>,
) -> Result<()> {
    let change = match process_type {
        Some(name) => {
            EnvChange { processes: [(name.to_owned(), variables)].into(), ..EnvChange::default() }
        }
        None => EnvChange::default().with("", variables),
    };
    send(&change, context).await
}

async fn send(change: &EnvChange, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let old = deploy::current(&controller, &app).await;
    let changed =
        deploy::request(&controller, &app, context, || controller.change_env(&app, change));
    let changed = changed.await?;
    if changed.unchanged {
        return Ok(());
    }
    let id = changed.release;
    // The change has succeeded, so an error in the advice must not fail the command.
    if let Ok(Some(old)) = old
        && let Ok(Some(warning)) = rebuild::warning(&controller, &app, &old, &id).await
    {
        context.warn([warning])?;
    }
    deploy::print_id(&id, context)
}
