//! `flynn metrics push`: shows and configures the push of all metrics to an OTLP receiver.

use std::time::Duration;

use controller_api::{MetricsPush, MetricsPushSettings, Temporality, Timestamp, duration};
use kit_terminal::Table;

use crate::context::Context;
use crate::error::Result;
use crate::receiver::read_url_and_headers;
use crate::render::age;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Push to this receiver, replacing all earlier settings
    Set(Set),
    /// Stop pushing
    Remove,
}

#[derive(Debug, clap::Args)]
struct Set {
    /// An HTTP header as 'NAME: VALUE', or @FILE with one per line; @- reads stdin
    #[arg(long = "header", short = 'H', value_name = "header")]
    headers: Vec<String>,
    /// Verify the receiver with the CA certificate in this PEM file
    #[arg(long = "ca-file", value_name = "file")]
    ca: Option<String>,
    /// Send counters as totals instead of deltas
    #[arg(long)]
    cumulative: bool,
    /// The time between two pushes, from 10s to 10m
    #[arg(long, value_name = "duration", default_value = "1m", value_parser = duration::positive)]
    interval: Duration,
    /// The OTLP/HTTP URL with its path, usually /v1/metrics. With -, stdin has the URL, and headers
    /// on further lines
    url: String,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let push = match args.action {
        None => controller.metrics_push().await?,
        Some(Action::Set(set)) => {
            let push = controller.set_metrics_push(&read(set, context)?).await?;
            if args.json {
                return context.json(&push);
            }
            return context.stderr(format!(
                "Pushing metrics to {} every {} seconds. `flynn metrics push` shows whether they arrive.",
                push.url, push.interval_seconds
            ));
        }
        Some(Action::Remove) => {
            controller.remove_metrics_push().await?;
            return context.stderr("Stopped pushing metrics.");
        }
    };
    match push {
        _ if args.json => context.json(&push),
        Some(push) => context.table(&describe(&push)),
        None => {
            context.stderr("Metrics are not pushed. Use `flynn metrics push set URL` to start.")
        }
    }
}

fn read(set: Set, context: &mut Context<'_>) -> Result<MetricsPushSettings> {
    let (url, headers) = read_url_and_headers(set.url, set.headers, context)?;
    Ok(MetricsPushSettings {
        url,
        headers,
        ca: set.ca.map(|file| context.read_text(&file)).transpose()?,
        temporality: if set.cumulative { Temporality::Cumulative } else { Temporality::Delta },
        interval_seconds: u32::try_from(set.interval.as_secs()).unwrap_or(u32::MAX),
    })
}

fn describe(push: &MetricsPush) -> Table {
    let when = |at: Timestamp| age(at).to_lowercase();
    let state = match (push.failures, push.pushed_at) {
        (0, None) => "waiting".to_owned(),
        (0, Some(_)) => "ok".to_owned(),
        (1, _) => "failing".to_owned(),
        (failures, _) => format!("failing, {failures} times in a row"),
    };
    let temporality = match push.temporality {
        Temporality::Delta => "delta",
        Temporality::Cumulative => "cumulative",
    };
    let last_push = push.pushed_at.map(|at| format!("{}, {} data points", when(at), push.points));
    let last_error = push.last_error_at.zip(push.last_error.as_ref());
    let mut table = Table::new();
    for (name, value) in [
        ("URL:", Some(push.url.clone())),
        ("Headers:", Some(push.header_names.join(", ")).filter(|names| !names.is_empty())),
        ("Temporality:", Some(temporality.to_owned())),
        ("Interval:", Some(format!("{}s", push.interval_seconds))),
        ("State:", Some(state)),
        ("Last push:", last_push),
        ("Last error:", last_error.map(|(at, error)| format!("{}: {error}", when(at)))),
    ] {
        table.row([name, value.as_deref().unwrap_or("none")]);
    }
    table
}
