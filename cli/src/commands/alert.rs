//! `flynn alert`: shows firing alerts, and manages the channels that they are sent to.

use controller_api::{
    Alert, AlertChannel, AlertChannelType, AlertChannelUpdate, ClientError, NewAlertChannel,
};
use kit_http::ErrorCode;
use kit_terminal::{Table, printable_line};

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::age;

/// Show firing alerts, and send alerts to a webhook, Slack, Discord or email
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Use the cluster's channels, which get the alerts of all apps, hosts, databases and backups. Requires the role
    /// cluster-admin
    #[arg(long, global = true)]
    all_apps: bool,
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List channels and firing alerts
    List,
    /// Add a channel. It gets all kinds of alerts
    Add(Add),
    /// Turn a channel's notices of successful deployments on or off
    Update {
        /// Also send successful deployments
        #[arg(long, required_unless_present = "no_deployments")]
        deployments: bool,
        /// Send only alerts
        #[arg(long, conflicts_with = "deployments")]
        no_deployments: bool,
        /// Its ID
        channel: String,
    },
    /// Send a test message
    Test {
        /// Its ID [default: all channels]
        channel: Option<String>,
    },
    /// Remove a channel
    Remove {
        /// Its ID
        channel: String,
    },
}

#[derive(Debug, clap::Args)]
struct Add {
    /// webhook, slack, discord or email [default: by the URL]
    #[arg(long = "type", value_name = "type")]
    kind: Option<AlertChannelType>,
    /// The sender of emails
    #[arg(long, value_name = "address")]
    from: Option<String>,
    /// A recipient of emails; can be repeated
    #[arg(long, value_name = "address")]
    to: Vec<String>,
    /// Trust the CA certificates in this PEM file instead of the system's
    #[arg(long = "ca-file", value_name = "file")]
    ca: Option<String>,
    /// Also send successful deployments
    #[arg(long)]
    deployments: bool,
    /// A webhook's URL, or smtp://USER:PASSWORD@HOST:PORT (STARTTLS), smtps://… or smtp+plain://…; - reads it from
    /// stdin
    url: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_scope(args.all_apps)?;
    let app = app.as_deref();
    let prefix =
        app.map_or("flynn alert --all-apps".to_owned(), |app| format!("flynn -a {app} alert"));
    let failed = |error: ClientError| explain(error, &prefix);
    match args.action.unwrap_or(Action::List) {
        Action::List => {
            let alerts = controller.alerts(app).await.map_err(failed)?;
            // Only admins see channels.
            let channels = match controller.alert_channels(app).await {
                Err(error) if error.api_code() == Some(ErrorCode::Forbidden) => None,
                listed => Some(listed.map_err(failed)?),
            };
            if args.json {
                return context.json(&serde_json::json!({"channels": channels, "alerts": alerts}));
            }
            print(channels.as_deref(), &alerts, &prefix, context)
        }
        Action::Add(add) => {
            let new = read_channel(add, context)?;
            let channel = controller.add_alert_channel(app, &new).await.map_err(failed)?;
            let AlertChannel { id, kind, .. } = &channel;
            let text = format!("Added {kind} channel {id}. Try it with `{prefix} test`.");
            context.report(args.json, &channel, &text)
        }
        Action::Update { deployments, no_deployments: _, channel } => {
            let update = AlertChannelUpdate { deployments };
            let channel =
                controller.update_alert_channel(app, &channel, update).await.map_err(failed)?;
            let messages =
                if deployments { "alerts and successful deployments" } else { "only alerts" };
            context.report(args.json, &channel, &format!("Channel {} gets {messages}.", channel.id))
        }
        Action::Test { channel } => send_tests(&controller, app, channel, &prefix, context).await,
        Action::Remove { channel } => {
            controller.remove_alert_channel(app, &channel).await.map_err(failed)?;
            context.stderr(format!("Removed channel {channel}."))
        }
    }
}

/// `prefix` is the command that lists the channels.
fn explain(error: ClientError, prefix: &str) -> Error {
    match error.api_code() {
        _ if error.missing_kind().is_some() => Error::from(error),
        Some(ErrorCode::ObjectNotFound) => {
            Error::msg("alert channel not found").hint(format!("`{prefix}` lists the channels"))
        }
        _ => error.into(),
    }
}

fn read_channel(add: Add, context: &mut Context<'_>) -> Result<NewAlertChannel> {
    let url = if add.url == "-" { context.read_line("URL")? } else { add.url };
    let ca = add.ca.map(|file| context.read_text(&file)).transpose()?;
    let (url, from) = (url.trim().to_owned(), add.from.unwrap_or_default());
    if url.to_ascii_lowercase().starts_with("smtp") && (from.is_empty() || add.to.is_empty()) {
        return Err(Error::msg("an email channel needs a sender and a recipient")
            .hint("add --from ADDRESS --to ADDRESS"));
    }
    Ok(NewAlertChannel { url, kind: add.kind, from, to: add.to, ca, deployments: add.deployments })
}

/// Sends a test message to one channel, or to all.
async fn send_tests(
    controller: &Controller,
    app: Option<&str>,
    channel: Option<String>,
    prefix: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let failed = |error: ClientError| explain(error, prefix);
    let ids = match channel {
        Some(id) => vec![id],
        None => {
            let channels = controller.alert_channels(app).await.map_err(failed)?;
            channels.into_iter().map(|channel| channel.id).collect()
        }
    };
    if ids.is_empty() {
        let hint = format!("add one with `{prefix} add URL`");
        return Err(Error::msg("there is no alert channel").hint(hint));
    }
    let mut failures = Vec::new();
    for id in ids {
        match controller.test_alert_channel(app, &id).await {
            Ok(()) => context.stderr(format!("Sent a test message to channel {id}."))?,
            Err(error) => match error.api() {
                Some(api) if api.code == ErrorCode::Conflict => {
                    failures.push(format!("channel {id}: {}", printable_line(&api.message)));
                }
                Some(_) | None => return Err(failed(error)),
            },
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(Error::msg(failures.join("\n"))) }
}

fn print(
    channels: Option<&[AlertChannel]>,
    alerts: &[Alert],
    prefix: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    if let Some(channels @ [_, ..]) = channels {
        let header = ["ID", "TYPE", "DESTINATION", "LAST SENT", "QUEUED", "DROPPED", "LAST ERROR"];
        let mut table = Table::with_header(&header);
        for channel in channels {
            let destination = match channel.to.as_slice() {
                [] => channel.url.clone(),
                to => format!("{} via {}", to.join(","), channel.url),
            };
            table.row([
                channel.id.clone(),
                channel.kind.to_string(),
                destination + if channel.deployments { " (with deployments)" } else { "" },
                channel.last_sent_at.map_or("never".to_owned(), age),
                channel.queued.to_string(),
                channel.dropped.to_string(),
                channel.last_error.clone().unwrap_or_default(),
            ]);
        }
        context.print(&format!("{}\n", table.render()))?;
    }
    for alert in alerts {
        let [summary, cause, command] =
            [&alert.summary, &alert.cause, &alert.command].map(|text| printable_line(text));
        let since = age(alert.started_at).to_lowercase();
        context.stdout(format!(
            "FIRING {summary} (started {since})\n  cause: {cause}\n  next:  {command}"
        ))?;
    }
    match (channels, alerts) {
        (Some([]), _) => context.stderr(format!(
            "There is no alert channel for this scope. Add one with `{prefix} add URL`."
        )),
        (_, []) => context.stdout("No alert is firing."),
        (_, _) => Ok(()),
    }
}
