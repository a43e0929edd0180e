//! Backends from discoverd, one watch per service, and the router's own registration there.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use discoverd_api::{Client, EventKind, Instance as Registered, InstanceId, ServiceConfig};
use kit_tasks::Tasks;
use tokio::sync::mpsc;

use super::{BackendSource, Following, Instance, Instances};

/// Discoverd as a source of backends.
#[derive(Clone, Debug)]
pub struct Discovery {
    client: Client,
}

impl Discovery {
    /// Watches through this client.
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    /// The watch reconnects by itself; it ends with its receiver only.
    async fn watch(&self, service: &str, updates: &mpsc::Sender<Instances>) {
        let mut watch = self.client.watch(service);
        let (mut known, mut leader, mut complete) = (false, None, false);
        loop {
            let event = watch.next().await;
            match event.kind {
                EventKind::Up | EventKind::Update | EventKind::Down => {}
                EventKind::Leader => leader = event.instance.map(|instance| instance.addr),
                EventKind::Current => known = true,
                EventKind::ServiceMeta | EventKind::Unknown => continue,
            }
            // The first state arrives whole. After a reconnection the differences arrive one by one, and the
            // state is valid after each.
            complete |= known;
            if complete {
                let state =
                    Instances { backends: backends(watch.instances()), leader: leader.clone() };
                if updates.send(state).await.is_err() {
                    return;
                }
            }
        }
    }
}

impl BackendSource for Discovery {
    fn follow(&self, service: String, updates: mpsc::Sender<Instances>) -> Following<'_> {
        Box::pin(async move {
            self.watch(&service, &updates).await;
            Ok(())
        })
    }
}

/// Instances in the order of their registration.
fn backends(instances: &BTreeMap<InstanceId, Registered>) -> Vec<Instance> {
    let mut sorted: Vec<&Registered> = instances.values().collect();
    sorted.sort_by_key(|instance| instance.index);
    let meta = |one: &Registered, key: &str| one.meta.get(key).cloned().unwrap_or_default();
    let instance = |one: &Registered| Instance {
        addr: one.addr.clone(),
        app: meta(one, "FLYNN_APP_NAME"),
        job: meta(one, "FLYNN_JOB_ID"),
        times_out: one.meta.contains_key(host_api::INSTANCE_CHECK_TIMES_OUT),
    };
    sorted.into_iter().map(instance).collect()
}

/// How a router registers itself in discoverd.
#[derive(Clone, Debug)]
pub struct Registration {
    pub client: Client,
    /// The address at which other hosts reach this router.
    pub external_ip: std::net::IpAddr,
    /// Metadata of the instances: app, release and job.
    pub meta: BTreeMap<String, String>,
}

impl Registration {
    /// Keeps `router-api` and, if plain HTTP is served, `router-http` registered until the tasks are stopped.
    pub(crate) fn announce(&self, tasks: &Tasks, api: SocketAddr, http: Option<SocketAddr>) {
        self.register(tasks, "router-api", "http", api);
        if let Some(http) = http {
            self.register(tasks, "router-http", "http", http);
        }
    }

    fn register(&self, tasks: &Tasks, service: &str, proto: &str, addr: SocketAddr) {
        let addr = SocketAddr::new(self.external_ip, addr.port()).to_string();
        let mut instance = Registered::new(proto, &addr);
        instance.meta.clone_from(&self.meta);
        // The registration ends with the tasks, not with this handle.
        drop(self.client.announce(tasks, service, ServiceConfig::default(), instance));
    }
}
