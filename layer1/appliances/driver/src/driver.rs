//! The loop between the machine that decides (`sirenia`), discoverd and the database server.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use appliance_api::driver::ClusterState;
use discoverd_api::{Client, Event as Change, EventKind, Heartbeat, Instance, LeaderType};
use discoverd_api::{ServiceConfig, ServiceMeta, Watch};
use kit_clock::{Clock as _, SystemClock};
use kit_http::ErrorCode;
use kit_tasks::{Running, Tasks};
use sirenia::{
    Acknowledge, Configuration, Database, Effect, Event, Member, Mode, Peer, PeerId, Refusal,
    Request, Setup, State,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use crate::engine::{Engine, Following, Leadership, Neighbour, Position};
use crate::neighbours::{self, Watched};
use crate::server::{self, Condition, Order, Task};
use crate::state::{Instances, decode, encode, host, member};
use crate::status::{self, Snapshot};
use crate::volume::Volume;

/// The metadata of an instance whose database runs and replicates.
const READY: &str = "READY";
/// Answers of discoverd that wait to be handled: at most one write and a few reads are under way.
const ANSWERS: usize = 16;
/// Requests of operators that wait.
const REQUESTS: usize = 16;
/// The delay before a state is read again that could not be read.
const READ_PAUSE: Duration = Duration::from_millis(500);

/// The settings of a peer.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name of the service in discoverd.
    pub service: String,
    /// The metadata key of a peer's persistent id, such as `POSTGRES_ID`.
    pub id_key: &'static str,
    /// With how many peers a cluster begins.
    pub setup: Setup,
    /// The address at which other jobs reach the database: `host:port`.
    pub addr: String,
    /// The address of the HTTP API. Other peers expect it one port above the database's.
    pub http: SocketAddr,
    /// Further metadata of the instance, such as FLYNN_JOB_ID.
    pub meta: Vec<(String, String)>,
    /// The version shown on the status page.
    pub version: String,
    /// The version of the database server's program.
    pub server_version: String,
}

/// A request of an operator, and where its answer goes.
pub(crate) type Asked = (Request, oneshot::Sender<Result<(), Refusal>>);

/// Starts a peer. Its API listens at once; the database starts as soon as the cluster allows it.
pub async fn start<E: Engine>(
    config: Config,
    volume: Volume,
    engine: E,
    discoverd: Client,
    tasks: &Tasks,
) -> std::io::Result<Running> {
    let origin = volume.origin()?;
    let listener = TcpListener::bind(config.http).await?;
    let node = tasks.child(&config.service);
    let stop = node.child("server");
    let (snapshots, snapshot) = watch::channel(Snapshot::default());
    let (asked, requests) = mpsc::channel(REQUESTS);
    let api = status::Api {
        snapshot,
        asked,
        server: stop.clone(),
        command: E::COMMAND,
        oom_kills: crate::OomKills::watch(&stop),
        volume: volume.path().to_owned(),
    };
    let running = status::serve(&node, listener, api, &config.version)?;

    let (orders, order) = watch::channel(None);
    let has_data = server::has_data(&engine, &volume);
    let (condition_sender, conditions) =
        watch::channel(Condition { has_data, ..Condition::default() });
    let work = server::run(engine, volume.clone(), order, condition_sender, stop.clone());
    let guard = StopAfterPanic(node.clone());
    stop.spawn("engine", async move {
        let _guard = guard;
        work.await;
    });
    let (members, watched) = watch::channel(Vec::new());
    let (silence, silent) = watch::channel(BTreeSet::new());
    stop.spawn_until_stop("neighbours", neighbours::watch_all(watched, silence));

    let me = instance(&config, volume.id());
    let driver = Driver {
        machine: machine(&config, &volume, origin.clone(), &me),
        codec: Codec { text: E::position_text, parse: E::parse_position, unit: E::POSITION_UNIT },
        clock: SystemClock::start(),
        known: Instances::new(),
        is_listed: false,
        stored: None,
        answers: mpsc::channel(ANSWERS),
        config,
        id: volume.id().to_owned(),
        me,
        discoverd,
        tasks: node,
        orders,
        conditions,
        members,
        silent,
        requests,
        snapshots,
    };
    let (until, guard) = (stop.clone(), StopAfterPanic(driver.tasks.clone()));
    stop.spawn("driver", async move {
        let _guard = guard;
        driver.run(&until, &volume, origin).await;
    });
    Ok(running)
}

/// Ends the whole peer when a task panics, so that its host starts it again.
struct StopAfterPanic(Tasks);

impl Drop for StopAfterPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.stop();
        }
    }
}

fn instance(config: &Config, id: &str) -> Instance {
    let named = Instance::new("tcp", &config.addr).with_meta(config.id_key, id);
    config.meta.iter().fold(named, |me, (key, value)| me.with_meta(key, value))
}

fn machine(config: &Config, volume: &Volume, origin: String, me: &Instance) -> Peer {
    let host = host(me);
    let me = Member { peer: PeerId::new(volume.id()), instance: me.id.to_string() };
    let (generation, has_data) = (volume.generation(), volume.was_alone());
    Peer::new(sirenia::Config { me, host, setup: config.setup, generation, has_data, origin })
}

/// How positions are written in the state.
#[derive(Clone, Copy, Debug)]
struct Codec {
    text: fn(Position) -> String,
    parse: fn(&str) -> Option<Position>,
    unit: &'static str,
}

#[derive(Debug)]
struct Driver {
    config: Config,
    id: String,
    me: Instance,
    discoverd: Client,
    tasks: Tasks,
    machine: Peer,
    codec: Codec,
    clock: SystemClock,
    /// All registrations that the service has or its state names.
    known: Instances,
    /// Whether the first list of instances is complete.
    is_listed: bool,
    stored: Option<ClusterState>,
    answers: (mpsc::Sender<Event>, mpsc::Receiver<Event>),
    requests: mpsc::Receiver<Asked>,
    orders: watch::Sender<Option<Order>>,
    conditions: watch::Receiver<Condition>,
    members: watch::Sender<Vec<Watched>>,
    silent: watch::Receiver<BTreeSet<String>>,
    snapshots: watch::Sender<Snapshot>,
}

impl Driver {
    async fn run(mut self, stop: &Tasks, volume: &Volume, origin: String) {
        let config = ServiceConfig { leader_type: LeaderType::Manual };
        let (service, me) = (self.config.service.clone(), self.me.clone());
        let heartbeat = self.discoverd.announce(&self.tasks, &service, config, me);
        let mut changes = self.discoverd.watch(&service);
        self.tell_condition();
        if volume.was_alone() {
            self.resume_alone(volume.generation(), origin);
        }
        loop {
            self.carry_out();
            self.publish(&heartbeat, &changes);
            let timeout = self.timeout();
            tokio::select! {
                () = stop.stopping() => break,
                change = changes.next() => self.note(change, &changes),
                Some(answer) = self.answers.1.recv() => self.handle(answer),
                Some((request, reply)) = self.requests.recv() => {
                    let (now, wall) = (self.clock.mono(), self.clock.wall());
                    // Nobody waits for the answer any more if this fails.
                    let _gone = reply.send(self.machine.request(request, now, wall));
                }
                Ok(()) = self.silent.changed() => self.tell_peers(&changes),
                Ok(()) = self.conditions.changed() => self.tell_condition(),
                () = tokio::time::sleep(timeout) => {
                    self.machine.handle_timeout(self.clock.mono(), self.clock.wall());
                }
            }
        }
        // The server's task ends once the server has stopped. Others may take over then.
        while self.conditions.changed().await.is_ok() {}
        self.publish(&heartbeat, &changes);
        heartbeat.close().await;
    }

    /// Lets the only server with a copy start before discoverd answers, as after a power cut of all hosts.
    fn resume_alone(&mut self, generation: u64, origin: String) {
        let me = Member { peer: PeerId::new(&self.id), instance: String::new() };
        let state = State {
            generation,
            freeze: None,
            singleton: true,
            init_wal: 0,
            primary: me,
            sync: None,
            asyncs: Vec::new(),
            deposed: Vec::new(),
            synced: false,
            successor: None,
            change: None,
            origin: Some(origin),
        };
        self.handle(Event::StateRead { index: 0, state: Some(state) });
    }

    fn handle(&mut self, event: Event) {
        self.machine.handle(event, self.clock.mono(), self.clock.wall());
    }

    fn timeout(&self) -> Duration {
        let next = self.machine.next_timeout();
        next.map_or(Duration::from_secs(3600), |(at, _)| at.since(self.clock.mono()))
    }

    /// Takes note of a change in discoverd.
    fn note(&mut self, change: Change, changes: &Watch) {
        match change.kind {
            EventKind::ServiceMeta => {
                if let Some(event) = change.service_meta.and_then(|meta| self.read(&meta)) {
                    self.handle(event);
                }
            }
            EventKind::Current => {
                if !self.is_listed && self.stored.is_none() {
                    self.handle(Event::StateRead { index: 0, state: None });
                }
                self.is_listed = true;
                self.tell_peers(changes);
            }
            EventKind::Up | EventKind::Update | EventKind::Down => self.tell_peers(changes),
            EventKind::Leader | EventKind::Unknown => {}
        }
    }

    /// The event for a state from discoverd. `None` if nobody can read it: then the known one stays.
    fn read(&mut self, meta: &ServiceMeta) -> Option<Event> {
        let stored = match meta.parse::<ClusterState>() {
            Ok(stored) => stored,
            Err(error) => {
                tracing::error!(%error, "cannot parse the cluster state in discoverd");
                return None;
            }
        };
        let state = decode(&stored, self.config.id_key, self.codec.parse);
        if state.is_none() {
            tracing::error!("the cluster state in discoverd is incomplete");
        }
        for instance in stored.instances() {
            self.known.entry(instance.id.to_string()).or_insert_with(|| instance.clone());
        }
        self.stored = Some(stored);
        Some(Event::StateRead { index: meta.index, state: Some(state?) })
    }

    /// Tells the machine who is there, in the order of registration.
    fn tell_peers(&mut self, changes: &Watch) {
        if !self.is_listed {
            return;
        }
        let mut there: Vec<_> = changes.instances().values().cloned().collect();
        there.sort_by_key(|instance| instance.index);
        let in_state: BTreeSet<_> = self
            .stored
            .iter()
            .flat_map(ClusterState::instances)
            .map(|one| one.id.to_string())
            .collect();
        self.known.retain(|id, _| in_state.contains(id));
        self.known.extend(there.iter().map(|one| (one.id.to_string(), one.clone())));
        // A state may name this peer before discoverd lists it.
        self.known.entry(self.me.id.to_string()).or_insert_with(|| self.me.clone());
        self.watch_others(&there);
        let silent = self.silent.borrow().clone();
        let peers = there.iter().filter(|instance| !silent.contains(instance.id.as_str()));
        let peers = peers.filter_map(|instance| {
            let member = member(instance, self.config.id_key)?;
            let ready = instance.meta.contains_key(READY);
            Some(sirenia::Instance { member, host: host(instance), ready })
        });
        let event = Event::PeersChanged(peers.collect());
        self.handle(event);
    }

    fn watch_others(&self, there: &[Instance]) {
        let primary = self.stored.as_ref().and_then(|stored| stored.primary.as_ref());
        let others = there.iter().filter(|instance| instance.id != self.me.id);
        let watched: Vec<_> = others
            .map(|instance| Watched {
                instance: instance.clone(),
                has_to_run: primary.is_some_and(|primary| primary.id == instance.id),
            })
            .collect();
        self.members.send_if_modified(|before| {
            let differs = *before != watched;
            *before = watched;
            differs
        });
    }

    fn tell_condition(&mut self) {
        let Condition { configuration, has_data, report, copies, .. } =
            self.conditions.borrow().clone();
        let report = report.filter(|report| report.is_answering);
        self.handle(Event::DatabaseReported(Database {
            configuration,
            has_data,
            online: report.is_some(),
            position: report.map(|report| report.position.0),
            copies,
        }));
    }

    fn carry_out(&mut self) {
        while let Some(effect) = self.machine.poll_effect() {
            match effect {
                Effect::Configure(configuration) => {
                    let order = self.order(&configuration);
                    tracing::info!(generation = order.generation, task = ?order.task, "reconfiguring the database");
                    self.orders.send_replace(Some(order));
                }
                Effect::WriteState { expected, state } => self.write(expected, &state),
                Effect::ReadState => self.read_again(),
            }
        }
        // The upstream's address may have been unknown when the order was given.
        let is_stopped =
            self.orders.borrow().as_ref().is_some_and(|order| order.task == Task::Stop);
        if is_stopped
            && let Some(order) = self.machine.view().configuration.map(|wanted| self.order(&wanted))
            && order.task != Task::Stop
        {
            self.orders.send_replace(Some(order));
        }
    }

    fn order(&self, configuration: &Configuration) -> Order {
        let generation = configuration.generation;
        let task = match &configuration.mode {
            Mode::Stopped => Task::Stop,
            Mode::Detached => Task::Detach,
            Mode::Primary { acknowledge, writable } => Task::Lead(Leadership {
                generation,
                sync: match acknowledge {
                    Acknowledge::Alone => None,
                    Acknowledge::With(sync) => Some(sync.peer.as_str().to_owned()),
                },
                writable: *writable,
            }),
            // An upstream without an address has no server to follow.
            Mode::Standby { upstream } => {
                let upstream = self.neighbour(upstream);
                let follow = |upstream| Task::Follow(Following { generation, upstream });
                upstream.map_or(Task::Stop, follow)
            }
        };
        Order {
            number: configuration.number,
            generation,
            origin: configuration.origin.clone(),
            task,
        }
    }

    fn neighbour(&self, member: &Member) -> Option<Neighbour> {
        let instance = self.known.get(&member.instance)?;
        let (host, port) = (instance.host()?.to_owned(), instance.port()?);
        Some(Neighbour { id: member.peer.as_str().to_owned(), host, port })
    }

    /// Writes the state in a task, whose answer is an event.
    fn write(&self, expected: u64, state: &State) {
        let stored = encode(state, self.config.id_key, &self.known, self.codec.text);
        let leader = state.primary.instance.as_str().into();
        let (discoverd, service) = (self.discoverd.clone(), self.config.service.clone());
        let answers = self.answers.0.clone();
        self.tasks.spawn_until_stop("write-state", async move {
            let event = match ServiceMeta::replace(expected, &stored) {
                Ok(meta) => match discoverd.set_meta(&service, &meta.with_leader(leader)).await {
                    Ok(written) => Event::StateWritten { index: written.index },
                    Err(error) if is_refusal(error.code()) => Event::WriteRefused,
                    Err(error) => {
                        tracing::warn!(%error, "no response to an update of the cluster state");
                        Event::WriteLost
                    }
                },
                Err(error) => {
                    tracing::error!(%error, "cannot write the cluster state");
                    Event::WriteRefused
                }
            };
            // This fails only if the driver has ended.
            let _ended = answers.send(event).await;
        });
    }

    fn read_again(&mut self) {
        let (discoverd, service) = (self.discoverd.clone(), self.config.service.clone());
        let (answers, id_key, parse) =
            (self.answers.0.clone(), self.config.id_key, self.codec.parse);
        self.tasks.spawn_until_stop("read-state", async move {
            let event = loop {
                match discoverd.meta(&service).await {
                    Ok(Some(meta)) => {
                        let stored = meta.parse::<ClusterState>().ok();
                        let state = stored.and_then(|stored| decode(&stored, id_key, parse));
                        break state.map(|state| (meta.index, Some(state)));
                    }
                    Ok(None) => break Some((0, None)),
                    Err(_) => tokio::time::sleep(READ_PAUSE).await,
                }
            };
            if let Some((index, state)) = event {
                let _ended = answers.send(Event::StateRead { index, state }).await;
            }
        });
    }

    /// Publishes the present state: in discoverd whether this peer is ready, and all of it for the API.
    fn publish(&self, heartbeat: &Heartbeat, changes: &Watch) {
        let condition = self.conditions.borrow().clone();
        let view = self.machine.view();
        let waits_for_nobody = view.configuration.as_ref().is_some_and(|configuration| {
            matches!(configuration.mode, Mode::Primary { .. } | Mode::Detached)
        });
        let is_ready = condition
            .report
            .as_ref()
            .is_some_and(|report| report.is_answering && (waits_for_nobody || report.is_following));
        let mut meta = self.me.meta.clone();
        if is_ready {
            meta.insert(READY.to_owned(), "true".to_owned());
        }
        heartbeat.set_meta(meta);
        let mut peers: Vec<_> = changes.instances().values().cloned().collect();
        peers.sort_by_key(|instance| instance.index);
        self.snapshots.send_replace(Snapshot {
            id: self.id.clone(),
            stored: view
                .state
                .as_ref()
                .map(|state| encode(state, self.config.id_key, &self.known, self.codec.text)),
            peers: self.is_listed.then_some(peers),
            position_text: Some(self.codec.text),
            position_unit: self.codec.unit,
            version: self.config.server_version.clone(),
            condition,
            view: Some(view),
        });
    }
}

/// Whether discoverd has certainly not written the state.
fn is_refusal(code: Option<ErrorCode>) -> bool {
    matches!(code, Some(ErrorCode::ObjectExists | ErrorCode::PreconditionFailed))
}
