//! One peer in a cluster whose driver, database and discoverd do at once what they are asked for.
//!
//! Peers are letters. A state is written as `GENERATION: PRIMARY SYNC ASYNC...`: `2: a b* c -d` has the primary a,
//! the sync b, which may take over, and the deposed d. A singleton is `1: a!`. The peers a and A share a host.

use std::time::Duration;

use kit_clock::{Mono, Wall};

use crate::{
    Acknowledge, Config, Database, Effect, Event, Freeze, Instance, Member, Mode, Peer, PeerId,
    Refusal, Request, Setup, State,
};

/// Does each step and compares the state and the database's mode afterwards.
#[track_caller]
fn check(cluster: &mut Cluster, steps: &[(&str, &str)]) {
    for (number, (step, expected)) in steps.iter().enumerate() {
        for command in step.split(", ") {
            cluster.act(command);
        }
        assert_eq!(cluster.text(), *expected, "after step {number}: {step}");
    }
}

#[test]
fn a_cluster_begins_with_its_second_peer() {
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[
            ("peers a", "none, stopped"),
            ("peers ab", "1: a b, primary with b"),
            ("wait", "1: a b, primary with b, read-only"),
            ("copied b", "1: a b*, primary with b"),
            ("peers abc", "1: a b* c, primary with b"),
        ],
    );
    let all_at_once = &[("peers abc", "1: a b c, primary with b")];
    check(&mut Cluster::of('a', Setup::Normal), all_at_once);
}

#[test]
fn only_the_first_peer_begins() {
    check(
        &mut Cluster::of('b', Setup::Normal),
        &[
            ("peers ab", "none, stopped"),
            ("state 1: a b", "1: a b, follows a"),
            ("peers acb, state 1: a c b", "1: a c b, follows c"),
        ],
    );
}

#[test]
fn a_singleton_stays_alone() {
    check(
        &mut Cluster::of('a', Setup::Singleton),
        &[
            ("peers a", "1: a! frozen, primary alone"),
            ("peers ab", "1: a! frozen, primary alone"),
            ("unfreeze", "1: a!, primary alone"),
            ("peers a", "1: a!, primary alone"),
        ],
    );
    check(
        &mut Cluster::of('b', Setup::Singleton),
        &[
            ("peers ab, state 1: a! frozen", "1: a! frozen, stopped"),
            ("peers b", "1: a! frozen, stopped"),
        ],
    );
}

#[test]
fn a_singleton_grows_without_a_pause() {
    check(
        &mut Cluster::of('a', Setup::Growing),
        &[
            ("peers a", "1: a!, primary alone"),
            ("peers ab?", "1: a! b, primary alone"),
            ("copied b", "1: a! b, primary alone"),
            ("peers abc?", "2: a b c, primary with b"),
            ("copied b", "2: a b* c, primary with b"),
        ],
    );
}

#[test]
fn the_freeze_of_a_singleton_ends_with_its_setup() {
    let begun = "peers a, state 1: a! frozen";
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[(begun, "1: a!, primary alone"), ("peers ab", "1: a! b, primary alone")],
    );
    let mut held = Cluster::of('a', Setup::Normal);
    held.freeze = "for a test";
    check(
        &mut held,
        &[
            (begun, "1: a! frozen, primary alone"),
            ("peers ab", "1: a! frozen, primary alone"),
            ("unfreeze", "1: a! b, primary alone"),
        ],
    );
}

#[test]
fn an_async_moves_up() {
    check(
        &mut Cluster::of('c', Setup::Normal),
        &[
            ("peers abc, state 1: a b* c", "1: a b* c, follows b"),
            ("peers bc, state 2: b c -a", "2: b c -a, follows b"),
            ("peers bca, state 2: b c* a", "2: b c* a, follows b"),
            ("peers ca", "3: c a -b, primary with a"),
            ("copied a", "3: c a* -b, primary with a"),
            ("peers cab", "3: c a* b, primary with a"),
            ("peers cb", "4: c b, primary with b"),
            ("copied b", "4: c b*, primary with b"),
            ("peers cba", "4: c b* a, primary with b"),
            ("state 5: b a* -c", "5: b a* -c, stopped"),
            ("state 5: b a* c", "5: b a* c, follows a"),
        ],
    );
}

#[test]
fn a_sync_takes_over_only_with_everything() {
    check(
        &mut Cluster::of('b', Setup::Normal),
        &[
            ("peers abc, state 1: a b c", "1: a b c, follows a"),
            ("peers bc", "1: a b c, follows a"),
            ("peers abc", "1: a b c, follows a"),
            ("peers abc, state 1: a b* c", "1: a b* c, follows a"),
            ("behind, peers bc", "1: a b* c, follows a"),
            ("caught up", "2: b c -a, primary with c"),
            ("copied c", "2: b c* -a, primary with c"),
        ],
    );
}

#[test]
fn a_sync_waits_for_a_third_peer() {
    check(
        &mut Cluster::of('b', Setup::Normal),
        &[
            ("peers ab, state 1: a b*", "1: a b*, follows a"),
            ("peers b", "1: a b*, follows a"),
            ("peers bc?", "1: a b* c, follows a"),
            ("peers bc", "2: b c -a, primary with c"),
            ("copied c", "2: b c* -a, primary with c"),
            ("peers b", "2: b c* -a, primary with c"),
            ("wait", "2: b c* -a, primary with c, read-only"),
            ("peers bc", "2: b c* -a, primary with c"),
        ],
    );
}

#[test]
fn an_async_finds_a_sync_that_restarted_while_the_primary_is_away() {
    let mut cluster = Cluster::of('c', Setup::Normal);
    cluster.act("state 1: a b* c");
    let mut there = peers("b?c?");
    there[0].member.instance = "another address".to_owned();
    let upstream = there[0].member.clone();
    cluster.tell(Event::PeersChanged(there));
    assert_eq!(cluster.mode, Some(Mode::Standby { upstream }));
}

#[test]
fn a_restarted_peer_finds_its_place() {
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[("peers ac, state 3: a b* c", "4: a c, primary with c")],
    );
    check(
        &mut Cluster::of('b', Setup::Normal),
        &[("peers bc, state 3: a b* c", "4: b c -a, primary with c")],
    );
    check(
        &mut Cluster::of('b', Setup::Normal),
        &[("peers b, state 3: a b*", "3: a b*, follows a")],
    );
    check(
        &mut Cluster::of('d', Setup::Normal),
        &[
            ("peers abcd, state 3: a b* c", "3: a b* c, stopped"),
            ("state 3: a b* c d", "3: a b* c d, follows c"),
            ("peers ad", "3: a b* c d, follows a"),
        ],
    );
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[("peers abc, state 3: b c* -a", "3: b c* -a, stopped")],
    );
}

#[test]
fn a_frozen_cluster_does_not_change() {
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[
            ("peers abc, state 1: a b* c frozen, copied b", "1: a b* c frozen, primary with b"),
            ("peers abcd", "1: a b* c frozen, primary with b"),
            ("peers acd", "1: a b* c frozen, primary with b"),
            ("unfreeze", "2: a c d, primary with c"),
        ],
    );
    check(
        &mut Cluster::of('b', Setup::Normal),
        &[
            ("peers bc, state 1: a b* c frozen", "1: a b* c frozen, follows a"),
            ("unfreeze", "2: b c -a, primary with c"),
        ],
    );
}

#[test]
fn a_sync_that_does_not_replicate_is_replaced() {
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[
            ("peers abc, state 1: a b* c, copied b", "1: a b* c, primary with b"),
            ("copied", "1: a b* c, primary with b"),
            ("wait", "2: a c b, primary with c, read-only"),
            ("copied c", "2: a c* b, primary with c"),
        ],
    );
}

#[test]
fn operators_choose_the_primary() {
    let mut old = Cluster::of('a', Setup::Normal);
    let begun = ("peers abc, state 1: a b* c, copied b", "1: a b* c, primary with b");
    check(&mut old, &[begun]);
    let to = |peer: char| Request::Failover { to: Some(id(peer)) };
    assert_eq!(old.request(to('a')), Err(Refusal::IsPrimary(id('a'))));
    assert_eq!(old.request(to('x')), Err(Refusal::NotReady(id('x'))));
    assert_eq!(old.request(to('c')), Ok(()));
    check(&mut old, &[("copied c", "2: a c* b, primary with c")]);
    let state = old.state.1.clone().unwrap();
    assert_eq!(state.successor, Some(id('c')));
    let mut new = Cluster::of('c', Setup::Normal);
    assert_eq!(new.request(to('c')), Err(Refusal::NoState));
    new.act("peers abc");
    new.put(state);
    assert_eq!(new.text(), "3: c b a, primary with b");
    check(&mut new, &[("copied b", "3: c b* a, primary with b")]);
    assert_eq!(new.state.1.unwrap().successor, None);
}

#[test]
fn two_peers_change_places() {
    let mut new = Cluster::of('b', Setup::Normal);
    new.act("peers ab");
    new.put(State { successor: Some(id('b')), ..state("1: a b*") });
    assert_eq!(new.text(), "2: b a, primary with a");
}

#[test]
fn a_lone_survivor_goes_on_when_an_operator_says_so() {
    let alone = |accept_loss| Request::Alone { accept_loss };
    let mut sync = Cluster::of('b', Setup::Normal);
    check(&mut sync, &[("peers ab, state 1: a b*", "1: a b*, follows a")]);
    assert_eq!(sync.request(alone(true)), Err(Refusal::NotAlone));
    sync.act("peers b");
    assert_eq!(sync.peer.view().waiting.unwrap(), crate::Waiting::ThirdPeer);
    assert_eq!(sync.request(alone(false)), Ok(()));
    check(
        &mut sync,
        &[
            ("peers b", "2: b! -a, primary alone"),
            ("peers ba", "2: b! a, primary alone"),
            ("copied a", "3: b a, primary with a"),
            ("copied a", "3: b a*, primary with a"),
        ],
    );
    let mut late = Cluster::of('c', Setup::Normal);
    check(&mut late, &[("peers c, state 1: a b* c", "1: a b* c, follows b")]);
    assert_eq!(late.request(alone(false)), Err(Refusal::MayLoseWrites));
    assert_eq!(late.request(alone(true)), Ok(()));
    check(&mut late, &[("peers c", "2: c! -a, primary alone")]);
}

#[test]
fn an_outdated_state_is_not_followed() {
    let mut peer = Cluster::of('b', Setup::Normal);
    peer.restart(7, false);
    check(&mut peer, &[("peers ab, state 6: a c* b", "6: a c* b, stopped")]);
    let text = peer.peer.view().waiting.unwrap().to_string();
    assert!(text.contains("generation 6") && text.contains("generation 7"), "{text}");
    check(&mut peer, &[("state 7: a b*", "7: a b*, follows a")]);
}

#[test]
fn a_lost_state_begins_anew_on_the_primary() {
    let mut copy = Cluster::of('a', Setup::Normal);
    copy.restart(7, false);
    check(&mut copy, &[("peers ab", "none, stopped")]);
    let mut primary = Cluster::of('b', Setup::Normal);
    primary.restart(7, true);
    check(&mut primary, &[("peers ab", "8: b a, primary with a")]);
}

#[test]
fn a_write_is_repeated_until_its_fate_is_known() {
    let mut cluster = Cluster::of('b', Setup::Normal);
    cluster.act("peers abc");
    cluster.act("state 1: a b* c");
    cluster.loses_answers = true;
    // The write was accepted, but nobody told the peer: it neither leads nor follows the old primary.
    check(&mut cluster, &[("peers bc", "2: b c -a, detached")]);
    let (at, _) = cluster.peer.next_timeout().unwrap();
    cluster.loses_answers = false;
    cluster.now = at;
    cluster.peer.handle_timeout(at, Wall::EPOCH);
    cluster.settle();
    assert_eq!(cluster.text(), "2: b c -a, primary with c");
}

#[test]
fn a_peer_on_the_primarys_host_does_not_become_the_sync() {
    let mut primary = Cluster::of('a', Setup::Normal);
    check(
        &mut primary,
        &[
            ("peers aA", "none, stopped"),
            ("peers aAb, copied b", "1: a b* A, primary with b"),
            ("peers aA, wait", "1: a b* A, primary with b, read-only"),
            ("peers aAc, copied c", "2: a c* A, primary with c"),
        ],
    );
    let to = Some(id('A'));
    assert_eq!(primary.request(Request::Failover { to }), Err(Refusal::SameHost(id('A'))));
    primary.act("peers aA");
    assert_eq!(primary.request(Request::Alone { accept_loss: false }), Ok(()));
    assert_eq!(primary.text(), "3: a! A, primary alone");
}

#[test]
fn a_sync_takes_over_only_with_a_peer_on_another_host() {
    let mut sync = Cluster::of('b', Setup::Normal);
    check(&mut sync, &[("peers bB, state 1: a b* B", "1: a b* B, follows a")]);
    assert_eq!(sync.peer.view().waiting, Some(crate::Waiting::ThirdPeer));
    check(&mut sync, &[("peers bBc", "2: b c B -a, primary with c")]);
}

#[test]
fn a_sync_on_the_primarys_host_is_replaced() {
    check(
        &mut Cluster::of('a', Setup::Normal),
        &[
            ("peers aAb?, state 1: a A* b, copied A", "1: a A* b, primary with A"),
            ("peers aAb", "2: a b A, primary with b"),
        ],
    );
}

#[test]
fn a_singleton_grows_only_onto_three_hosts() {
    check(
        &mut Cluster::of('a', Setup::Growing),
        &[
            ("peers a, peers aAbB, copied Ab", "1: a! A b B, primary alone"),
            ("peers aAbBc", "2: a b A B c, primary with b"),
        ],
    );
}

#[test]
fn an_operator_can_replace_an_outdated_state() {
    let alone = |accept_loss| Request::Alone { accept_loss };
    let mut restarted = Cluster::of('b', Setup::Normal);
    restarted.restart(7, false);
    check(&mut restarted, &[("peers b, state 6: a c* b", "6: a c* b, stopped")]);
    // This primary's own write is refused, because it expects the index of the lost state.
    let mut running = Cluster::of('b', Setup::Normal);
    for command in ["state 7: b c*", "peers bc", "state 6: a c* b", "peers bcd", "peers b"] {
        running.act(command);
    }
    for mut peer in [restarted, running] {
        assert_eq!(peer.request(alone(false)), Err(Refusal::MayLoseWrites));
        assert_eq!(peer.request(alone(true)), Ok(()));
        assert_eq!(peer.text(), "8: b! -a, primary alone");
        assert_eq!(peer.peer.view().waiting, None);
    }
}

#[test]
fn a_peer_without_data_starts_another_origin_and_only_with_consent() {
    let alone = |accept_loss| Request::Alone { accept_loss };
    let mut empty = Cluster::of('b', Setup::Growing);
    empty.database = Database::default();
    empty.report();
    check(&mut empty, &[("peers b, state 1: a!", "1: a!, stopped")]);
    assert_eq!(empty.request(alone(false)), Err(Refusal::NoData));
    assert_eq!(empty.request(alone(true)), Ok(()));
    assert_eq!(empty.text(), "2: b! -a, primary alone");
    assert_eq!(empty.state.1.unwrap().origin.unwrap(), "b.2");
}

#[test]
fn data_is_not_replaced_by_that_of_a_primary_that_started_empty() {
    // The second state was written by a version without origins, the third after discoverd had lost the first.
    for (text, origin) in [("5: b! a", Some("b.2")), ("5: b! a", None), ("1: b! a", Some("b.1"))] {
        let mut old = Cluster::of('a', Setup::Growing);
        check(&mut old, &[("peers a", "1: a!, primary alone")]);
        let foreign = State { origin: origin.map(str::to_owned), ..state(text) };
        old.put(foreign.clone());
        check(&mut old, &[("peers ba, wait", &format!("{text}, stopped"))]);
        assert_eq!(old.peer.view().waiting, Some(crate::Waiting::OtherData));
        assert_eq!(old.request(Request::Alone { accept_loss: true }), Ok(()));
        assert_eq!(old.text(), format!("{}: a! b, primary alone", foreign.generation + 1));
        assert_eq!(old.state.1.unwrap().origin.unwrap(), "");
    }
}

#[test]
fn a_former_singleton_follows_a_copy_of_its_own_data() {
    let mut old = Cluster::of('a', Setup::Growing);
    check(&mut old, &[("peers a", "1: a!, primary alone")]);
    check(&mut old, &[("state 2: b! a, peers ba", "2: b! a, follows b")]);
}

struct Cluster {
    peer: Peer,
    name: char,
    setup: Setup,
    /// What is stored in discoverd.
    state: (u64, Option<State>),
    database: Database,
    mode: Option<Mode>,
    now: Mono,
    loses_answers: bool,
    /// The reason of freezes in states.
    freeze: &'static str,
}

impl Cluster {
    fn of(name: char, setup: Setup) -> Self {
        let database =
            Database { has_data: true, online: true, position: Some(10), ..Database::default() };
        let config = Config {
            me: member(name),
            host: host(name),
            setup,
            generation: 0,
            has_data: false,
            origin: String::new(),
        };
        let mut cluster = Self {
            peer: Peer::new(config),
            name,
            setup,
            state: (0, None),
            database,
            mode: None,
            now: Mono::ZERO,
            loses_answers: false,
            freeze: "cluster started in singleton mode",
        };
        cluster.report();
        cluster.tell(Event::StateRead { index: 0, state: None });
        cluster
    }

    /// The same peer with this generation and data on its volume.
    fn restart(&mut self, generation: u64, has_data: bool) {
        let me = member(self.name);
        self.peer = Peer::new(Config {
            me,
            host: host(self.name),
            setup: self.setup,
            generation,
            has_data,
            origin: String::new(),
        });
        self.report();
        self.tell(Event::StateRead { index: 0, state: None });
    }

    fn act(&mut self, command: &str) {
        let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
        match verb {
            "peers" => self.tell(Event::PeersChanged(peers(rest))),
            "state" => {
                let mut state = state(rest);
                if let Some(freeze) = &mut state.freeze {
                    freeze.reason = self.freeze.to_owned();
                }
                self.put(state);
            }
            "unfreeze" => {
                let state = self.state.1.clone().unwrap();
                self.put(State { freeze: None, ..state });
            }
            "copied" => {
                self.database.copies = rest.chars().map(id).collect();
                self.report();
            }
            "behind" => {
                self.database.position = None;
                self.report();
            }
            "caught" => {
                self.database.position = Some(20);
                self.report();
            }
            "wait" => {
                self.now = self.now + Duration::from_secs(11);
                self.peer.handle_timeout(self.now, Wall::EPOCH);
                self.settle();
            }
            _ => panic!("no such step: {command}"),
        }
    }

    /// Another peer writes the state.
    fn put(&mut self, state: State) {
        self.state = (self.state.0 + 1, Some(state));
        let (index, state) = self.state.clone();
        self.tell(Event::StateRead { index, state });
    }

    fn report(&mut self) {
        self.tell(Event::DatabaseReported(self.database.clone()));
    }

    fn request(&mut self, request: Request) -> Result<(), Refusal> {
        let answer = self.peer.request(request, self.now, Wall::EPOCH);
        self.settle();
        answer
    }

    fn tell(&mut self, event: Event) {
        self.peer.handle(event, self.now, Wall::EPOCH);
        self.settle();
    }

    fn settle(&mut self) {
        while let Some(effect) = self.peer.poll_effect() {
            match effect {
                Effect::Configure(configuration) => {
                    self.database.configuration = configuration.number;
                    // A sync that was connected stays so. All others have to connect again.
                    let state = self.state.1.as_ref().filter(|state| state.synced);
                    let sync = state.and_then(|state| state.sync.as_ref()).map(|sync| &sync.peer);
                    self.database.copies.retain(|peer| Some(peer) == sync);
                    self.mode = Some(configuration.mode);
                    self.report();
                }
                Effect::WriteState { expected, state } => self.write(expected, state),
                Effect::ReadState => {
                    let (index, state) = self.state.clone();
                    self.tell(Event::StateRead { index, state });
                }
            }
        }
    }

    fn write(&mut self, expected: u64, state: State) {
        let accepted = expected == self.state.0;
        if accepted {
            self.state = (expected + 1, Some(state));
        }
        self.tell(match accepted {
            _ if self.loses_answers => Event::WriteLost,
            true => Event::StateWritten { index: expected + 1 },
            false => Event::WriteRefused,
        });
    }

    fn text(&self) -> String {
        let state = self.state.1.as_ref().map_or("none".to_owned(), state_text);
        format!("{state}, {}", self.mode.as_ref().map_or("none".to_owned(), mode_text))
    }
}

fn id(name: char) -> PeerId {
    PeerId::new(name)
}

fn host(name: char) -> Option<String> {
    Some(name.to_lowercase().to_string())
}

fn member(name: char) -> Member {
    Member { peer: id(name), instance: format!("{name}:5432") }
}

/// Reads `ab?c`: b is not ready.
fn peers(text: &str) -> Vec<Instance> {
    let names = text.char_indices().filter(|(_, name)| *name != '?');
    let ready = |at: usize| !text[at + 1..].starts_with('?');
    names
        .map(|(at, name)| Instance { member: member(name), host: host(name), ready: ready(at) })
        .collect()
}

fn state(text: &str) -> State {
    let (generation, chain) = text.split_once(": ").unwrap();
    let frozen = chain.strip_suffix(" frozen");
    let mut words: Vec<&str> = frozen.unwrap_or(chain).split(' ').collect();
    let name = |word: &str| member(word.trim_matches(['!', '*', '-']).parse().unwrap());
    let primary = words.remove(0);
    let (deposed, mut others): (Vec<&str>, Vec<&str>) =
        words.into_iter().partition(|word| word.starts_with('-'));
    let singleton = primary.ends_with('!');
    let sync = (!singleton && !others.is_empty()).then(|| others.remove(0));
    State {
        generation: generation.parse().unwrap(),
        freeze: frozen.map(|_| Freeze { at: Wall::EPOCH, reason: String::new() }),
        singleton,
        init_wal: 5,
        primary: name(primary),
        sync: sync.map(name),
        asyncs: others.into_iter().map(name).collect(),
        deposed: deposed.into_iter().map(name).collect(),
        synced: sync.is_some_and(|sync| sync.ends_with('*')),
        successor: None,
        change: None,
        origin: Some(String::new()),
    }
}

fn state_text(state: &State) -> String {
    let name = |member: &Member| member.peer.to_string();
    let mut text = format!("{}: {}", state.generation, name(&state.primary));
    text += if state.singleton { "!" } else { "" };
    if let Some(sync) = &state.sync {
        text += &format!(" {}{}", name(sync), if state.synced { "*" } else { "" });
    }
    text.extend(state.asyncs.iter().map(|member| format!(" {}", name(member))));
    text.extend(state.deposed.iter().map(|member| format!(" -{}", name(member))));
    text + if state.freeze.is_some() { " frozen" } else { "" }
}

fn mode_text(mode: &Mode) -> String {
    match mode {
        Mode::Stopped => "stopped".to_owned(),
        Mode::Detached => "detached".to_owned(),
        Mode::Standby { upstream } => format!("follows {}", upstream.peer),
        Mode::Primary { acknowledge, writable } => {
            let how = match acknowledge {
                Acknowledge::Alone => "alone".to_owned(),
                Acknowledge::With(sync) => format!("with {}", sync.peer),
            };
            format!("primary {how}{}", if *writable { "" } else { ", read-only" })
        }
    }
}
