//! `flynn compose config`: prints a project as its files and variables define it.

use compose_file::{Node, Value};

use super::project::Location;
use crate::context::Context;
use crate::error::Result;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only check the files
    #[arg(short, long)]
    quiet: bool,
    /// Print the names of the services
    #[arg(long, conflicts_with = "volumes")]
    services: bool,
    /// Print the names of the volumes
    #[arg(long)]
    volumes: bool,
    /// The only format is JSON, which is also valid YAML
    #[arg(long, value_name = "format", value_parser = ["json"])]
    format: Option<String>,
}

pub(super) fn run(location: &Location, args: &Args, context: &mut Context<'_>) -> Result<()> {
    let (project, tree) = location.merge(context.environment)?;
    if args.quiet {
        return Ok(());
    } else if args.services {
        return project.services.keys().try_for_each(|name| context.stdout(name));
    } else if args.volumes {
        return project.volumes.keys().try_for_each(|name| context.stdout(name));
    }
    let mut json = to_json(&tree);
    if let Some(services) = json.get_mut("services").and_then(|it| it.as_object_mut()) {
        services.retain(|name, _| project.services.contains_key(name));
    }
    context.json(&json)
}

/// Dollar signs are doubled, so that the result can be read again.
fn to_json(node: &Node) -> serde_json::Value {
    match &node.value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(value) => (*value).into(),
        Value::Integer(value) => (*value).into(),
        Value::Float(value) => (*value).into(),
        Value::String(text) => text.replace('$', "$$").into(),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => entries.iter().map(|(key, it)| (key.clone(), to_json(it))).collect(),
    }
}
