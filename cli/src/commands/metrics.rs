//! `flynn metrics`: the history of an app's process types or of hosts.

mod push;

use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::{MAX_HISTORY_SECONDS, MetricsHistory, MetricsPoint};
use kit_terminal::{Table, printable_line};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::size;

/// Show the history of the app's CPU, memory and requests. 100% is one CPU
#[derive(Debug, clap::Parser)]
#[command(
    args_conflicts_with_subcommands = true,
    override_usage = "flynn metrics [--since <time>] [-t <type> | --hosts] [--json]\n\
        flynn metrics scrape\n\
        flynn metrics push [--json]\n\
        flynn metrics push set [--header <header>]... [--ca-file <file>] [--cumulative] [--interval <duration>] <url>\n\
        flynn metrics push remove"
)]
pub(crate) struct Args {
    /// An age such as 2h or 7d, or "2026-03-01 14:30" (UTC), within the last 30 days. A row is a minute up to 3h, ten
    /// minutes up to 2d, and otherwise an hour
    #[arg(long, value_name = "time", default_value = "1h", value_parser = parse_since, allow_hyphen_values = true)]
    since: Duration,
    /// Show only this process type; `run` selects one-off jobs
    #[arg(short = 't', long, value_name = "type")]
    process_type: Option<String>,
    /// Show the hosts instead. Requires the role cluster-admin
    #[arg(long, conflicts_with = "process_type")]
    hosts: bool,
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Print what Prometheus gets with your rights
    Scrape,
    /// Show or configure the push of all metrics to an OTLP receiver. Requires the role cluster-admin
    Push(push::Args),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if context.names_app && (args.hosts || args.action.is_some()) {
        return Err(Error::msg("--hosts, scrape and push cannot be used with -a"));
    }
    let mut history = match args.action {
        Some(Action::Push(args)) => return push::run(args, context).await,
        Some(Action::Scrape) => {
            let text = context.controller()?.scrape_metrics().await?;
            let text = String::from_utf8_lossy(&text);
            return text.lines().try_for_each(|line| context.stdout(line));
        }
        None if args.hosts => context.controller()?.host_metrics_history(args.since).await,
        None => {
            let (controller, app) = context.controller_and_app()?;
            controller.app_metrics_history(&app, args.since).await
        }
    }?;
    history.series.retain(|series| !series.points.is_empty());
    if let Some(wanted) = &args.process_type {
        let names: Vec<_> =
            history.series.iter().map(|series| printable_line(&series.name)).collect();
        history.series.retain(|series| series.name == *wanted);
        if history.series.is_empty() && !names.is_empty() {
            return Err(Error::msg(format!(
                "process type {wanted:?} has no metrics in this period"
            ))
            .hint(format!("these have metrics: {}", names.join(", "))));
        }
    }
    if args.json {
        return context.json(&history);
    }
    context.table(&table(&history, args.hosts))?;
    if history.series.is_empty() {
        context.stderr("No metrics were recorded in this period.")?;
    }
    Ok(())
}

fn parse_since(text: &str) -> Result<Duration, &'static str> {
    let now = Utc::now();
    let seconds = u64::try_from((now - crate::time::parse_at(text, now)?).num_seconds()).ok();
    let seconds = seconds.filter(|seconds| (1..=MAX_HISTORY_SECONDS).contains(seconds));
    seconds.map(Duration::from_secs).ok_or("expected a time in the past, up to 30 days ago")
}

/// One row per interval and series, oldest first.
fn table(history: &MetricsHistory, of_hosts: bool) -> Table {
    let mut header = vec!["TIME", if of_hosts { "HOST" } else { "TYPE" }];
    header.extend(["JOBS", "CPU", "MEMORY", "PEAK"]);
    if !of_hosts {
        header.extend(["RESTARTS", "OOM", "REQUESTS", "4XX", "5XX", "P50", "P95", "P99"]);
    }
    let mut points = Vec::new();
    for series in &history.series {
        points.extend(series.points.iter().map(|point| (&series.name, point)));
    }
    points.sort_by_key(|&(name, point)| (point.time, name));
    let mut table = Table::with_header(&header);
    for (name, point) in points {
        table.row(row(name, point).into_iter().take(header.len()));
    }
    table
}

fn row(name: &str, point: &MetricsPoint) -> [String; 14] {
    let time = i64::try_from(point.time).ok().and_then(|time| DateTime::from_timestamp(time, 0));
    let latency = |seconds: f32| match seconds {
        _ if point.requests == 0 => "-".to_owned(),
        ..0.01 => format!("{:.1}ms", seconds * 1000.0),
        ..1.0 => format!("{:.0}ms", seconds * 1000.0),
        _ => format!("{seconds:.1}s"),
    };
    [
        time.unwrap_or_default().format("%Y-%m-%dT%H:%MZ").to_string(),
        name.to_owned(),
        ((point.jobs * 10.0).round() / 10.0).to_string(),
        format!("{:.1}%", point.cpu_cores * 100.0),
        size(point.memory_bytes),
        size(point.memory_max_bytes),
        point.restarts.to_string(),
        point.oom_kills.to_string(),
        point.requests.to_string(),
        point.requests_4xx.to_string(),
        point.requests_5xx.to_string(),
        latency(point.latency_p50_seconds),
        latency(point.latency_p95_seconds),
        latency(point.latency_p99_seconds),
    ]
}
