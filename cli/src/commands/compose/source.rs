//! `flynn compose source` and `diff`: the files that a project was deployed from.

use controller_api::SourceDifference;

use crate::compose::found;
use crate::context::Context;
use crate::error::{Error, Result};

#[derive(Debug, clap::Args)]
pub(super) struct SourceArgs {
    /// The file to print (default: the first compose file)
    #[arg(value_name = "path")]
    path: Option<String>,
    /// Number of the revision (default: the latest up or rollback, even if it has failed)
    #[arg(long, value_name = "revision")]
    revision: Option<u32>,
    /// Print all files, variables and options as JSON
    #[arg(long, conflicts_with = "path")]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct DiffArgs {
    /// The earlier revision (default: the one before the current one)
    #[arg(value_name = "from")]
    from: Option<u32>,
    /// The later revision (default: the current one)
    #[arg(value_name = "to")]
    to: Option<u32>,
}

pub(super) async fn show(name: &str, args: &SourceArgs, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    found(name, controller.compose_project(name).await)?;
    let source = controller.compose_source(name, args.revision).await?;
    if args.json {
        return context.json(&source);
    }
    let path = args.path.as_deref().unwrap_or(source.compose_path()).trim_start_matches("./");
    let others = source.files.keys().filter(|it| *it != path && source.text(it).is_some());
    let others = Vec::from_iter(others.map(String::as_str)).join(", ");
    let Some(text) = source.text(path) else {
        return Err(Error::msg(format!("the source has no text file {path:?}"))
            .hint(format!("it has {others}; --json also prints binary files")));
    };
    context.print_values(text)?;
    if args.path.is_none() && !others.is_empty() {
        context.stderr(format!("To print another file, name it: {others}"))?;
    }
    Ok(())
}

pub(super) async fn diff(name: &str, args: &DiffArgs, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let revisions = found(name, controller.compose_project(name).await)?.revisions;
    let number = |index: usize| revisions.get(index).map(|it| it.number);
    let (Some(from), Some(to)) = (args.from.or(number(1)), args.to.or(number(0))) else {
        return Err(Error::msg(format!("{name} has no two revisions to compare")));
    };
    let old = controller.compose_source(name, Some(from)).await?;
    let differences = old.differences(&controller.compose_source(name, Some(to)).await?);
    if differences.is_empty() {
        return context.stderr(format!("Revisions {from} and {to} have the same source."));
    }
    for SourceDifference { name, lines } in differences {
        let header = format!("--- {name} (revision {from})\n+++ {name} (revision {to})");
        context.print_values(&format!("{header}\n{}\n", lines.join("\n")))?;
    }
    Ok(())
}
