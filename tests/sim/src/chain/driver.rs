//! A machine with its volume, and the driver between peer, database and discoverd.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use sirenia::{
    Config, Configuration, Database, Effect, Event as PeerEvent, Instance, Member, Mode, Peer,
    Request, State,
};

use super::database::{Log, Source};
use super::{ANSWER_TIMEOUT, Event, Flaw, PULL, TICK, World, peer_id};
use crate::{NodeClock, Random};

/// A standby from which nothing came for so long is not connected.
const CONNECTED: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Node {
    pub(super) clock: NodeClock,
    pub(super) up: bool,
    pub(super) driver_frozen: bool,
    pub(super) database_frozen: bool,
    pub(super) waiting: Vec<Event>,
    pub(super) boot: u64,

    // What the volume keeps.
    generation: u64,
    origin: String,
    pub(super) log: Log,
    /// Whether the log is not a part of a copy that was never finished.
    pub(super) complete: bool,
    /// The configuration that is in force, with its generation.
    pub(super) in_force: (u64, Mode),

    // The connections of the database.
    pub(super) epoch: u64,
    pub(super) stream: u64,
    pub(super) source: Option<Source>,
    pub(super) received: Option<Duration>,
    /// Until when it replicates slowly.
    pub(super) slow_until: Duration,
    pub(super) stored: BTreeMap<usize, (Source, Duration)>,
    pub(super) unacknowledged: VecDeque<(u32, usize)>,

    // What the driver knows.
    peer: Option<Peer>,
    member: Member,
    ordered: Option<Configuration>,
    /// The number of the configuration in force, and the length of the log when it came into force.
    configured: (u64, usize),
    token: u64,
    open: Option<u64>,
    timeouts: u64,
    /// A peer that it wrongly takes for gone.
    suspect: Option<(usize, Duration)>,
}

impl Node {
    pub(super) fn new(number: usize, random: &mut Random) -> Self {
        Self {
            clock: NodeClock::new(random),
            up: false,
            driver_frozen: false,
            database_frozen: false,
            waiting: Vec::new(),
            boot: 0,
            generation: 0,
            origin: String::new(),
            log: Log::default(),
            complete: false,
            in_force: (0, Mode::Stopped),
            epoch: 0,
            stream: 0,
            source: None,
            received: None,
            slow_until: Duration::ZERO,
            stored: BTreeMap::new(),
            unacknowledged: VecDeque::new(),
            peer: None,
            member: Member { peer: peer_id(number), instance: format!("{number}/0") },
            ordered: None,
            configured: (0, 0),
            token: 0,
            open: None,
            timeouts: 0,
            suspect: None,
        }
    }

    fn database(&self, now: Duration, flaw: Option<Flaw>) -> Database {
        let (configuration, mark) = self.configured;
        let mark = if flaw == Some(Flaw::IncompleteCopy) { 0 } else { mark };
        let connected = |(source, seen): &(Source, Duration)| {
            *seen + CONNECTED > now && source.generation == self.in_force.0 && source.length >= mark
        };
        let copies = self.stored.iter().filter(|(_, stored)| connected(stored));
        let online = self.complete && self.in_force.1 != Mode::Stopped;
        Database {
            configuration,
            has_data: self.complete,
            online,
            position: online.then_some(self.log.len() as u64),
            copies: copies.map(|(number, _)| peer_id(*number)).collect::<BTreeSet<_>>(),
        }
    }

    fn ready(&self, now: Duration) -> bool {
        match self.in_force.1 {
            Mode::Primary { .. } => true,
            Mode::Standby { .. } => {
                self.complete && self.received.is_some_and(|at| at + CONNECTED > now)
            }
            Mode::Detached => true,
            Mode::Stopped => false,
        }
    }
}

impl World {
    /// Ends a standby's connection. The next one may be slow.
    fn disconnect(&mut self, number: usize) {
        let is_slow = !self.env.faults_ended() && self.env.random.chance(40);
        let slow = if is_slow { self.env.random.millis(1000, 20_000) } else { Duration::ZERO };
        let node = &mut self.nodes[number];
        node.stream += 1;
        (node.source, node.received) = (None, None);
        node.slow_until = self.env.now() + slow;
    }

    /// Starts a machine. Its database goes on as it was, but a standby waits for the driver.
    pub(super) fn start(&mut self, number: usize) {
        let moves = self.env.random.chance(30);
        let forgets = self.flaw == Some(Flaw::ForgottenGeneration);
        let node = &mut self.nodes[number];
        (node.up, node.driver_frozen, node.database_frozen) = (true, false, false);
        node.boot += 1;
        let boot = node.boot;
        if moves {
            node.member.instance = format!("{number}/{boot}");
        }
        if matches!(node.in_force.1, Mode::Standby { .. }) {
            node.in_force.1 = Mode::Stopped;
        }
        let config = Config {
            me: node.member.clone(),
            host: None,
            setup: self.setup,
            generation: if forgets { 0 } else { node.generation },
            has_data: matches!(node.in_force.1, Mode::Primary { .. }),
            origin: node.origin.clone(),
        };
        node.peer = Some(Peer::new(config));
        (node.ordered, node.open, node.suspect) = (None, None, None);
        node.configured = (0, node.log.len());
        node.epoch += 1;
        node.stored.clear();
        self.disconnect(number);
        let first = self.env.random.millis(0, 900);
        self.env.after(first, Event::Tick { node: number, boot });
        self.env.after(PULL, Event::Pull { node: number, boot });
    }

    pub(super) fn power_cut(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.up = false;
        node.boot += 1;
        node.waiting.clear();
        // Whether these writes survive, no client will hear.
        node.unacknowledged.clear();
    }

    /// The machine whose process would have to handle this event, but is frozen.
    pub(super) fn sleeper(&self, event: &Event) -> Option<usize> {
        let (node, driver) = match event {
            Event::Tick { node, .. }
            | Event::Timeout { node, .. }
            | Event::Configured { node, .. }
            | Event::News { node, .. }
            | Event::Answer { node, .. }
            | Event::AnswerTimeout { node, .. } => (*node, true),
            Event::Pull { node, .. }
            | Event::Pulled { to: node, .. }
            | Event::Received { node, .. } => (*node, false),
            Event::Heartbeat { .. } | Event::Write { .. } | Event::Client | Event::Operator => {
                return None;
            }
        };
        let of = &self.nodes[node];
        let frozen = if driver { of.driver_frozen } else { of.database_frozen };
        (of.up && frozen).then_some(node)
    }

    fn runs(&self, number: usize, boot: u64) -> bool {
        self.nodes[number].up && self.nodes[number].boot == boot
    }

    pub(super) fn tick(&mut self, number: usize, boot: u64) {
        if self.runs(number, boot) {
            self.report(number);
            self.send_heartbeat(number);
            self.env.after(TICK, Event::Tick { node: number, boot });
        }
    }

    fn send_heartbeat(&mut self, number: usize) {
        let (now, discoverd) = (self.env.now(), self.discoverd());
        let node = &self.nodes[number];
        let instance = Instance { member: node.member.clone(), host: None, ready: node.ready(now) };
        let boot = node.boot;
        self.env.send(number, discoverd, || Event::Heartbeat {
            node: number,
            boot,
            instance: instance.clone(),
        });
    }

    /// Tells the peer about its database.
    fn report(&mut self, number: usize) {
        let database = self.nodes[number].database(self.env.now(), self.flaw);
        self.tell(number, PeerEvent::DatabaseReported(database));
    }

    pub(super) fn news(
        &mut self,
        number: usize,
        boot: u64,
        mut peers: Vec<Instance>,
        index: u64,
        state: Option<State>,
    ) {
        if !self.runs(number, boot) {
            return;
        }
        let now = self.env.now();
        if self.env.random.chance(2) && !self.env.faults_ended() {
            let other = self.env.random.below(self.nodes.len());
            let until = now + self.env.random.millis(500, 6000);
            self.nodes[number].suspect = Some((other, until)).filter(|_| other != number);
        }
        if let Some((other, _)) = self.nodes[number].suspect.filter(|(_, until)| *until > now) {
            peers.retain(|peer| peer.member.peer != peer_id(other));
        }
        self.tell(number, PeerEvent::PeersChanged(peers));
        self.tell(number, PeerEvent::StateRead { index, state });
    }

    pub(super) fn timeout(&mut self, number: usize, boot: u64, timeout: u64) {
        if self.runs(number, boot) && self.nodes[number].timeouts == timeout {
            let (now, node) = (self.env.now(), &mut self.nodes[number]);
            if let Some(peer) = &mut node.peer {
                peer.handle_timeout(node.clock.mono(now), node.clock.wall(now));
            }
            self.obey(number);
        }
    }

    pub(super) fn request(&mut self, number: usize, request: Request) {
        let (now, node) = (self.env.now(), &mut self.nodes[number]);
        if !node.up || node.driver_frozen {
            return;
        }
        let text = format!("{request:?}");
        let Some(peer) = &mut node.peer else { return };
        let answer = peer.request(request, node.clock.mono(now), node.clock.wall(now));
        self.env.note(format_args!("p{number} is asked: {text}: {answer:?}"));
        self.obey(number);
    }

    fn tell(&mut self, number: usize, event: PeerEvent) {
        let (now, node) = (self.env.now(), &mut self.nodes[number]);
        if let Some(peer) = &mut node.peer {
            peer.handle(event, node.clock.mono(now), node.clock.wall(now));
        }
        self.obey(number);
    }

    /// Does what the peer asks for.
    fn obey(&mut self, number: usize) {
        let now = self.env.now();
        while let Some(effect) = self.nodes[number].peer.as_mut().and_then(Peer::poll_effect) {
            match effect {
                Effect::Configure(configuration) => self.order(number, configuration),
                Effect::WriteState { expected, state } => self.send_write(number, expected, &state),
                Effect::ReadState => self.send_heartbeat(number),
            }
        }
        let node = &mut self.nodes[number];
        node.timeouts += 1;
        let (boot, timeout) = (node.boot, node.timeouts);
        if let Some((at, _)) = node.peer.as_ref().and_then(Peer::next_timeout) {
            let delay = node.clock.mono(now).until(at) + Duration::from_millis(1);
            self.env.after(delay, Event::Timeout { node: number, boot, number: timeout });
        }
    }

    fn send_write(&mut self, number: usize, expected: u64, state: &State) {
        let discoverd = self.discoverd();
        let node = &mut self.nodes[number];
        node.token += 1;
        node.open = Some(node.token);
        let (boot, token) = (node.boot, node.token);
        let write = || Event::Write { node: number, boot, token, expected, state: state.clone() };
        self.env.send(number, discoverd, write);
        self.env.after(ANSWER_TIMEOUT, Event::AnswerTimeout { node: number, boot, token });
    }

    /// `answer` is `None` if there was none, and the index of the write if it was accepted.
    pub(super) fn answered(
        &mut self,
        number: usize,
        boot: u64,
        token: u64,
        answer: Option<Option<u64>>,
    ) {
        if !self.runs(number, boot) || self.nodes[number].open != Some(token) {
            return;
        }
        self.nodes[number].open = None;
        let event = match answer {
            None => PeerEvent::WriteLost,
            Some(None) => PeerEvent::WriteRefused,
            Some(Some(index)) => PeerEvent::StateWritten { index },
        };
        self.tell(number, event);
    }

    fn order(&mut self, number: usize, configuration: Configuration) {
        let takes = self.env.random.millis(10, 900);
        let node = &mut self.nodes[number];
        node.generation = configuration.generation;
        node.origin.clone_from(&configuration.origin);
        let (boot, ordered) = (node.boot, configuration.number);
        node.ordered = Some(configuration);
        self.env.after(takes, Event::Configured { node: number, boot, number: ordered });
    }

    /// A configuration comes into force, unless there is a newer one.
    pub(super) fn configured(&mut self, number: usize, boot: u64, ordered: u64) {
        if !self.runs(number, boot) {
            return;
        }
        let node = &mut self.nodes[number];
        let newest = node.ordered.as_ref().filter(|newest| newest.number == ordered);
        let Some(Configuration { generation, mode, .. }) = newest.cloned() else { return };
        self.env.note(format_args!("p{number} in generation {generation}: {mode:?}"));
        if self.flaw == Some(Flaw::NotDetached) && mode == Mode::Detached {
            node.configured = (ordered, node.log.len());
            return self.report(number);
        }
        node.configured.0 = ordered;
        let leads = matches!(mode, Mode::Primary { .. });
        let led = matches!(node.in_force.1, Mode::Primary { .. });
        if node.in_force.1 != mode {
            self.disconnect(number);
        }
        let node = &mut self.nodes[number];
        node.in_force = (generation, mode);
        if leads && !led && self.flaw == Some(Flaw::NotDetached) && node.complete {
            let reported = node.configured.1;
            std::rc::Rc::make_mut(&mut node.log).truncate(reported);
        }
        node.configured.1 = node.log.len();
        if leads {
            node.complete = true;
            self.monitor.leads(number, generation, &self.nodes[number].log);
            self.release(number);
        } else {
            node.unacknowledged.clear();
        }
        self.report(number);
    }
}
