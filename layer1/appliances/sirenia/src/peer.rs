//! The machine of one peer: it collects what is known, and keeps one write and one configuration under way.

use std::collections::VecDeque;
use std::time::Duration;

use kit_clock::{Mono, Wall};

use crate::event::{Acknowledge, Configuration, Database, Effect, Event, Instance, Mode};
use crate::request::{Refusal, Request};
use crate::rules::{self, Situation};
use crate::state::{Member, PeerId, Role, State};
use crate::view::{View, Waiting};

/// After this pause a lost write is repeated, and after a refused one the state is read again.
const RETRY: Duration = Duration::from_millis(300);
/// How long a sync may fail to replicate before another peer replaces it, and before clients get errors
/// instead of waiting for it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What a peer knows of itself at its start.
#[derive(Clone, Debug)]
pub struct Config {
    /// Itself, as registered in discoverd.
    pub me: Member,
    /// The host that it runs on, if known.
    pub host: Option<String>,
    /// With how many peers a cluster begins.
    pub setup: Setup,
    /// The newest [`Configuration::generation`] that was written to its volume; 0 for a new volume. Older
    /// states are outdated reads: to follow them could discard writes that were acknowledged since.
    pub generation: u64,
    /// Whether the volume has the data of a primary. It may then begin a cluster whose state was lost.
    pub has_data: bool,
    /// The newest [`Configuration::origin`] that was written to its volume; empty if there is none.
    pub origin: String,
}

/// With how many peers a cluster begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setup {
    /// With two or more: no write is ever on one disk only.
    Normal,
    /// With one, for ever.
    Singleton,
    /// With one. Others copy its data while it acknowledges writes alone, until three hosts have a peer: with two,
    /// the loss of either would end all writes.
    Growing,
}

/// What a timeout is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimeoutReason {
    /// To learn what became of a write.
    Write,
    /// To give up the sync.
    Sync,
}

/// One peer of a cluster.
#[derive(Clone, Debug)]
pub struct Peer {
    config: Config,
    peers: Option<Vec<Instance>>,
    /// The newest state and its index.
    known: Option<(u64, Option<State>)>,
    /// The last state that was too old to follow or belongs to other data, and its index.
    outdated: Option<(u64, State)>,
    /// Whether an operator has ordered this peer to replace that state and continue alone.
    replaces_outdated: bool,
    database: Database,
    write: Write,
    configuration: Option<Configuration>,
    /// As the primary: since when the present sync is absent or does not replicate.
    lapse: Option<(PeerId, Mono)>,
    /// As the primary: until when clients wait for a sync that does not replicate.
    patient_until: Option<Mono>,
    /// An operator's order to go on alone in this generation, and whether writes may be lost.
    alone: Option<(u64, bool)>,
    timer: Option<(Mono, TimeoutReason)>,
    effects: VecDeque<Effect>,
}

/// The one write that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Write {
    Idle,
    /// The answer is awaited.
    Sent {
        expected: u64,
        state: State,
    },
    /// It may still be accepted, until a write with the same expected index is.
    Lost {
        expected: u64,
        state: State,
        again: Mono,
    },
    /// Another write came first; its state is not known yet.
    Refused {
        expected: u64,
        again: Mono,
    },
}

/// What the rules ask for.
enum Step {
    Stay,
    Write(State),
    /// A write that needs a detached database first.
    TakeOver(State),
}

impl Peer {
    /// A peer that knows nothing of the cluster yet.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            peers: None,
            known: None,
            outdated: None,
            replaces_outdated: false,
            database: Database::default(),
            write: Write::Idle,
            configuration: None,
            lapse: None,
            patient_until: None,
            alone: None,
            timer: None,
            effects: VecDeque::new(),
        }
    }

    /// Takes note of what happened. `wall` is written into the state for operators, and decides nothing.
    pub fn handle(&mut self, event: Event, now: Mono, wall: Wall) {
        match event {
            Event::PeersChanged(peers) => self.peers = Some(one_instance_each(peers)),
            Event::StateRead { index, state } => self.learn(index, state),
            Event::StateWritten { index } => {
                if let Write::Sent { state, .. } = &self.write {
                    let state = state.clone();
                    self.write = Write::Idle;
                    self.learn(index, Some(state));
                }
            }
            Event::WriteRefused => self.refused(now),
            Event::WriteLost => {
                if let Write::Sent { expected, state } = &self.write {
                    let (expected, state) = (*expected, state.clone());
                    self.write = Write::Lost { expected, state, again: now + RETRY };
                }
            }
            Event::DatabaseReported(database) => self.database = database,
        }
        self.evaluate(now, wall);
    }

    /// The next thing to do, until there is nothing more.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// When [`handle_timeout`](Self::handle_timeout) has to be called, unless an event comes first.
    pub fn next_timeout(&self) -> Option<(Mono, TimeoutReason)> {
        self.timer
    }

    /// Does what was to be done at this time.
    pub fn handle_timeout(&mut self, now: Mono, wall: Wall) {
        self.evaluate(now, wall);
    }

    /// Takes a request of an operator.
    ///
    /// # Errors
    /// When it cannot be granted. Nothing changes then.
    pub fn request(&mut self, request: Request, now: Mono, wall: Wall) -> Result<(), Refusal> {
        if let (Request::Alone { accept_loss }, Some(_)) = (&request, &self.outdated) {
            // Without the lost state, no peer can prove that it has every acknowledged write.
            if !accept_loss {
                return Err(Refusal::MayLoseWrites);
            }
            self.replaces_outdated = true;
            self.evaluate(now, wall);
            return Ok(());
        }
        let state = self.state().ok_or(Refusal::NoState)?.clone();
        let situation = self.situation(now, wall).ok_or(Refusal::NoState)?;
        match request {
            Request::Failover { to } => {
                let next = rules::designate(&state, to, &situation)?;
                if self.write != Write::Idle {
                    return Err(Refusal::Busy);
                }
                self.send(next);
            }
            Request::Alone { accept_loss } => {
                rules::may_go_on_alone(&state, accept_loss, &situation)?;
                self.alone = Some((state.generation, accept_loss));
            }
        }
        self.evaluate(now, wall);
        Ok(())
    }

    /// What operators and tests may see.
    pub fn view(&self) -> View {
        View {
            role: self.role(),
            state: self.state().cloned(),
            peers: self.peers.clone(),
            configuration: self.configuration.clone(),
            waiting: self.waiting(),
        }
    }

    /// Panics if the machine contradicts itself.
    pub fn check_invariants(&self) {
        let orders = self.effects.iter().filter(|effect| matches!(effect, Effect::Configure(_)));
        assert!(orders.count() <= 1, "a newer configuration replaces an older one");
        let Some(configuration) = &self.configuration else { return };
        if let Mode::Primary { acknowledge, .. } = &configuration.mode {
            let state = self.state().expect("a primary has a state");
            assert_eq!(state.primary.peer, self.config.me.peer, "only the state makes a primary");
            let alone = *acknowledge == Acknowledge::Alone;
            assert_eq!(alone, state.singleton, "only a singleton acknowledges by itself");
        }
    }

    fn state(&self) -> Option<&State> {
        self.known.as_ref().and_then(|(_, state)| state.as_ref())
    }

    fn role(&self) -> Role {
        match &self.known {
            None => Role::Unknown,
            Some((_, None)) => Role::Unassigned,
            Some((_, Some(state))) => state.role_of(&self.config.me.peer),
        }
    }

    fn is_primary(&self) -> bool {
        self.role() == Role::Primary
    }

    /// The newest generation that this peer has followed, also before its restart.
    fn generation(&self) -> u64 {
        self.state().map_or(0, |state| state.generation).max(self.config.generation)
    }

    /// The index of the state that the next write replaces.
    fn expected_index(&self) -> u64 {
        match &self.outdated {
            Some((index, _)) if self.replaces_outdated => *index,
            _ => self.known.as_ref().map_or(0, |(index, _)| *index),
        }
    }

    /// Takes over a state that is newer than the known one.
    fn learn(&mut self, index: u64, state: Option<State>) {
        if self.known.as_ref().is_some_and(|(known, _)| *known >= index) {
            return;
        }
        if let Some(state) = &state
            && (state.generation < self.generation() || self.is_foreign(state))
        {
            if self.outdated.as_ref().is_none_or(|(last, _)| *last < index) {
                self.outdated = Some((index, state.clone()));
            }
            return;
        }
        (self.outdated, self.replaces_outdated) = (None, false);
        if let Some(state) = &state {
            self.config.origin = state.origin.clone().unwrap_or_default();
        }
        self.known = Some((index, state));
    }

    /// Whether following this state would replace the volume's data by a database that started empty.
    fn is_foreign(&self, state: &State) -> bool {
        let me = &self.config.me.peer;
        // A state without an origin may be either. The only copy of acknowledged writes is not put at risk.
        let was_alone = self.state().is_some_and(|own| own.singleton && own.primary.peer == *me);
        let differs = state.origin.as_ref().map_or(was_alone, |it| *it != self.config.origin);
        differs && self.database.has_data && state.primary.peer != *me
    }

    fn has_foreign_state(&self) -> bool {
        self.outdated.as_ref().is_some_and(|(_, state)| self.is_foreign(state))
    }

    fn refused(&mut self, now: Mono) {
        if let Write::Sent { expected, .. } = self.write {
            self.write = Write::Refused { expected, again: now + RETRY };
            self.effects.push_back(Effect::ReadState);
        }
    }

    fn evaluate(&mut self, now: Mono, wall: Wall) {
        self.follow_up_write(now);
        self.watch_sync(now);
        self.review_order(now, wall);
        let step = self.step(now, wall);
        self.configure(&step, now);
        match step {
            Step::Stay => {}
            Step::Write(state) => self.send(state),
            Step::TakeOver(state) => {
                // Only now can the old primary acknowledge nothing more, and is the position the last one.
                if self.in_force() == Some(&Mode::Detached) {
                    self.send(state);
                }
            }
        }
        self.timer = self.next_deadline(now);
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    fn next_deadline(&self, now: Mono) -> Option<(Mono, TimeoutReason)> {
        let write = match &self.write {
            Write::Idle | Write::Sent { .. } => None,
            Write::Lost { again, .. } | Write::Refused { again, .. } => Some(*again),
        };
        let lapse = self.lapse.as_ref().map(|(_, since)| *since + TIMEOUT);
        let sync = [lapse, self.patient_until].into_iter().flatten().filter(|at| *at > now);
        let sync = sync.map(|at| (at, TimeoutReason::Sync));
        write.map(|at| (at, TimeoutReason::Write)).into_iter().chain(sync).min()
    }

    /// Ends a write whose fate is known, and repeats one whose fate is not.
    fn follow_up_write(&mut self, now: Mono) {
        let known = self.expected_index();
        match &mut self.write {
            Write::Idle | Write::Sent { .. } => {}
            Write::Lost { expected, .. } | Write::Refused { expected, .. } if known > *expected => {
                self.write = Write::Idle;
            }
            Write::Lost { expected, state, again } if *again <= now => {
                let (expected, state) = (*expected, state.clone());
                self.write = Write::Sent { expected, state: state.clone() };
                self.effects.push_back(Effect::WriteState { expected, state });
            }
            Write::Refused { again, .. } if *again <= now => {
                *again = now + RETRY;
                self.effects.push_back(Effect::ReadState);
            }
            Write::Lost { .. } | Write::Refused { .. } => {}
        }
    }

    /// As the primary: notes since when the sync fails to replicate, and when all was well.
    fn watch_sync(&mut self, now: Mono) {
        let Some(state) = self.state().filter(|_| self.is_primary()) else {
            (self.lapse, self.patient_until) = (None, None);
            return;
        };
        let sync = state.sync.as_ref().map(|sync| &sync.peer);
        let replicates =
            |sync: &PeerId| self.peer(sync).is_some() && self.database.copies.contains(sync);
        let missing = sync.filter(|sync| !replicates(sync)).cloned();
        let well = state.singleton || (state.synced && missing.is_none());
        // A new primary is patient too: its sync connects within moments.
        if well || self.patient_until.is_none() {
            self.patient_until = Some(now + TIMEOUT);
        }
        let known = self.lapse.take().filter(|(sync, _)| Some(sync) == missing.as_ref());
        self.lapse = known.or_else(|| missing.map(|sync| (sync, now)));
    }

    /// Forgets the order to go on alone once its reason is gone, so that it is not carried out much later.
    fn review_order(&mut self, now: Mono, wall: Wall) {
        let holds = |(generation, accept_loss): &(u64, bool)| {
            let (Some(state), Some(situation)) = (self.state(), self.situation(now, wall)) else {
                return false;
            };
            state.generation == *generation
                && rules::may_go_on_alone(state, *accept_loss, &situation).is_ok()
        };
        self.alone = self.alone.filter(holds);
    }

    fn peer(&self, id: &PeerId) -> Option<&Instance> {
        self.peers.iter().flatten().find(|peer| peer.member.peer == *id)
    }

    fn situation(&self, now: Mono, wall: Wall) -> Option<Situation<'_>> {
        let confirmed = match self.in_force() {
            Some(Mode::Primary { acknowledge: Acknowledge::With(sync), .. }) => Some(&sync.peer),
            _ => None,
        };
        let lapsed = self.lapse.as_ref().is_some_and(|(_, since)| now.since(*since) >= TIMEOUT);
        Some(Situation {
            config: &self.config,
            peers: self.peers.as_deref()?,
            database: &self.database,
            acknowledges_with: confirmed,
            sync_lapsed: lapsed,
            now: wall,
        })
    }

    /// The configuration that the database has, if it is the newest.
    fn in_force(&self) -> Option<&Mode> {
        let newest = self.configuration.as_ref()?;
        (newest.number == self.database.configuration).then_some(&newest.mode)
    }

    fn step(&self, now: Mono, wall: Wall) -> Step {
        if let Some((_, outdated)) = self.outdated.as_ref().filter(|_| self.replaces_outdated) {
            let generation = self.generation().max(outdated.generation);
            let own = State { generation, ..outdated.clone() };
            let situation = self.situation(now, wall).filter(|_| self.write == Write::Idle);
            let next = situation.map(|situation| rules::alone(&own, &situation));
            return next.map_or(Step::Stay, |next| self.take_over(next));
        }
        let (Some((_, known)), Some(situation)) = (&self.known, self.situation(now, wall)) else {
            return Step::Stay;
        };
        if self.write != Write::Idle || self.has_foreign_state() {
            return Step::Stay;
        }
        let Some(state) = known else {
            return rules::first_state(&situation).map_or(Step::Stay, Step::Write);
        };
        let alone = self.alone.map(|_| rules::alone(state, &situation));
        if self.is_primary() {
            let next = alone.or_else(|| rules::next_state(state, &situation));
            return next.map_or(Step::Stay, Step::Write);
        }
        let next = alone.or_else(|| rules::takeover(state, &situation));
        let newcomers = || rules::with_newcomers(state, &situation).map_or(Step::Stay, Step::Write);
        next.map_or_else(newcomers, |next| self.take_over(next))
    }

    /// A database without data cannot run detached, and no primary counts on it.
    fn take_over(&self, next: State) -> Step {
        if self.database.has_data { Step::TakeOver(next) } else { Step::Write(next) }
    }

    fn send(&mut self, state: State) {
        let expected = self.expected_index();
        self.write = Write::Sent { expected, state: state.clone() };
        self.effects.push_back(Effect::WriteState { expected, state });
    }

    /// Orders a new configuration if the database needs another one.
    fn configure(&mut self, step: &Step, now: Mono) {
        let mode = match &self.known {
            _ if self.replaces_outdated && self.database.has_data => Mode::Detached,
            _ if self.has_foreign_state() => Mode::Stopped,
            Some((_, state)) => self.mode(state.as_ref(), step, now),
            None => return,
        };
        let (generation, origin) = (self.generation(), &self.config.origin);
        let newest = self.configuration.as_ref();
        let wanted = (generation, origin, &mode);
        if newest.is_some_and(|last| (last.generation, &last.origin, &last.mode) == wanted) {
            return;
        }
        let number = newest.map_or(1, |last| last.number + 1);
        let configuration = Configuration { number, generation, origin: origin.clone(), mode };
        self.configuration = Some(configuration.clone());
        self.effects.retain(|effect| !matches!(effect, Effect::Configure(_)));
        self.effects.push_back(Effect::Configure(configuration));
    }

    fn mode(&self, state: Option<&State>, step: &Step, now: Mono) -> Mode {
        let Some(state) = state else { return Mode::Stopped };
        let role = state.role_of(&self.config.me.peer);
        if role == Role::Primary {
            return self.primary_mode(state, now);
        }
        // A takeover whose fate is not known may still succeed.
        let newest = self.configuration.as_ref().map(|newest| &newest.mode);
        let pending = newest == Some(&Mode::Detached) && self.write != Write::Idle;
        if pending || matches!(step, Step::TakeOver(_)) {
            return Mode::Detached;
        }
        let upstream = self.upstream(state, role).cloned();
        upstream.map_or(Mode::Stopped, |upstream| Mode::Standby { upstream })
    }

    /// The nearest peer up the chain that can serve this one.
    fn upstream<'a>(&'a self, state: &'a State, role: Role) -> Option<&'a Member> {
        let is_there = |member: &Member| self.peer(&member.peer).is_some();
        let is_ready = |member: &Member| self.peer(&member.peer).is_some_and(|peer| peer.ready);
        let current = match self.configuration.as_ref().map(|newest| &newest.mode) {
            Some(Mode::Standby { upstream }) => Some(upstream),
            _ => None,
        };
        // A copy that is being made would begin anew with another upstream.
        let copied_from = current.filter(|_| !self.database.online);
        // Without a primary, nobody writes the new instance of a restarted peer into the state.
        let present =
            |member: &'a Member| self.peer(&member.peer).map_or(member, |there| &there.member);
        let upstreams: Vec<_> = state.upstreams(role).into_iter().map(present).collect();
        let best = |fits: &dyn Fn(&Member) -> bool| upstreams.iter().find(|member| fits(member));
        let kept = best(&|member| Some(member) == copied_from && is_there(member));
        let best = kept.or_else(|| best(&is_ready)).or_else(|| best(&is_there));
        best.or(upstreams.first()).copied()
    }

    fn primary_mode(&self, state: &State, now: Mono) -> Mode {
        if state.singleton {
            return Mode::Primary { acknowledge: Acknowledge::Alone, writable: true };
        }
        let Some(sync) = &state.sync else { return Mode::Stopped };
        let replicates = state.synced && self.lapse.is_none();
        let writable = replicates || self.patient_until.is_some_and(|until| now < until);
        Mode::Primary { acknowledge: Acknowledge::With(sync.clone()), writable }
    }

    fn waiting(&self) -> Option<Waiting> {
        if self.has_foreign_state() {
            return Some(Waiting::OtherData);
        }
        if let Some((_, state)) = &self.outdated {
            return Some(Waiting::OlderState { read: state.generation, own: self.generation() });
        }
        let (Some((_, known)), Some(peers)) = (&self.known, &self.peers) else {
            return Some(Waiting::Discoverd);
        };
        match known {
            None => Some(match peers.first() {
                Some(first) if first.member.peer != self.config.me.peer => {
                    Waiting::FirstPeer(first.member.peer.clone())
                }
                _ => Waiting::SecondPeer,
            }),
            Some(state) => rules::waiting(state, &self.config, peers),
        }
    }
}

/// A restarted job is listed twice until its old instance expires: the newer one counts.
fn one_instance_each(peers: Vec<Instance>) -> Vec<Instance> {
    let mut each: Vec<Instance> = Vec::with_capacity(peers.len());
    for peer in peers {
        match each.iter_mut().find(|known| known.member.peer == peer.member.peer) {
            Some(known) => *known = peer,
            None => each.push(peer),
        }
    }
    each
}
