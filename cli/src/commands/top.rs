//! `flynn top`: the current CPU and memory usage of jobs, process types, apps or hosts.

use std::time::Duration;

use controller_api::{AppMetrics, HostMetrics, ProcessMetrics};
use kit_terminal::Table;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::size;

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Moves the cursor to the top left corner and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
const USAGE_COLUMNS: [&str; 6] = ["JOBS", "CPU", "MEMORY", "LIMIT", "RESTARTS", "OOM KILLS"];

/// Show the CPU and memory usage of the app's jobs. 100% is one CPU
///
/// In a terminal, the table is refreshed every 5 seconds until you press Ctrl-C.
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn top [--types | --all-apps | --hosts] [--once] [--json]")]
pub(crate) struct Args {
    /// Show one row per process type, with its restarts and out-of-memory kills
    #[arg(long, group = "rows")]
    types: bool,
    /// Show one row per app, busiest first
    #[arg(long, group = "rows")]
    all_apps: bool,
    /// Show one row per host. Requires the role cluster-admin
    #[arg(long, group = "rows")]
    hosts: bool,
    /// Print the table once, as without a terminal
    #[arg(long)]
    once: bool,
    /// Print JSON, once
    #[arg(long)]
    json: bool,
}

#[derive(serde::Serialize)]
#[serde(untagged)]
enum Usage {
    App(AppMetrics),
    Apps(Vec<AppMetrics>),
    Hosts(Vec<HostMetrics>),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = match (args.all_apps || args.hosts, context.names_app) {
        (true, true) => return Err(Error::msg("--all-apps and --hosts cannot be used with -a")),
        (true, false) => (context.controller()?, String::new()),
        (false, _) => context.controller_and_app()?,
    };
    let usage = fetch(&args, &controller, &app).await?;
    if args.json {
        return context.json(&usage);
    }
    if args.once || !context.is_terminal() {
        context.print(&usage.table(args.types))?;
        return usage.warning().map_or(Ok(()), |warning| context.stderr(warning));
    }
    crate::attached::run_until_interrupted();
    let mut shown = (usage.table(args.types), usage.warning());
    loop {
        context.print_raw(&screen(&shown.0, shown.1.as_deref()))?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
        match fetch(&args, &controller, &app).await {
            Ok(usage) => shown = (usage.table(args.types), usage.warning()),
            Err(error) if error.is_missing() || error.is_unauthorized() => return Err(error),
            Err(error) => shown.1 = Some(format!("warning: not current: {}", error.description())),
        }
    }
}

async fn fetch(args: &Args, controller: &Controller, app: &str) -> Result<Usage> {
    let usage = match (args.hosts, args.all_apps) {
        (true, _) => controller.host_metrics().await.map(Usage::Hosts),
        (false, true) => controller.all_app_metrics().await.map(Usage::Apps),
        (false, false) => controller.app_metrics(app).await.map(Usage::App),
    };
    Ok(usage?)
}

/// As many lines as fit into the terminal.
fn screen(table: &str, warning: Option<&str>) -> String {
    let height = kit_terminal::size().map(|(rows, _)| usize::from(rows)).filter(|rows| *rows > 2);
    let mut lines: Vec<_> = warning.into_iter().chain(table.lines()).map(str::to_owned).collect();
    if let Some(height) = height.filter(|height| lines.len() >= *height) {
        let hidden = lines.split_off(height - 2).len();
        lines.push(format!("{hidden} more rows: --once prints all"));
    }
    format!("{CLEAR}{}\n", kit_terminal::printable(&lines.join("\n")))
}

impl Usage {
    fn table(&self, by_type: bool) -> String {
        match self {
            Self::App(app) if by_type => type_table(app),
            Self::App(app) => job_table(app),
            Self::Apps(apps) => app_table(apps),
            Self::Hosts(hosts) => host_table(hosts),
        }
        .render()
    }

    fn warning(&self) -> Option<String> {
        let missing = match self {
            Self::App(app) => app.missing_hosts,
            Self::Apps(apps) => apps.first()?.missing_hosts,
            Self::Hosts(_) => 0,
        };
        match missing {
            0 => None,
            1 => Some("warning: one host did not report: its jobs are missing".to_owned()),
            _ => Some(format!("warning: {missing} hosts did not report: their jobs are missing")),
        }
    }
}

fn percent(cores: f64) -> String {
    format!("{:.1}%", cores * 100.0)
}

fn job_table(app: &AppMetrics) -> Table {
    let mut jobs = Vec::new();
    for process in &app.processes {
        jobs.extend(process.jobs.iter().map(|job| (&process.process_type, job)));
    }
    // web.2 comes before web.10.
    jobs.sort_by_key(|&(process_type, job)| (process_type, job.name.len(), &job.name));
    let mut table = Table::with_header(&["JOB", "CPU", "MEMORY", "LIMIT", "HOST", "ID"]);
    for (process_type, job) in jobs {
        table.row([
            if job.name.is_empty() { process_type } else { &job.name }.to_owned(),
            percent(job.cpu_cores),
            size(job.memory_bytes),
            size(job.memory_limit_bytes),
            job.host.clone(),
            job.id.to_string(),
        ]);
    }
    table
}

fn type_table(app: &AppMetrics) -> Table {
    let mut table = Table::with_header(&[&["TYPE"][..], &USAGE_COLUMNS].concat());
    for process in &app.processes {
        table.row(usage_row(&process.process_type, std::slice::from_ref(process)));
    }
    table
}

fn app_table(apps: &[AppMetrics]) -> Table {
    let mut apps: Vec<_> = apps.iter().collect();
    apps.sort_by(|one, other| cpu_cores(&other.processes).total_cmp(&cpu_cores(&one.processes)));
    let mut table = Table::with_header(&[&["APP"][..], &USAGE_COLUMNS].concat());
    for app in apps {
        table.row(usage_row(&app.name, &app.processes));
    }
    table
}

fn cpu_cores(processes: &[ProcessMetrics]) -> f64 {
    // An empty sum of floats is negative zero.
    processes.iter().fold(0.0, |sum, process| sum + process.cpu_cores())
}

fn usage_row(name: &str, processes: &[ProcessMetrics]) -> [String; 7] {
    let sum = |value: fn(&ProcessMetrics) -> u64| processes.iter().map(value).sum::<u64>();
    [
        name.to_owned(),
        sum(|process| process.jobs.len() as u64).to_string(),
        percent(cpu_cores(processes)),
        size(sum(ProcessMetrics::memory_bytes)),
        size(sum(ProcessMetrics::memory_limit_bytes)),
        sum(|process| process.restarts).to_string(),
        sum(|process| process.oom_kills).to_string(),
    ]
}

fn host_table(hosts: &[HostMetrics]) -> Table {
    let header = ["HOST", "JOBS", "CPU", "CPUS", "MEMORY", "FREE MEMORY", "DISK", "FREE DISK"];
    let mut table = Table::with_header(&header);
    for host in hosts {
        let mut values = [
            host.jobs.to_string(),
            percent(host.cpu_cores),
            host.cpus.to_string(),
            size(host.memory.total),
            size(host.memory.free),
            size(host.disk.total),
            size(host.disk.free),
        ];
        if host.cpus == 0 {
            values.fill("unknown".to_owned());
        }
        table.row(std::iter::once(host.id.clone()).chain(values));
    }
    table
}
