//! The rules of the chain, as functions from a state and what is there to the next state.
//!
//! Three rules keep acknowledged writes. A peer other than the primary changes the state only if it is the sync
//! and `synced` is set. The primary sets `synced` only while it acknowledges nothing without this sync, and after
//! the sync had everything from before. And whoever takes over has stopped replicating from the old primary
//! first, so that the old primary can acknowledge nothing any more.
//!
//! A peer on the primary's host is never chosen as the sync, because one disk would hold both copies of a write.

use std::collections::BTreeSet;

use kit_clock::Wall;

use crate::event::{Database, Instance};
use crate::peer::{Config, Setup};
use crate::request::Refusal;
use crate::state::{Change, Freeze, Member, PeerId, Role, State};
use crate::view::Waiting;

/// The reason of the freeze with which a singleton begins. Peers with another setup ignore such a freeze.
const SINGLETON: &str = "cluster started in singleton mode";

/// How many other hosts with a peer a growing cluster needs until one of them has to confirm writes.
const GROWN: usize = 2;

/// What a peer knows beside the state.
pub(crate) struct Situation<'a> {
    pub(crate) config: &'a Config,
    pub(crate) peers: &'a [Instance],
    pub(crate) database: &'a Database,
    /// As the primary: the peer without which nothing is acknowledged now.
    pub(crate) acknowledges_with: Option<&'a PeerId>,
    /// As the primary: the sync is there but did not replicate for a while.
    pub(crate) sync_lapsed: bool,
    pub(crate) now: Wall,
}

impl Situation<'_> {
    fn me(&self) -> &Member {
        &self.config.me
    }

    /// The present instance of a peer.
    fn present(&self, peer: &PeerId) -> Option<&Instance> {
        self.peers.iter().find(|instance| instance.member.peer == *peer)
    }

    fn ready(&self, peer: &PeerId) -> Option<&Member> {
        self.present(peer).filter(|instance| instance.ready).map(|instance| &instance.member)
    }

    /// A ready peer that may be this peer's sync.
    fn ready_elsewhere(&self, peer: &PeerId) -> Option<&Member> {
        self.ready(peer).filter(|_| !self.shares_host(peer))
    }

    fn shares_host(&self, peer: &PeerId) -> bool {
        self.present(peer).is_some_and(|instance| shares_host(self.config, instance))
    }

    /// How many hosts other than this peer's run one of these members.
    fn count_other_hosts(&self, members: &[Member]) -> usize {
        let present = members.iter().filter_map(|member| self.present(&member.peer));
        let elsewhere = present.filter(|instance| !shares_host(self.config, instance));
        let hosts = elsewhere.map(|one| one.host.as_deref().unwrap_or(one.member.peer.as_str()));
        hosts.collect::<BTreeSet<_>>().len()
    }

    /// The present members of a list, under their present instances.
    fn all_present<'b>(&'b self, members: &'b [Member]) -> impl Iterator<Item = &'b Member> {
        members.iter().filter_map(|member| self.present(&member.peer)).map(|there| &there.member)
    }

    fn change(&self, reason: String, failover: bool) -> Option<Change> {
        Some(Change { at: self.now, reason, failover })
    }

    /// The origin of the data if this peer becomes the primary of `generation`.
    fn origin(&self, generation: u64) -> Option<String> {
        let empty = || format!("{}.{generation}", self.me().peer);
        Some(if self.database.has_data { self.config.origin.clone() } else { empty() })
    }
}

fn shares_host(config: &Config, other: &Instance) -> bool {
    config.host.is_some() && config.host == other.host
}

/// The first state of a cluster, if this peer has to write it.
pub(crate) fn first_state(situation: &Situation<'_>) -> Option<State> {
    let (config, peers) = (situation.config, situation.peers);
    let first = peers.first().is_some_and(|peer| peer.member.peer == config.me.peer);
    // A volume with a copy alone may lack writes, and must not begin anything.
    let may = config.has_data || (first && config.generation == 0);
    let others = peers.iter().map(|peer| &peer.member).filter(|peer| peer.peer != config.me.peer);
    let mut others: Vec<Member> = others.cloned().collect();
    let singleton = config.setup != Setup::Normal;
    let sync = others.iter().position(|other| !singleton && !situation.shares_host(&other.peer));
    if !may || (sync.is_none() && !singleton) {
        return None;
    }
    if singleton {
        others.clear();
    }
    let freeze = Freeze { at: situation.now, reason: SINGLETON.to_owned() };
    Some(State {
        generation: config.generation + 1,
        freeze: (config.setup == Setup::Singleton).then_some(freeze),
        singleton,
        init_wal: 0,
        primary: config.me.clone(),
        sync: sync.map(|at| others.remove(at)),
        asyncs: others,
        deposed: Vec::new(),
        synced: false,
        successor: None,
        change: None,
        origin: situation.origin(config.generation + 1),
    })
}

/// The state that the primary wants instead of this one.
pub(crate) fn next_state(state: &State, situation: &Situation<'_>) -> Option<State> {
    let stays = frozen(state, situation).is_some()
        || (state.singleton && situation.config.setup == Setup::Singleton);
    if stays {
        let primary = situation.me().clone();
        return Some(State { primary, ..state.clone() }).filter(|next| next != state);
    }
    let next = next_generation(state, situation);
    next.or_else(|| Some(same_generation(state, situation)).filter(|next| next != state))
}

/// The reason of a freeze that holds for this peer.
fn frozen<'a>(state: &'a State, situation: &Situation<'_>) -> Option<&'a str> {
    let freeze = state.freeze.as_ref()?;
    let outgrown =
        state.singleton && freeze.reason == SINGLETON && situation.config.setup != Setup::Singleton;
    (!outgrown).then_some(freeze.reason.as_str())
}

/// A new sync for the primary, if it needs one.
fn next_generation(state: &State, situation: &Situation<'_>) -> Option<State> {
    if !situation.database.online {
        return None;
    }
    let mut ready =
        state.asyncs.iter().filter_map(|member| situation.ready_elsewhere(&member.peer));
    if state.singleton {
        let enough = if situation.config.setup == Setup::Growing { GROWN } else { 1 };
        if situation.count_other_hosts(&state.asyncs) < enough {
            return None;
        }
        let copied = |member: &&Member| situation.database.copies.contains(&member.peer);
        let sync = ready.find(copied)?;
        return Some(with_sync(
            state,
            sync,
            "another peer finished copying the data".to_owned(),
            situation,
        ));
    }
    let old = state.sync.as_ref()?;
    if let Some(wanted) = state.successor.as_ref().filter(|wanted| **wanted != old.peer)
        && let Some(sync) = ready.clone().find(|member| member.peer == *wanted)
    {
        let reason = "an operator requested this sync as the next primary".to_owned();
        return Some(with_sync(state, sync, reason, situation));
    }
    let reason = match situation.present(&old.peer) {
        None => format!("the sync {} was gone", old.peer),
        Some(_) if situation.sync_lapsed => format!("the sync {} did not replicate", old.peer),
        Some(_) if situation.shares_host(&old.peer) => {
            format!("the sync {} was on the primary's host", old.peer)
        }
        Some(_) => return None,
    };
    let sync = ready.next()?;
    Some(with_sync(state, sync, reason, situation))
}

/// The next generation of the same primary. The old sync goes to the end of the chain if it is there.
fn with_sync(state: &State, sync: &Member, reason: String, situation: &Situation<'_>) -> State {
    let others = situation.all_present(&state.asyncs).filter(|member| member.peer != sync.peer);
    let old = situation.all_present(state.sync.as_slice());
    let last_failover = state.change.as_ref().filter(|change| change.failover);
    State {
        generation: state.generation + 1,
        freeze: None,
        singleton: false,
        init_wal: situation.database.position.unwrap_or_default().max(state.init_wal),
        primary: situation.me().clone(),
        sync: Some(sync.clone()),
        asyncs: others.chain(old).cloned().collect(),
        deposed: state.deposed.clone(),
        synced: false,
        successor: state.successor.clone(),
        change: last_failover.cloned().or_else(|| situation.change(reason, false)),
        origin: state.origin.clone(),
    }
}

/// The same primary and sync with the peers that are there now.
fn same_generation(state: &State, situation: &Situation<'_>) -> State {
    let mut next = state.clone();
    next.freeze = None;
    next.primary = situation.me().clone();
    if let Some(sync) = &mut next.sync {
        if let Some(there) = situation.present(&sync.peer) {
            *sync = there.member.clone();
        }
        let has_all = situation.database.copies.contains(&sync.peer);
        next.synced |= has_all && situation.acknowledges_with == Some(&sync.peer);
    }
    next.asyncs = situation.all_present(&state.asyncs).cloned().collect();
    add_newcomers(&mut next, situation);
    let wanted = next.successor.take();
    next.successor =
        wanted.filter(|peer| *peer != next.primary.peer && situation.present(peer).is_some());
    next
}

/// Puts peers without a place to the end of the chain. A former primary that returned is one of them: it discards
/// what nobody acknowledged.
fn add_newcomers(state: &mut State, situation: &Situation<'_>) {
    state.deposed.retain(|member| situation.present(&member.peer).is_none());
    for there in situation.peers {
        if state.role_of(&there.member.peer) == Role::Unassigned {
            state.asyncs.push(there.member.clone());
        }
    }
}

/// The state with which a sync that waits for a third peer lets newcomers copy its data.
pub(crate) fn with_newcomers(state: &State, situation: &Situation<'_>) -> Option<State> {
    let is_sync = state.role_of(&situation.me().peer) == Role::Sync && state.synced;
    let leaderless = situation.present(&state.primary.peer).is_none();
    if !is_sync || !leaderless || frozen(state, situation).is_some() {
        return None;
    }
    let mut next = state.clone();
    add_newcomers(&mut next, situation);
    Some(next).filter(|next| next != state)
}

/// The state with which a sync takes over, if it has to.
pub(crate) fn takeover(state: &State, situation: &Situation<'_>) -> Option<State> {
    let me = situation.me();
    let is_sync = state.role_of(&me.peer) == Role::Sync;
    let has_all = state.synced && situation.database.position? >= state.init_wal;
    if !is_sync || !has_all || !situation.database.online || frozen(state, situation).is_some() {
        return None;
    }
    let wanted = state.successor.as_ref() == Some(&me.peer);
    let old = situation.present(&state.primary.peer).map(|there| &there.member);
    let reason = match old {
        None => format!("the primary {} was gone", state.primary.peer),
        Some(_) if wanted => "requested by an operator".to_owned(),
        Some(_) => return None,
    };
    let ready = state.asyncs.iter().find_map(|member| situation.ready_elsewhere(&member.peer));
    let sync = ready.or(old.filter(|old| !situation.shares_host(&old.peer)))?;
    let others = situation.all_present(&state.asyncs).filter(|member| member.peer != sync.peer);
    let mut next = lead(state, situation, reason);
    next.deposed.retain(|member| member.peer != sync.peer);
    next.sync = Some(sync.clone());
    next.asyncs = others.cloned().collect();
    Some(next)
}

/// The state in which this peer goes on as the only one.
pub(crate) fn alone(state: &State, situation: &Situation<'_>) -> State {
    let reason = "an operator let this peer continue alone".to_owned();
    let next = lead(state, situation, reason);
    State { singleton: true, origin: situation.origin(next.generation), ..next }
}

/// A new generation with this peer as the primary, and no others yet.
fn lead(state: &State, situation: &Situation<'_>, reason: String) -> State {
    let me = situation.me();
    let old = [&state.primary].into_iter().filter(|old| old.peer != me.peer);
    let failover = state.primary.peer != me.peer;
    State {
        generation: state.generation + 1,
        freeze: None,
        singleton: false,
        init_wal: situation.database.position.unwrap_or(state.init_wal),
        primary: me.clone(),
        sync: None,
        asyncs: Vec::new(),
        deposed: state
            .deposed
            .iter()
            .filter(|old| old.peer != me.peer)
            .chain(old)
            .cloned()
            .collect(),
        synced: false,
        successor: None,
        change: situation.change(reason, failover),
        origin: state.origin.clone(),
    }
}

/// The state that names the next primary.
pub(crate) fn designate(
    state: &State,
    to: Option<PeerId>,
    situation: &Situation<'_>,
) -> Result<State, Refusal> {
    if let Some(reason) = frozen(state, situation) {
        return Err(Refusal::Frozen(reason.to_owned()));
    }
    if state.primary.peer != situation.me().peer {
        return Err(Refusal::NotPrimary(state.primary.peer.clone()));
    }
    let sync = state.sync.as_ref().ok_or(Refusal::NoOther)?;
    let to = to.unwrap_or_else(|| sync.peer.clone());
    if to == state.primary.peer {
        return Err(Refusal::IsPrimary(to));
    }
    let listed = matches!(state.role_of(&to), Role::Sync | Role::Async(_));
    if !listed || situation.ready(&to).is_none() {
        return Err(Refusal::NotReady(to));
    }
    if situation.shares_host(&to) {
        return Err(Refusal::SameHost(to));
    }
    Ok(State { successor: Some(to), ..state.clone() })
}

/// Whether this peer may go on without the others.
pub(crate) fn may_go_on_alone(
    state: &State,
    accept_loss: bool,
    situation: &Situation<'_>,
) -> Result<(), Refusal> {
    if let Some(reason) = frozen(state, situation) {
        return Err(Refusal::Frozen(reason.to_owned()));
    }
    let me = &situation.me().peer;
    let other = |member: &Member| member.peer != *me && situation.ready(&member.peer).is_some();
    let has_all = match state.role_of(me) {
        Role::Primary if state.singleton => return Err(Refusal::IsPrimary(me.clone())),
        Role::Primary => true,
        Role::Sync => state.synced,
        Role::Async(_) | Role::Unassigned | Role::Deposed | Role::Unknown => false,
    };
    // Whoever has everything must do it, as long as he is there.
    let better = other(&state.primary) || (state.synced && state.sync.iter().any(other));
    let can_be_sync = |member: &Member| situation.ready_elsewhere(&member.peer).is_some();
    if better || (has_all && state.asyncs.iter().any(can_be_sync)) {
        return Err(Refusal::NotAlone);
    }
    if !accept_loss && !situation.database.has_data {
        return Err(Refusal::NoData);
    }
    if has_all || accept_loss { Ok(()) } else { Err(Refusal::MayLoseWrites) }
}

/// What a peer waits for in this state.
pub(crate) fn waiting(state: &State, config: &Config, peers: &[Instance]) -> Option<Waiting> {
    let there = |member: &Member| peers.iter().any(|peer| peer.member.peer == member.peer);
    let ready =
        |member: &Member| peers.iter().any(|peer| peer.ready && peer.member.peer == member.peer);
    let frozen = || state.freeze.as_ref().map(|freeze| Waiting::Frozen(freeze.reason.clone()));
    let can_be_sync = |member: &Member| {
        let is_it = |peer: &&Instance| peer.member.peer == member.peer;
        peers.iter().find(is_it).is_some_and(|peer| peer.ready && !shares_host(config, peer))
    };
    match state.role_of(&config.me.peer) {
        Role::Primary if state.singleton => None,
        Role::Primary if state.synced && state.sync.iter().any(ready) => None,
        Role::Primary if state.sync.iter().any(there) => Some(Waiting::Sync),
        Role::Primary => frozen().or(Some(Waiting::OtherPeer)),
        Role::Sync | Role::Async(_) if there(&state.primary) => None,
        Role::Sync if !state.synced => Some(Waiting::Primary),
        Role::Sync if state.asyncs.iter().any(can_be_sync) => frozen(),
        Role::Sync => frozen().or(Some(Waiting::ThirdPeer)),
        Role::Async(_) if state.sync.iter().any(there) => None,
        Role::Async(_) => Some(Waiting::Primary),
        Role::Unassigned | Role::Deposed | Role::Unknown => Some(Waiting::Place),
    }
}
