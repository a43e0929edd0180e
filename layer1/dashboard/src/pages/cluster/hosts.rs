//! The hosts with their usage, and the platform's version.

use askama::Template;
use axum::Router;
use axum::extract::Query;
use controller_api::{ClusterHost, HostMetrics, HostState, MetricsHistory};
use kit_http::routing::get;

use crate::error::Error;
use crate::page::{Page, View, render};
use crate::ui::{Badge, Chart, Range, Tone, Unit, Usage};
use crate::{Routes, ui};

/// The dashboard is part of the same executable as the controller.
const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) fn routes() -> Routes {
    Router::new().route("/cluster/hosts", get(show))
}

#[derive(Template)]
#[template(path = "cluster/hosts.html")]
struct HostsPage {
    page: Page,
    rows: Result<Vec<Row>, String>,
    range: Range,
    /// Empty if the history is unavailable.
    charts: Vec<Chart>,
}

impl HostsPage {
    /// Whether any host reports this WireGuard mode, and none another.
    fn is_everywhere(&self, mode: &str) -> bool {
        let modes = || self.rows.iter().flatten().filter_map(|row| row.host.encryption.as_deref());
        modes().next().is_some() && modes().all(|it| it == mode)
    }
}

struct Row {
    host: ClusterHost,
    cpu: Option<Usage>,
    memory: Option<Usage>,
    disk: Option<Usage>,
}

impl Row {
    fn new(host: ClusterHost, metrics: &[HostMetrics]) -> Self {
        let own = metrics.iter().find(|it| host.id.as_ref() == Some(&it.id));
        // The last sample of a host that does not respond is out of date.
        let own = own.filter(|_| host.version.is_some());
        let bytes = |label, free: u64, total: u64| {
            Usage::new(label, Unit::Bytes, total.saturating_sub(free) as f64, total as f64)
        };
        Self {
            cpu: own.and_then(|it| Usage::new("CPU", Unit::Cores, it.cpu_cores, it.cpus.into())),
            memory: own.and_then(|it| bytes("Memory", it.memory.free, it.memory.total)),
            disk: own.and_then(|it| bytes("Disk", it.disk.free, it.disk.total)),
            host,
        }
    }

    fn state(&self) -> Badge {
        match self.host.state {
            HostState::Ready => Tone::Success.badge("Ready"),
            HostState::Draining => Tone::Neutral.badge("Draining"),
            HostState::Unregistered => Tone::Warning.badge("Unregistered"),
            HostState::Stopped => Tone::Danger.badge("Daemon stopped"),
            HostState::Unreachable => Tone::Danger.badge("Unreachable"),
        }
    }

    fn encryption(&self) -> Option<Badge> {
        Some(match self.host.encryption.as_deref()? {
            "required" => Tone::Success.badge("On"),
            "off" => Tone::Neutral.badge("Off"),
            _ => Tone::Warning.badge("Switching"),
        })
    }

    fn reservations(&self) -> Option<String> {
        let (memory, cpu) = self.host.memory.zip(self.host.cpu)?;
        let bytes = |amount: u64| Unit::Bytes.format(amount as f64);
        let cpus = |amount: u64| Unit::Cores.format(amount as f64 / 1000.0);
        let memory = format!("{} of {} memory", bytes(memory.reserved), bytes(memory.total));
        Some(format!("{memory}, {} of {} CPUs", cpus(cpu.reserved), cpus(cpu.total)))
    }
}

fn charts(range: &Range, history: &MetricsHistory) -> Vec<Chart> {
    vec![
        Chart::new("CPU", Unit::Cores, range, history, |it| Some(it.cpu_cores.into()))
            .note("cores in use"),
        Chart::new("Memory", Unit::Bytes, range, history, |it| Some(it.memory_bytes as f64))
            .note("in use"),
    ]
}

async fn show(page: Page, Query(range): Query<Range>) -> View {
    page.require_cluster_admin()?;
    let api = &page.api;
    let (hosts, metrics, history) =
        tokio::join!(api.hosts(), api.host_metrics(), api.host_metrics_history(range.span()),);
    let message = |error| Error::from(error).message();
    let metrics = metrics.unwrap_or_default();
    let rows = hosts.map(|hosts| hosts.into_iter().map(|host| Row::new(host, &metrics)).collect());
    render(&HostsPage {
        rows: rows.map_err(message),
        charts: history.map(|history| charts(&range, &history)).unwrap_or_default(),
        range,
        page,
    })
}
