//! Turns the sources' values into samples.

use chrono::{DateTime, Utc};
use logaggregator_api::{Current, STATUS_CLASSES};

use super::databases::Database;
use super::definitions::{self as metric, Metric};
use super::samples::{Sample, Samples};
use super::source::Reading;
use super::sources::{Drains, Readings, Records};
use crate::identity::auth::Visible;

/// A source that is down has no samples but its `flynn_source_up`. Apps have none without the controller's records.
pub(super) fn gather(readings: &Readings, visible: &Visible, now: DateTime<Utc>) -> Samples {
    let Readings { records, usage, databases, drains } = readings;
    let no_records = Records::default();
    let names = records.values.as_deref().unwrap_or(&no_records);
    let mut samples = Samples::new(visible, &names.apps);
    add_records(&mut samples, names);
    if let Some(usage) = &usage.values {
        add_processes(&mut samples, usage);
        add_routes(&mut samples, usage, names);
        add_hosts(&mut samples, usage);
    }
    for database in databases.values.iter().flat_map(|databases| databases.iter()) {
        add_database(&mut samples, database, now);
    }
    if let Some(drains) = &drains.values {
        add_drains(&mut samples, drains);
    }
    add_source(&mut samples, records.source, records, |_| true);
    add_source(&mut samples, usage.source, usage, |_| true);
    add_source(&mut samples, "hosts", usage, |usage| usage.missing_hosts.is_empty());
    add_source(&mut samples, "routers", usage, |usage| usage.missing_routers.is_empty());
    add_source(&mut samples, databases.source, databases, |_| true);
    if visible.is_all() {
        let is_complete = |drains: &Drains| drains.hosts.iter().all(|(_, it)| it.is_some());
        add_source(&mut samples, drains.source, drains, is_complete);
    }
    samples
}

fn add_source<T>(
    samples: &mut Samples,
    name: &str,
    reading: &Reading<T>,
    is_complete: impl FnOnce(&T) -> bool,
) {
    samples.add(metric::SOURCE_UP, &[name], reading.values.as_deref().is_some_and(is_complete));
    if reading.values.is_some() {
        samples.add(metric::SOURCE_AGE, &[name], reading.age.as_secs());
    }
}

fn add_records(samples: &mut Samples, records: &Records) {
    for (id, app) in &records.apps {
        samples.add_for(id, metric::APP_INFO, &[id.as_str(), &app.team], true);
    }
    for certificate in &records.certificates {
        let (app, expiry) = (&certificate.app, certificate.expires_at.0.timestamp());
        samples.add_for(app, metric::CERTIFICATE_EXPIRY, &[&certificate.domain], expiry);
    }
    for queue in &records.queues {
        let labels = [queue.component.as_str(), &queue.name];
        samples.add(metric::QUEUE_LENGTH, &labels, queue.length);
        samples.add(metric::QUEUE_FAILING, &labels, queue.failing);
        samples.add(metric::QUEUE_AGE, &labels, queue.oldest_seconds);
    }
}

fn add_processes(samples: &mut Samples, usage: &Current) {
    for process in &usage.processes {
        let (app, labels) = (&process.app, [process.process_type.as_str()]);
        samples.add_for(app, metric::PROCESS_JOBS, &labels, process.jobs.len() as u64);
        samples.add_for(app, metric::PROCESS_CPU, &labels, process.cpu_seconds);
        samples.add_for(app, metric::PROCESS_MEMORY, &labels, process.memory_bytes());
        samples.add_for(app, metric::PROCESS_MEMORY_LIMIT, &labels, process.memory_limit_bytes());
        samples.add_for(app, metric::PROCESS_RESTARTS, &labels, process.restarts);
        samples.add_for(app, metric::PROCESS_OOM_KILLS, &labels, process.oom_kills);
    }
}

fn add_routes(samples: &mut Samples, usage: &Current, records: &Records) {
    for counted in &usage.routes {
        let Some(route) = records.routes.get(&counted.route) else { continue };
        let requests = &counted.requests;
        for (class, count) in STATUS_CLASSES.into_iter().zip(requests.by_class) {
            samples.add_for(&route.app, metric::REQUESTS, &[&route.name, class], count);
        }
        let histogram = Sample {
            value: requests.latency_sum_micros as f64 / 1e6,
            buckets: requests.by_latency.to_vec(),
        };
        samples.add_for(&route.app, metric::REQUEST_DURATION, &[&route.name], histogram);
    }
}

fn add_hosts(samples: &mut Samples, usage: &Current) {
    for host in &usage.missing_hosts {
        samples.add(metric::HOST_UP, &[host], false);
    }
    for host in &usage.hosts {
        let labels = [host.id.as_str()];
        samples.add(metric::HOST_UP, &labels, true);
        samples.add(metric::HOST_CPUS, &labels, u64::from(host.cpus));
        samples.add(metric::HOST_CPU, &labels, host.cpu_seconds);
        samples.add(metric::HOST_JOBS, &labels, host.jobs);
        for (space, size, free) in [
            (host.memory, metric::HOST_MEMORY, metric::HOST_MEMORY_FREE),
            (host.disk, metric::HOST_DISK, metric::HOST_DISK_FREE),
        ] {
            // A total of zero means unknown.
            if space.total > 0 {
                samples.add(size, &labels, space.total);
                samples.add(free, &labels, space.free);
            }
        }
    }
    samples.add(metric::HISTORY_DROPPED, &[], usage.series_dropped);
}

/// A shared database has samples for each of its apps. One without apps has an empty label, for cluster admins.
fn add_database(samples: &mut Samples, database: &Database, now: DateTime<Utc>) {
    let (provider, id) = (database.provider.as_str(), database.id.as_str());
    for (metric, sample) in database_values(database, now) {
        for app in &database.apps {
            samples.add_for(app, metric, &[provider, id], sample.clone());
        }
        if database.apps.is_empty() {
            samples.add(metric, &["", provider, id], sample);
        }
    }
}

fn database_values(database: &Database, now: DateTime<Utc>) -> Vec<(&'static Metric, Sample)> {
    let usage = database.usage.as_ref();
    let mut values: Vec<(_, Sample)> = vec![(metric::DATABASE_UP, usage.is_some().into())];
    values.extend(usage.map(|usage| (metric::DATABASE_SIZE, usage.bytes.into())));
    if let Some(connections) = usage.and_then(|usage| usage.connections) {
        values.push((metric::DATABASE_CONNECTIONS, connections.open.into()));
        values.extend(connections.limit.map(|it| (metric::DATABASE_CONNECTION_LIMIT, it.into())));
    }
    if let Some(since) = database.last_backup().or(database.created_at) {
        values.push((metric::DATABASE_BACKUP_AGE, (now - since.0).num_seconds().max(0).into()));
    }
    let Some(cluster) = &database.cluster else { return values };
    let is_writable = database.primary().is_some_and(|primary| primary.read_write);
    values.push((metric::DATABASE_WRITABLE, is_writable.into()));
    let mut replicas: Vec<_> = cluster.servers.iter().collect();
    replicas.retain(|it| it.is_reachable && matches!(it.role.as_str(), "sync" | "async"));
    values.push((metric::DATABASE_REPLICAS, (replicas.len() as u64).into()));
    let lag_metric = match cluster.lag_unit.as_str() {
        "" => metric::DATABASE_LAG_BYTES,
        "transactions" => metric::DATABASE_LAG_TRANSACTIONS,
        "seconds" => metric::DATABASE_LAG_SECONDS,
        _ => return values,
    };
    let lag = replicas.iter().filter_map(|replica| replica.behind).max();
    values.extend(lag.map(|lag| (lag_metric, lag.into())));
    values
}

fn add_drains(samples: &mut Samples, drains: &Drains) {
    for (host, statuses) in &drains.hosts {
        for status in statuses.iter().flatten() {
            let Some(app) = drains.apps.get(&status.id) else { continue };
            let app = app.as_ref().and_then(|app| samples.app_name(app)).unwrap_or_default();
            let labels = [app.as_str(), &status.id, host.as_str()];
            samples.add(metric::DRAIN_LAG, &labels, status.lag_lines);
            samples.add(metric::DRAIN_DROPPED, &labels, status.dropped_lines);
            samples.add(metric::DRAIN_FAILING, &labels, status.failing);
        }
    }
}
