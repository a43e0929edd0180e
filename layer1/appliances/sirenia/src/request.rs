//! What operators ask of a peer.

use crate::PeerId;

/// A wish of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Make another peer the primary: this one, or else the sync. Only the primary takes this request.
    Failover { to: Option<PeerId> },
    /// Go on with this peer as the only one, because the others are lost.
    Alone {
        /// Also when it may lack acknowledged writes.
        accept_loss: bool,
    },
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The peer has not read the state yet, or there is none.
    #[error("this peer has not read the cluster state yet; try again in a few seconds")]
    NoState,
    /// The state must not change.
    #[error("the cluster is frozen: {0}")]
    Frozen(String),
    /// The state is being changed.
    #[error(
        "the cluster is already being reconfigured; check its status, and try again if necessary"
    )]
    Busy,
    /// Another peer takes this request.
    #[error("this peer is not the primary; send the request to {0}")]
    NotPrimary(PeerId),
    /// The primary acknowledges writes alone.
    #[error("no other peer has every write: a failover needs peers on three hosts")]
    NoOther,
    /// The wanted peer is unknown, absent, or still copies its data.
    #[error(
        "peer {0} is not ready to become the primary; the database's status lists those that are"
    )]
    NotReady(PeerId),
    /// The wanted peer would have to become the sync first, which a peer on the primary's host never does.
    #[error("peer {0} is on the primary's host: fail over to a peer on another host first")]
    SameHost(PeerId),
    /// The peer is the primary already.
    #[error("peer {0} is already the primary")]
    IsPrimary(PeerId),
    /// The chain works, so nobody has to go on alone.
    #[error("the cluster has other peers: use a failover")]
    NotAlone,
    /// The peer may lack acknowledged writes.
    #[error("this peer may be missing acknowledged writes; pass --accept-loss to continue with it")]
    MayLoseWrites,
    /// The peer has never received the data.
    #[error("this peer has no data; pass --accept-loss to continue with an empty database")]
    NoData,
}
