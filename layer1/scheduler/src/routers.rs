//! Follows which backends the routers still use, so that a job is stopped only after its last request. A
//! router that does not answer delays nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use host_job::Activity;
use kit_backoff::Backoff;
use kit_ids::JobId;
use kit_tasks::Tasks;
use router_api::{Backend, Event, JobLoad};
use tokio::sync::watch;

use crate::cluster::{DrainTimeouts, Traffic};

/// The service in which every router registers its API.
const SERVICE: &str = "router-api";
const EVENTS: &str = "/events?types=backend-up,backend-down,backend-drained";
/// A round waits this long for the load of jobs.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a drain reads its timeouts again.
const DRAIN_POLL: Duration = Duration::from_secs(1);
/// How often a long drain checks whether only event streams are left.
const LOAD_POLL: Duration = Duration::from_secs(5);

/// The backends that each router still uses, by the router's address.
type Busy = BTreeMap<String, BTreeSet<Backend>>;

/// All routers of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Routers {
    busy: Arc<watch::Sender<Busy>>,
}

impl Routers {
    /// Follows all routers until `tasks` are stopped.
    pub(crate) fn follow(discoverd: &discoverd_api::Client, tasks: &Tasks) -> Self {
        let routers = Self { busy: Arc::new(watch::Sender::new(Busy::new())) };
        let (discoverd, node) = (discoverd.clone(), tasks.child("routers"));
        let all = routers.clone();
        tasks.spawn_until_stop("routers", async move {
            all.follow_all(&discoverd, &node).await;
        });
        routers
    }

    /// Waits for a job's requests within its timeouts, which may change meanwhile. Returns whether it is drained.
    pub(crate) async fn drain(&self, job: &JobId, timeouts: impl Fn() -> DrainTimeouts) -> bool {
        let started = tokio::time::Instant::now();
        let mut next_check = Duration::ZERO;
        while !self.drained(job, DRAIN_POLL).await {
            let timeouts = timeouts();
            let elapsed = started.elapsed();
            if elapsed >= timeouts.requests {
                return false;
            }
            if elapsed >= timeouts.event_streams.max(next_check) {
                if !self.has_finite_requests(job).await {
                    return false;
                }
                next_check = elapsed + LOAD_POLL;
            }
        }
        true
    }

    /// Whether a job has requests other than event streams. A router that does not respond may have some.
    async fn has_finite_requests(&self, job: &JobId) -> bool {
        let id = job.to_string();
        let addrs: Vec<String> = {
            let busy = self.busy.borrow();
            let using = busy
                .iter()
                .filter(|(_, backends)| backends.iter().any(|backend| backend.job_id == id));
            using.map(|(addr, _)| addr.clone()).collect()
        };
        let loads = futures_util::future::join_all(addrs.into_iter().map(read_load)).await;
        loads.contains(&None)
            || loads.iter().flatten().flatten().any(|load| load.job_id == id && load.finite > 0)
    }

    /// Waits until no router has a request for the job, for `at_most` this long. Returns whether it is
    /// drained.
    async fn drained(&self, job: &JobId, at_most: Duration) -> bool {
        let mut busy = self.busy.subscribe();
        let id = job.to_string();
        let is_free = |busy: &Busy| !busy.values().flatten().any(|backend| backend.job_id == id);
        tokio::time::timeout(at_most, busy.wait_for(is_free)).await.is_ok()
    }

    /// The requests of jobs, without those of routers that do not respond.
    pub(crate) async fn traffic(&self) -> Traffic {
        let addrs: Vec<String> = self.busy.borrow().keys().cloned().collect();
        let loads = futures_util::future::join_all(addrs.into_iter().map(read_load)).await;
        let is_incomplete = loads.contains(&None);
        Traffic { jobs: add_up(loads.into_iter().flatten().flatten()), is_incomplete }
    }

    async fn follow_all(&self, discoverd: &discoverd_api::Client, node: &Tasks) {
        let mut watch = discoverd.watch(SERVICE);
        let mut followed = BTreeMap::<String, Tasks>::new();
        loop {
            watch.next().await;
            let there: BTreeSet<String> =
                watch.instances().values().map(|instance| instance.addr.clone()).collect();
            followed.retain(|addr, tasks| {
                let stays = there.contains(addr);
                if !stays {
                    tasks.stop();
                    self.forget(addr);
                }
                stays
            });
            for addr in there {
                followed.entry(addr.clone()).or_insert_with(|| {
                    self.busy.send_modify(|busy| drop(busy.insert(addr.clone(), BTreeSet::new())));
                    let (tasks, all) = (node.child("router"), self.clone());
                    tasks.spawn_until_stop("events", async move { all.follow_one(&addr).await });
                    tasks
                });
            }
        }
    }

    async fn follow_one(&self, addr: &str) {
        let mut pause =
            Backoff::new(Duration::from_millis(100), Duration::from_secs(5), rand::random());
        loop {
            if let Err(error) = self.follow_once(addr, &mut pause).await {
                tracing::debug!(router = addr, %error, "cannot watch the router, retrying");
            }
            // The router lists its backends again when it is back; until then it delays no stop.
            self.busy.send_modify(|busy| {
                if let Some(backends) = busy.get_mut(addr) {
                    backends.clear();
                }
            });
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn follow_once(
        &self,
        addr: &str,
        pause: &mut Backoff,
    ) -> Result<(), kit_http::ClientError> {
        let client = kit_http::Client::new(&format!("http://{addr}"))?;
        let mut events = client.events(EVENTS, None).await?;
        pause.reset();
        while let Some(Ok(event)) = events.next_json::<Event>().await {
            self.note(addr, event);
        }
        Ok(())
    }

    /// A backend is in use until it is drained, also after it went down.
    fn note(&self, addr: &str, event: Event) {
        self.busy.send_modify(|busy| {
            let backends = busy.entry(addr.to_owned()).or_default();
            match event {
                Event::BackendUp(backend) => drop(backends.insert(backend)),
                Event::BackendDrained(backend) => drop(backends.remove(&backend)),
                Event::BackendDown(_) | Event::Set(_) | Event::Remove(_) => {}
            }
        });
    }

    fn forget(&self, addr: &str) {
        self.busy.send_modify(|busy| drop(busy.remove(addr)));
    }
}

/// `None` if the router does not respond.
async fn read_load(addr: String) -> Option<Vec<JobLoad>> {
    let client = kit_http::Client::builder(&format!("http://{addr}"));
    let loads = match client.request_timeout(LOAD_TIMEOUT).build() {
        Ok(client) => client.get_json("/load").await,
        Err(error) => Err(error),
    };
    loads
        .inspect_err(
            |error| tracing::debug!(router = %addr, %error, "cannot read the load of jobs"),
        )
        .ok()
}

fn add_up(loads: impl IntoIterator<Item = JobLoad>) -> BTreeMap<JobId, Activity> {
    let mut jobs = BTreeMap::<JobId, Activity>::new();
    for load in loads {
        let Ok(id) = load.job_id.parse() else { continue };
        let (job, age) = (jobs.entry(id).or_default(), load.response_age_millis);
        job.open = job.open.saturating_add(load.open);
        job.response_age = job.response_age.into_iter().chain(age.map(Duration::from_millis)).min();
    }
    jobs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backend(job: &str) -> Backend {
        Backend {
            service: "demo-web".to_owned(),
            addr: "10.0.0.1:80".to_owned(),
            app: "demo".to_owned(),
            job_id: job.to_owned(),
        }
    }

    #[test]
    fn the_loads_of_all_routers_are_added_up() {
        let id = "host0-0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let load = |(open, age)| JobLoad {
            job_id: id.to_owned(),
            open,
            finite: 0,
            response_age_millis: age,
        };
        let jobs = add_up([(2, Some(9000)), (1, Some(40)), (4, None)].map(load));
        let want = Activity { open: 7, response_age: Some(Duration::from_millis(40)) };
        assert_eq!(Vec::from_iter(jobs.into_values()), [want]);
    }

    #[tokio::test]
    async fn only_requests_that_can_finish_get_the_long_timeout() {
        let id = "host0-0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let job: JobId = id.parse().unwrap();
        for finite in [0, 1] {
            let routers = Routers { busy: Arc::new(watch::Sender::new(Busy::new())) };
            let load =
                JobLoad { job_id: id.to_owned(), open: 2, finite, response_age_millis: None };
            let app = axum::Router::new().route("/load", axum::routing::get(axum::Json([load])));
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap().to_string();
            routers.note(&addr, Event::BackendUp(backend(id)));

            // The requests finish at the second poll, if the drain lasts that long.
            let polls = std::cell::Cell::new(0);
            let timeouts = || {
                if polls.replace(polls.get() + 1) == 1 {
                    routers.note(&addr, Event::BackendDrained(backend(id)));
                }
                DrainTimeouts { requests: Duration::from_secs(300), event_streams: Duration::ZERO }
            };
            tokio::select! {
                is_drained = routers.drain(&job, timeouts) => assert_eq!(is_drained, finite > 0),
                result = axum::serve(listener, app).into_future() => panic!("{result:?}"),
            }
        }
    }

    #[tokio::test]
    async fn a_job_has_drained_when_all_routers_report_it() {
        let routers = Routers { busy: Arc::new(watch::Sender::new(Busy::new())) };
        let id = "host0-0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let job: JobId = id.parse().unwrap();
        let at_once = Duration::ZERO;
        assert!(routers.drained(&job, at_once).await);
        routers.note("a", Event::BackendUp(backend(id)));
        routers.note("b", Event::BackendUp(backend(id)));
        routers.note("a", Event::BackendDown(backend(id)));
        routers.note("a", Event::BackendDrained(backend(id)));
        assert!(!routers.drained(&job, at_once).await);
        let waits = routers.drained(&job, Duration::from_secs(60));
        let drains = async { routers.note("b", Event::BackendDrained(backend(id))) };
        assert!(tokio::join!(waits, drains).0);
        routers.note("c", Event::BackendUp(backend(id)));
        routers.forget("c");
        assert!(routers.drained(&job, at_once).await);
    }
}
