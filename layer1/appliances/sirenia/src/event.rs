//! What a peer is told, and what it asks for.

use std::collections::BTreeSet;

use crate::{Member, PeerId, State};

/// What happened to a peer or around it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "an event is handled at once and never stored")]
pub enum Event {
    /// The peers that are there, in the order of their first registration. Who does not answer is left out,
    /// although discoverd may still list it: an error costs a failover, never data.
    PeersChanged(Vec<Instance>),
    /// The state in discoverd and its index; `None` and 0 if there is none. A state that cannot be decoded is
    /// not reported: the peer must not take it for an empty one.
    StateRead { index: u64, state: Option<State> },
    /// The write was accepted and has this index.
    StateWritten { index: u64 },
    /// The write was refused: another one came first.
    WriteRefused,
    /// Nobody knows whether the write was or will be accepted.
    WriteLost,
    /// The database's condition, told after each change and at least once a second.
    DatabaseReported(Database),
}

/// A peer that is registered in discoverd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Who it is, and under which instance.
    pub member: Member,
    /// The host that it runs on. A peer whose host is unknown is assumed to have a host of its own.
    pub host: Option<String>,
    /// Whether its database runs and has all its data: a primary, a standby that replicates, a detached one. A
    /// peer that still copies the data is not ready.
    pub ready: bool,
}

/// The condition of a peer's own database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Database {
    /// The number of the newest configuration that is in force, with all that it promises; 0 before the first.
    pub configuration: u64,
    /// Whether the volume has a complete copy of the data, however old. It must be reported before the first state.
    pub has_data: bool,
    /// Whether it runs and answers.
    pub online: bool,
    /// How much of the log it has on its disk, measured while that configuration was in force.
    pub position: Option<u64>,
    /// Who replicates directly from it and has on disk all that it had itself at some moment since that
    /// configuration is in force.
    pub copies: BTreeSet<PeerId>,
}

/// What the driver has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Configure the database. A newer order replaces an older one; the driver repeats it until it succeeds.
    Configure(Configuration),
    /// Write the state if the present one has the index `expected` (0: there is none), and make its primary the
    /// leader of the service. There is exactly one answer: `StateWritten`, `WriteRefused` or `WriteLost`.
    WriteState { expected: u64, state: State },
    /// Read the state again.
    ReadState,
}

/// What the database has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// Counts the configurations of this process, from 1.
    pub number: u64,
    /// The generation from which it follows. The driver writes it to the volume before it carries anything out,
    /// and passes it to [`Config`](crate::Config) after a restart.
    pub generation: u64,
    /// The [`State::origin`] of the data that the volume has from now on. The driver keeps it like the generation.
    pub origin: String,
    /// How the database runs.
    pub mode: Mode,
}

/// How a database runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It does not run.
    Stopped,
    /// It accepts writes, if `writable` is set, and otherwise reads only.
    Primary { acknowledge: Acknowledge, writable: bool },
    /// It replicates, and discards whatever it has and `upstream` has not.
    Standby { upstream: Member },
    /// It runs as a standby that receives nothing more from anybody, not after a restart either.
    Detached,
}

/// When a primary acknowledges a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Acknowledge {
    /// At once: nobody else has a copy.
    Alone,
    /// Once this peer has it on its disk.
    With(Member),
}
