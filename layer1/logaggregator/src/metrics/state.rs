//! Turns the responses of hosts and routers into current values and history. It does no I/O, and the time is an
//! argument: the duration since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::time::Duration;

use host_api::HostUsage;
use logaggregator_api::{
    Current, History, HostMetrics, JobMetrics, Point, ProcessMetrics, RouteMetrics, Series,
};
use router_api::{LATENCY_BOUNDS_MICROS, RequestCounts, RouterCounters};
use series::{Key, Sample, Store};

use super::ledger::{Counts, Ledger, Reading, counter, counters};

/// The owner of the hosts' series. All other owners are app IDs.
pub(super) const HOSTS: &str = "hosts";

/// After a longer pause between two samples, the increases belong to no particular point and are left out.
const MAX_SAMPLE_GAP: Duration = Duration::from_secs(120);

/// The responses to one poll.
#[derive(Debug, Default)]
pub(super) struct Responses {
    pub(super) hosts: BTreeMap<String, HostUsage>,
    pub(super) routers: Vec<RouterCounters>,
    pub(super) missing_hosts: Vec<String>,
    pub(super) missing_routers: Vec<String>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) ledger: Ledger,
    pub(super) history: Store,
    /// The IDs of all apps, when the controller last listed them.
    pub(super) apps: Option<BTreeSet<String>>,
    /// `None` if the unrecorded increases cover an unknown time.
    pub(super) last_sample: Option<Duration>,
    latest: Responses,
    /// The CPU counters of jobs and hosts by ID, at the last two samples.
    earlier_cpu: VecDeque<(Duration, BTreeMap<String, u64>)>,
    /// The process type that last served each route.
    route_types: BTreeMap<String, String>,
    series_dropped: u64,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            ledger: Ledger::default(),
            history: Store::new(LATENCY_BOUNDS_MICROS),
            apps: None,
            last_sample: None,
            latest: Responses::default(),
            earlier_cpu: VecDeque::new(),
            route_types: BTreeMap::new(),
            series_dropped: 0,
        }
    }

    pub(super) fn observe(&mut self, mut responses: Responses, now: Duration) {
        let seconds = now.as_secs();
        let mut service_types = BTreeMap::new();
        for job in responses.hosts.values().flat_map(|host| &host.jobs) {
            let counts = vec![job.cpu_micros, job.restarted.into(), job.oom_kills];
            let reading = Reading::new(seconds, job.age_seconds, counts);
            counter(&mut self.ledger.processes, job.app.as_str(), &job.process_type).observe(
                job.id.as_str(),
                &reading,
                seconds,
            );
            for service in &job.services {
                service_types.insert((job.app.as_str(), service.as_str()), &job.process_type);
            }
        }
        let mut known_types = take(&mut self.route_types);
        for router in &responses.routers {
            self.observe_router(router, now);
            for route in &router.routes {
                if let Some(name) = service_types.get(&(route.app.as_str(), route.service.as_str()))
                {
                    known_types.insert(route.route.clone(), (*name).clone());
                }
            }
        }
        self.ledger.expire(seconds);
        let routes = self.ledger.routes.values().flat_map(BTreeMap::keys);
        self.route_types = routes.filter_map(|route| known_types.remove_entry(route)).collect();
        responses.routers.clear();
        self.latest = responses;
    }

    pub(super) fn observe_router(&mut self, router: &RouterCounters, now: Duration) {
        let now = now.as_secs();
        for route in &router.routes {
            let reading = Reading::new(now, route.age_seconds, flatten(&route.requests));
            counter(&mut self.ledger.routes, &route.app, &route.route).observe(
                &router.instance,
                &reading,
                now,
            );
        }
    }

    /// Adds one sample to the history of each host and each active process type.
    pub(super) fn sample(&mut self, now: Duration) {
        let mut samples = self.take_increases();
        let mut cpu = BTreeMap::new();
        let gap = self.last_sample.replace(now).and_then(|last| now.checked_sub(last));
        let seconds = gap.filter(|gap| *gap <= MAX_SAMPLE_GAP).map(|gap| gap.as_secs_f64());
        for (id, host) in &self.latest.hosts {
            cpu.insert(id.clone(), host.cpu_micros);
            let cores = self.cores(id, host.cpu_micros, now).unwrap_or(0.0);
            let mut of_host = Sample {
                cpu_seconds: cores * seconds.unwrap_or(0.0),
                memory_bytes: host.memory.total.saturating_sub(host.memory.free),
                ..Sample::default()
            };
            for job in host.jobs.iter().filter(|job| job.running) {
                cpu.insert(job.id.to_string(), job.cpu_micros);
                let sample = samples.entry(key(job.app.as_str(), &job.process_type)).or_default();
                sample.memory_bytes += job.memory_bytes;
                sample.jobs += 1;
                of_host.jobs += 1;
            }
            samples.insert(key(HOSTS, id), of_host);
        }
        self.earlier_cpu.push_back((now, cpu));
        if self.earlier_cpu.len() > 2 {
            self.earlier_cpu.pop_front();
        }
        let Some(seconds) = seconds else { return };
        self.series_dropped = 0;
        for (key, sample) in samples {
            let is_kept = self.history.record(key, now.as_secs(), &Sample { seconds, ..sample });
            self.series_dropped += u64::from(!is_kept);
        }
    }

    /// The increases since the last sample, by process type. Requests of a route whose jobs were never seen count
    /// toward `web`.
    fn take_increases(&mut self) -> BTreeMap<Key, Sample> {
        let mut samples = BTreeMap::<Key, Sample>::new();
        for (app, name, counter) in counters(&mut self.ledger.processes) {
            let increase @ [cpu_micros, restarts, oom_kills] =
                padded(&take(&mut counter.unrecorded));
            if increase != [0; 3] {
                let cpu_seconds = cpu_micros as f64 / 1e6;
                let sample = Sample { cpu_seconds, restarts, oom_kills, ..Sample::default() };
                samples.insert(key(app, name), sample);
            }
        }
        for (app, route, counter) in counters(&mut self.ledger.routes) {
            let requests = unflatten(&take(&mut counter.unrecorded));
            if app.is_empty() || requests == RequestCounts::default() {
                continue;
            }
            let name = self.route_types.get(route).map_or("web", String::as_str);
            let sample = samples.entry(key(app, name)).or_default();
            sample.requests_4xx += requests.client_errors();
            sample.requests_5xx += requests.failed();
            for (sum, count) in sample.requests_by_latency.iter_mut().zip(requests.by_latency) {
                *sum += count;
            }
        }
        samples
    }

    /// The CPUs that a job or host has used since the older of the last two samples.
    fn cores(&self, id: &str, cpu_micros: u64, now: Duration) -> Option<f64> {
        self.earlier_cpu.iter().find_map(|(then, counters)| {
            let elapsed = now.checked_sub(*then).filter(|elapsed| elapsed.as_secs() > 0)?;
            Some(cpu_micros.checked_sub(*counters.get(id)?)? as f64 / elapsed.as_micros() as f64)
        })
    }

    pub(super) fn current(&mut self, now: Duration) -> Current {
        let (mut jobs, mut hosts) = (BTreeMap::<Key, Vec<JobMetrics>>::new(), Vec::new());
        for (id, host) in &self.latest.hosts {
            let running = host.jobs.iter().filter(|job| job.running);
            hosts.push(HostMetrics {
                id: id.clone(),
                cpus: host.cpus,
                cpu_seconds: host.cpu_micros as f64 / 1e6,
                cpu_cores: self.cores(id, host.cpu_micros, now).unwrap_or(0.0),
                memory: host.memory,
                disk: host.disk,
                jobs: running.clone().count() as u64,
            });
            for job in running {
                let since_start = job.cpu_micros as f64 / 1e6 / job.age_seconds.max(1) as f64;
                jobs.entry(key(job.app.as_str(), &job.process_type)).or_default().push(
                    JobMetrics {
                        id: job.id.clone(),
                        name: job.name.clone(),
                        host: id.clone(),
                        cpu_cores: self
                            .cores(job.id.as_str(), job.cpu_micros, now)
                            .unwrap_or(since_start),
                        memory_bytes: job.memory_bytes,
                        memory_limit_bytes: job.memory_limit_bytes,
                    },
                );
            }
        }
        let processes = counters(&mut self.ledger.processes).filter_map(|(app, name, counter)| {
            let [cpu_micros, restarts, oom_kills] = padded(&counter.total);
            Some(ProcessMetrics {
                app: app.parse().ok()?,
                process_type: name.to_owned(),
                cpu_seconds: cpu_micros as f64 / 1e6,
                restarts,
                oom_kills,
                jobs: jobs.remove(&key(app, name)).unwrap_or_default(),
            })
        });
        Current {
            processes: processes.collect(),
            routes: self.routes().collect(),
            hosts,
            missing_hosts: self.latest.missing_hosts.clone(),
            missing_routers: self.latest.missing_routers.clone(),
            series_dropped: self.series_dropped,
        }
    }

    pub(super) fn failing_routes(&mut self) -> Current {
        Current {
            routes: self.routes().filter(|route| route.requests.failed() > 0).collect(),
            missing_routers: self.latest.missing_routers.clone(),
            ..Current::default()
        }
    }

    fn routes(&mut self) -> impl Iterator<Item = RouteMetrics> {
        counters(&mut self.ledger.routes).map(|(app, route, counter)| RouteMetrics {
            route: route.to_owned(),
            app: app.parse().ok(),
            requests: unflatten(&counter.total),
        })
    }

    pub(super) fn history(&self, owner: &str, span: u64, now: Duration) -> History {
        let series =
            self.history.read(owner, now.as_secs(), span).into_iter().map(|(name, points)| {
                Series { name, points: points.into_iter().map(wire_point).collect() }
            });
        History { step_seconds: series::step_for(span), series: series.collect() }
    }
}

fn key(owner: &str, name: &str) -> Key {
    Key { owner: owner.to_owned(), name: name.to_owned() }
}

fn padded<const N: usize>(counts: &[u64]) -> [u64; N] {
    std::array::from_fn(|index| counts.get(index).copied().unwrap_or(0))
}

/// The order is stored in the ledger. The slowest buckets come last, because trailing zeros take no space.
fn flatten(requests: &RequestCounts) -> Counts {
    [&requests.by_class[..], &[requests.latency_sum_micros], &requests.by_latency].concat()
}

fn unflatten(counts: &[u64]) -> RequestCounts {
    let [a, b, c, d, e, latency_sum_micros, by_latency @ ..] =
        padded::<{ 6 + series::LATENCY_BUCKETS }>(counts);
    RequestCounts { by_class: [a, b, c, d, e], by_latency, latency_sum_micros }
}

fn wire_point((time, point): (u64, series::Point)) -> Point {
    let [latency_p50_seconds, latency_p95_seconds, latency_p99_seconds] = point.latency_seconds;
    Point {
        time,
        cpu_cores: point.cpu_cores,
        memory_bytes: point.memory_bytes as u64,
        memory_max_bytes: point.memory_max_bytes as u64,
        jobs: point.jobs,
        restarts: point.restarts as u64,
        oom_kills: point.oom_kills as u64,
        requests: point.requests as u64,
        requests_4xx: point.requests_4xx as u64,
        requests_5xx: point.requests_5xx as u64,
        latency_p50_seconds,
        latency_p95_seconds,
        latency_p99_seconds,
    }
}
