//! `flynn env`: the environment of the app's processes. Every change is a new release.

pub(super) mod listing;

use std::collections::BTreeMap;

use controller_api::{Release, check_variable_name, env_file};

use super::{deploy, parse_variable, release_id};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::role;

/// Manage the app's environment variables
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn env [-t <proc>] [--json]\n\
    flynn env set [-t <proc>] <var>=<val>...\n\
    flynn env set [-t <proc>] --file <file>\n\
    flynn env unset [-t <proc>] <var>...\n\
    flynn env get [-t <proc>] <var>")]
pub(crate) struct Args {
    /// Process type to read or change; by default, the variables shared by all types
    #[arg(short = 't', long, global = true)]
    process_type: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set variables from arguments or a file
    Set {
        /// File with NAME=VALUE lines, such as .env or the output of `flynn env`; - for stdin
        #[arg(short, long)]
        file: Option<String>,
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
}

type Vars = BTreeMap<String, String>;

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let process_type = args.process_type.as_deref();
    match args.action {
        None => list(process_type, args.json, context).await,
        Some(_) if args.json => Err(Error::msg("--json applies only to the list of variables")),
        Some(Action::Get { var }) => get(process_type, &var, context).await,
        Some(Action::Set { file, vars }) => {
            let mut pairs = match file {
                Some(file) => read(&file, context)?,
                None => Vec::new(),
            };
            for text in &vars {
                pairs.push(pair(text)?);
            }
            set(process_type, &pairs, context).await?;
            if pairs.iter().any(|(name, _)| name == "PORT") {
                context.stderr("PORT takes effect when an image or a Dockerfile is next deployed. With buildpacks, Flynn sets it.")?;
            }
            Ok(())
        }
        Some(Action::Unset { vars }) => unset(process_type, &vars, context).await,
    }
}

pub(super) fn pair(text: &str) -> Result<(String, String)> {
    let pair = parse_variable(text)?;
    check_variable_name(&pair.0).map_err(Error::msg)?;
    Ok(pair)
}

fn read(file: &str, context: &mut Context<'_>) -> Result<Vec<(String, String)>> {
    let text = context.read_text(file)?;
    let vars = env_file::parse(&text).map_err(Error::about(file))?;
    if vars.is_empty() {
        return Err(Error::msg(format!("{file} contains no variables")));
    }
    Ok(vars)
}

async fn list(process_type: Option<&str>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let release = deploy::current(&controller, &app).await?;
    let vars = release.map(|release| effective_env(&release, process_type)).transpose()?;
    let vars = vars.unwrap_or_default();
    if role::hides_values(&controller, &app, vars.values()).await? {
        context.stderr(format!("warning: {}", role::hidden_values(&app)))?;
        if json {
            return context.json(&vars.keys().map(|name| (name, ())).collect::<BTreeMap<_, _>>());
        }
        return vars.keys().try_for_each(|name| context.stdout(kit_terminal::printable_line(name)));
    }
    if json {
        return context.json(&vars);
    }
    let lines = vars.iter().map(|(name, value)| listing::line(name, value));
    context.print_values(&lines.collect::<String>())
}

async fn get(process_type: Option<&str>, var: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let Some(release) = deploy::current(&controller, &app).await? else {
        return Err(Error::verbatim("no app release found"));
    };
    let vars = effective_env(&release, process_type)?;
    if role::hides_values(&controller, &app, vars.values()).await? {
        return Err(Error::msg(role::hidden_values(&app)));
    }
    match vars.get(var) {
        Some(value) => context.print_values(&format!("{value}\n")),
        None => Err(Error::verbatim(format!(
            "var {var:?} not found in release {:?}",
            release_id(&release)
        ))),
    }
}

/// The release's variables, overridden by the process type's.
fn effective_env(release: &Release, process_type: Option<&str>) -> Result<Vars> {
    let mut vars = release.env.clone();
    if let Some(name) = process_type {
        let Some(process) = release.processes.get(name) else {
            let id = release_id(release);
            return Err(Error::verbatim(format!(
                "process type {name:?} not found in release {id}"
            )));
        };
        vars.extend(process.env.clone());
    }
    Ok(vars)
}

async fn set(
    process_type: Option<&str>,
    pairs: &[(String, String)],
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let id = deploy::change(&controller, &app, context, |release| {
        own_env(release, process_type)?.extend(pairs.iter().cloned());
        Ok(())
    });
    let id = id.await?;
    context.stderr(format!("Created release {id}."))
}

/// A variable that is not set causes only a warning, so that scripts can repeat the command.
async fn unset(
    process_type: Option<&str>,
    names: &[String],
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut warnings = Vec::new();
    let result = deploy::change(&controller, &app, context, |release| {
        let env = own_env(release, process_type)?;
        let missing: Vec<_> = names.iter().filter(|name| !env.contains_key(*name)).collect();
        env.retain(|name, _| !names.contains(name));
        warnings = missing.iter().map(|name| not_set(name, process_type, release)).collect();
        Ok(())
    });
    let result = result.await;
    warnings.iter().try_for_each(|warning| context.stderr(warning))?;
    context.stderr(format!("Created release {}.", result?))
}

/// The warning for a variable that cannot be unset, with the place where it is set, if there is one.
fn not_set(name: &str, process_type: Option<&str>, release: &Release) -> String {
    let other = release.processes.iter().find(|(_, process)| process.env.contains_key(name));
    let scope = process_type.map(|kind| format!(" for {kind}")).unwrap_or_default();
    let elsewhere = match other {
        _ if release.env.contains_key(name) => {
            "; it is set for the whole app, so omit -t".to_owned()
        }
        Some((kind, _)) => format!("; it is set for {kind}, so use -t {kind}"),
        None => String::new(),
    };
    format!("warning: {name} is not set{scope}{elsewhere}")
}

/// The variables of the process type, or those shared by all types.
fn own_env<'a>(release: &'a mut Release, process_type: Option<&str>) -> Result<&'a mut Vars> {
    let id = release_id(release);
    let Some(name) = process_type else { return Ok(&mut release.env) };
    let missing = || Error::verbatim(format!("process {name:?} in release {id} not found"));
    Ok(&mut release.processes.get_mut(name).ok_or_else(missing)?.env)
}
