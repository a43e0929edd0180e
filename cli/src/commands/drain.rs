//! `flynn drain`: lists, adds and removes the receivers of an app's log lines.

use std::collections::BTreeSet;

use controller_api::{DRAIN_FORMATS, Drain, NewDrain};
use kit_terminal::Table;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::receiver::read_url_and_headers;
use crate::render::age;

/// Send the app's log lines to a syslog server or a logging service
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Manage the drains that get the lines of all apps. Requires the role cluster-admin
    #[arg(long, global = true)]
    all_apps: bool,
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add a drain. It gets the lines that are written from now on
    Add(Add),
    /// Remove a drain
    Remove {
        /// Its ID, its token, or its URL as listed
        drain: String,
    },
}

#[derive(Debug, clap::Args)]
struct Add {
    /// What to send [default: syslog for a syslog URL, loki for Loki's push URL, otherwise logplex]
    #[arg(long, value_name = "format", value_parser = DRAIN_FORMATS)]
    format: Option<String>,
    /// An HTTP header as 'NAME: VALUE', or @FILE with one per line; @- reads stdin
    #[arg(long = "header", short = 'H', value_name = "header")]
    headers: Vec<String>,
    /// Verify the receiver with the CA certificate in this PEM file
    #[arg(long = "ca-file", value_name = "file")]
    ca: Option<String>,
    /// https://, http://, syslog+tls:// or syslog://. With -, stdin has the URL, and headers on
    /// further lines
    url: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_scope(args.all_apps)?;
    let app = app.as_deref();
    match args.action {
        None => {
            let drains = controller.drains(app).await?;
            if args.json { context.json(&drains) } else { list(&drains, context) }
        }
        Some(Action::Add(add)) => {
            let new = read(add, context)?;
            let drain = controller.create_drain(app, &new).await?;
            // Some services receive Logplex at such a path, so it does not select the format.
            if new.format.is_none() && new.url.ends_with("/v1/logs") {
                context.stderr("warning: if this is an OTLP receiver, remove the drain and add it with --format otlp")?;
            }
            if args.json {
                return context.json(&drain);
            }
            let Drain { id, url, format, .. } = &drain;
            context.stderr(format!("Added drain {id}, which sends {format} to {url}."))?;
            warn(std::slice::from_ref(&drain), context)
        }
        Some(Action::Remove { drain }) => {
            let drains = controller.drains(app).await?;
            let id = &select(&drains, &drain)?.id;
            let removed = controller.delete_drain(app, id).await?;
            context.report(args.json, &removed, &format!("Removed drain {id} to {}.", removed.url))
        }
    }
}

fn read(add: Add, context: &mut Context<'_>) -> Result<NewDrain> {
    let (url, headers) = read_url_and_headers(add.url, add.headers, context)?;
    let ca = add.ca.map(|file| context.read_text(&file)).transpose()?;
    Ok(NewDrain { url, format: add.format, headers, ca })
}

/// The errors do not repeat `name`, which may be a URL with credentials.
fn select<'a>(drains: &'a [Drain], name: &str) -> Result<&'a Drain> {
    let is_named = |drain: &&Drain| {
        let names = [drain.id.as_str(), drain.token.as_str(), drain.url.as_str()];
        !name.is_empty() && names.contains(&name.trim_end_matches('/'))
    };
    let hint = "use an ID that `flynn drain` lists";
    match drains.iter().filter(is_named).collect::<Vec<_>>()[..] {
        [drain] => Ok(drain),
        [] => Err(Error::msg("no drain has this ID, token or listed URL").hint(hint)),
        _ => Err(Error::msg("several drains are listed with this URL").hint(hint)),
    }
}

fn list(drains: &[Drain], context: &mut Context<'_>) -> Result<()> {
    let header = ["ID", "URL", "FORMAT", "STATE", "SENT", "LAG", "DROPPED", "LAST ERROR"];
    let mut table = Table::with_header(&header);
    for drain in drains {
        let status = &drain.status;
        let state = match (status.failing, drain.warnings.is_empty(), status.sent_lines) {
            (true, ..) => "failing",
            (false, false, _) => "incomplete",
            (false, true, 0) => "waiting",
            (false, true, _) => "ok",
        };
        let lag = match status.lag_lines {
            0 => "0".to_owned(),
            lines => format!("{lines} ({}s)", status.lag_seconds),
        };
        let error = status.last_error.as_ref().map(|error| {
            let at = age(status.last_error_at).to_lowercase();
            format!("{at}: {}", error.replace(char::is_control, " "))
        });
        table.row([
            drain.id.clone(),
            drain.url.clone(),
            drain.format.clone(),
            state.to_owned(),
            status.sent_lines.to_string(),
            lag,
            status.dropped_lines.to_string(),
            error.unwrap_or_else(|| "none".to_owned()),
        ]);
    }
    context.table(&table)?;
    warn(drains, context)
}

fn warn(drains: &[Drain], context: &mut Context<'_>) -> Result<()> {
    let warnings: BTreeSet<_> = drains.iter().flat_map(|drain| &drain.warnings).collect();
    context.warn(warnings)
}
