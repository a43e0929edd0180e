//! `flynn cluster log-sink`: the original's command for syslog drains of all apps.

use controller_api::Sink;
use serde_json::{Value, json};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::{Error, Result};

const FORMATS: [&str; 3] = ["rfc6587", "newline", "prefixed_newline"];

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Add a sink
    Add(Add),
    /// Remove a sink
    Remove {
        /// Its ID
        id: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Add {
    /// Send the IDs of apps instead of their names
    #[arg(long)]
    use_ids: bool,
    /// Accept any TLS certificate
    #[arg(long)]
    insecure: bool,
    /// rfc6587, newline or prefixed_newline
    #[arg(long, value_name = "format", default_value = FORMATS[0])]
    format: String,
    /// The kind of sink
    #[arg(value_parser = ["syslog"])]
    kind: String,
    /// syslog://HOST:PORT or syslog+tls://HOST:PORT
    url: String,
    /// A text before each line
    prefix: Option<String>,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    match args.action {
        None => {
            let sinks = controller.sinks().await?;
            context.list(args.json, sinks, ["ID", "KIND", "CONFIG"], |sink| {
                [sink.id, sink.kind, sink.config.unwrap_or_default().to_string()]
            })
        }
        Some(Action::Add(add)) => {
            let sink = Sink { config: Some(config(&add)?), kind: add.kind, ..Sink::default() };
            let sink = controller.create_sink(&sink).await?;
            context.stderr(format!("Created sink {}.", sink.id))
        }
        Some(Action::Remove { id }) => {
            let sink = controller.delete_sink(&id).await?;
            context.stderr(format!("Deleted sink {}.", sink.id))
        }
    }
}

fn config(add: &Add) -> Result<Value> {
    let scheme = add.url.split_once("://").map_or("", |(scheme, _)| scheme);
    if !matches!(scheme, "syslog" | "syslog+tls") {
        return Err(Error::msg(format!("invalid syslog protocol: {scheme}")));
    }
    if !FORMATS.contains(&add.format.as_str()) {
        return Err(Error::msg(format!("invalid syslog format: {}", add.format)));
    }
    let mut config = json!({"url": add.url, "format": add.format});
    if let Some(prefix) = &add.prefix {
        config["template"] = prefix.as_str().into();
    }
    for (field, is_set) in [("use_ids", add.use_ids), ("insecure", add.insecure)] {
        if is_set {
            config[field] = true.into();
        }
    }
    Ok(config)
}
