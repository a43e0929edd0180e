//! The state of a cluster, which all its peers share: the chain and its generation.

use std::fmt;

use kit_clock::Wall;

/// A peer's persistent id, which its volume keeps: a restarted job is the same peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(String);

impl PeerId {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A peer and its registration in discoverd, which a new job of the same peer replaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The id that stays.
    pub peer: PeerId,
    /// The id of its instance in discoverd, which stands for its address.
    pub instance: String,
}

/// The chain of a cluster. It is stored in discoverd and changed by compare-and-set only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// Counts the changes of primary and sync, from 1.
    pub generation: u64,
    /// Set while the state must not change.
    pub freeze: Option<Freeze>,
    /// The primary acknowledges writes by itself, because nobody else has a copy yet.
    pub singleton: bool,
    /// The position in the primary's log when the generation began.
    pub init_wal: u64,
    /// The peer that accepts writes.
    pub primary: Member,
    /// The peer that has every acknowledged write, once `synced` is set. Absent in a singleton only.
    pub sync: Option<Member>,
    /// Further peers. Each replicates from the one before it, the first from the sync.
    pub asyncs: Vec<Member>,
    /// Former primaries that did not return yet.
    pub deposed: Vec<Member>,
    /// The sync has all that was ever acknowledged, and nothing is acknowledged without it: it may take over.
    pub synced: bool,
    /// The peer that an operator wants as the primary.
    pub successor: Option<PeerId>,
    /// The last failover, or the last new sync if there was none.
    pub change: Option<Change>,
    /// Identifies the data. It changes only when a peer without data becomes the primary. Older versions wrote none.
    pub origin: Option<String>,
}

/// Why and since when a state must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Freeze {
    /// When it was frozen.
    pub at: Wall,
    /// The reason in words for operators.
    pub reason: String,
}

/// A change with which a generation began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// When it was decided.
    pub at: Wall,
    /// The reason in words for operators.
    pub reason: String,
    /// Whether another peer became the primary.
    pub failover: bool,
}

/// The place of a peer in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The state was not read yet.
    Unknown,
    /// Accepts writes of clients.
    Primary,
    /// Has every acknowledged write.
    Sync,
    /// The asynchronous replica at this place, from 0.
    Async(usize),
    /// Not in the state yet.
    Unassigned,
    /// Was the primary, and did not return yet.
    Deposed,
}

impl Role {
    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Primary => "primary",
            Self::Sync => "sync",
            Self::Async(_) => "async",
            Self::Unassigned => "unassigned",
            Self::Deposed => "deposed",
        }
    }
}

impl State {
    /// The role that this state gives to a peer.
    pub fn role_of(&self, peer: &PeerId) -> Role {
        let is = |member: &Member| member.peer == *peer;
        if is(&self.primary) {
            return Role::Primary;
        }
        if self.sync.as_ref().is_some_and(is) {
            return Role::Sync;
        }
        if let Some(place) = self.asyncs.iter().position(is) {
            return Role::Async(place);
        }
        if self.deposed.iter().any(is) { Role::Deposed } else { Role::Unassigned }
    }

    /// The peers from which the peer with this role may replicate, the one before it first.
    pub fn upstreams(&self, role: Role) -> Vec<&Member> {
        match role {
            Role::Sync => vec![&self.primary],
            Role::Async(place) => {
                let before = self.asyncs.iter().take(place).rev();
                before.chain(&self.sync).chain([&self.primary]).collect()
            }
            Role::Unknown | Role::Primary | Role::Unassigned | Role::Deposed => Vec::new(),
        }
    }

    /// The peer before the peer with this role.
    pub fn upstream(&self, role: Role) -> Option<&Member> {
        self.upstreams(role).first().copied()
    }

    /// The peer that replicates from the peer with this role.
    pub fn downstream(&self, role: Role) -> Option<&Member> {
        match role {
            Role::Primary => self.sync.as_ref().or_else(|| self.asyncs.first()),
            Role::Sync => self.asyncs.first(),
            Role::Async(place) => self.asyncs.get(place + 1),
            Role::Unknown | Role::Unassigned | Role::Deposed => None,
        }
    }
}
