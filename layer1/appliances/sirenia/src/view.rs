//! What operators and tests may see of a peer.

use crate::{Configuration, Instance, PeerId, Role, State};

/// A peer's knowledge and condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Its place in the chain.
    pub role: Role,
    /// The newest state that it knows; `None` as long as there is none.
    pub state: Option<State>,
    /// The peers that are there; `None` until the first list arrived.
    pub peers: Option<Vec<Instance>>,
    /// The newest configuration of its database.
    pub configuration: Option<Configuration>,
    /// What it waits for.
    pub waiting: Option<Waiting>,
}

/// What has to happen before the cluster accepts writes, or before this peer has its place in it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Waiting {
    /// The driver did not report everything yet.
    #[error("the cluster state has not been read yet")]
    Discoverd,
    /// There is no cluster yet.
    #[error("waiting for a second peer to form the cluster")]
    SecondPeer,
    /// Another peer begins the cluster.
    #[error("waiting for peer {0} to initialize the cluster")]
    FirstPeer(PeerId),
    /// The volume was in a newer generation than the state in discoverd.
    #[error(
        "the state in discoverd has generation {read}, but this peer's data has generation {own}: the state was lost \
         or replaced, and this peer's data is left unchanged. To continue with this peer's data, run \
         `flynn pg failover --alone --accept-loss --to SERVER`"
    )]
    OlderState { read: u64, own: u64 },
    /// The volume's data is not what the primary's descends from.
    #[error(
        "the primary may have started with an empty database, so this peer does not follow it, and its data is left \
         unchanged. To return to this peer's data, run `flynn pg failover --alone --accept-loss --to SERVER`. To \
         discard it, scale the servers down, decommission its volume and scale up again"
    )]
    OtherData,
    /// The primary does not list it yet.
    #[error("waiting for the primary to add this peer to the chain")]
    Place,
    /// The state is frozen.
    #[error("the cluster is frozen: {0}")]
    Frozen(String),
    /// The sync still copies.
    #[error("the sync has not caught up yet; until then the database is read-only")]
    Sync,
    /// A primary without any other peer.
    #[error(
        "no peer on another host has a copy, so writes are not accepted: start another peer, or \
         continue without one with `flynn pg failover --alone`"
    )]
    OtherPeer,
    /// A sync without a primary, which has no third peer.
    #[error(
        "the primary is gone and no peer on another host is ready, so the database is read-only: start another peer, or \
         continue without one with `flynn pg failover --alone`"
    )]
    ThirdPeer,
    /// The primary is gone, and this peer may lack writes that it acknowledged.
    #[error(
        "the primary is gone, and its sync had not caught up: start the primary's host again, or accept the loss of \
         writes with `flynn pg failover --alone --accept-loss`"
    )]
    Primary,
}
