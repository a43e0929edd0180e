//! The commands of the registry, its answers, and the events for watchers.

use std::sync::Arc;

use crate::{Election, Id, Instance, LogIndex, Meta, Name, Registration};

/// A change of the registry: one entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    AddService {
        service: Name,
        /// How its leader is elected.
        election: Election,
    },
    /// Removes a service with its instances, leader and metadata.
    RemoveService {
        service: Name,
    },
    /// Changes a service's metadata by compare-and-swap.
    SetMeta {
        service: Name,
        /// The new data: JSON text that the registry does not parse.
        data: Arc<str>,
        /// The index of the metadata that must be stored now; zero if there must be none.
        expected: LogIndex,
        /// The new leader, which is set in the same step.
        leader: Option<Id>,
    },
    /// Sets the leader of a service with manual election.
    SetLeader {
        service: Name,
        /// The instance, which need not exist yet.
        leader: Id,
    },
    /// Adds or updates an instance. Also used for heartbeats that must be in order with an expiry.
    AddInstance {
        service: Name,
        id: Id,
        /// Its address and metadata.
        registration: Registration,
    },
    RemoveInstance {
        service: Name,
        id: Id,
    },
    /// Removes instances whose leases have expired.
    Expire {
        instances: Vec<InstanceRef>,
    },
}

/// An instance at the time of its last write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstanceRef {
    pub service: Name,
    pub id: Id,
    /// The last write of the instance that the leader knew. If there is a newer one when an expiry
    /// is applied, the instance stays.
    pub touched: LogIndex,
}

/// The result of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The change was made.
    Done,
    /// The metadata is stored under this index.
    MetaStored(LogIndex),
}

/// Why a command was refused. The texts are part of the API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("discoverd: service {:?} already exists", .0.as_str())]
    ServiceExists(Name),
    /// The service does not exist or never had an instance.
    #[error("discoverd: service {:?} not found", .0.as_str())]
    ServiceNotFound(Name),
    /// Metadata to be created exists already.
    #[error("Service metadata for {:?} already exists, use index=n to set", .0.as_str())]
    MetaExists(Name),
    /// Metadata to be replaced does not exist.
    #[error("Service metadata for {:?} does not exist, use index=0 to set", .0.as_str())]
    MetaNotFound(Name),
    /// Metadata was changed by another client.
    #[error("Service metadata for {:?} exists, but wrong index provided", .0.as_str())]
    MetaChanged(Name),
    /// The service has no manual election.
    #[error("service leader election type is not manual")]
    NotManual,
}

/// A change for watchers. Applying a command returns them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Up(Name, Arc<Instance>),
    /// An instance has a new registration.
    Updated(Name, Arc<Instance>),
    /// An instance was removed; this is its last state.
    Down(Name, Arc<Instance>),
    /// The leader has changed; there may be none.
    Leader(Name, Option<Arc<Instance>>),
    Meta(Name, Meta),
}

impl Event {
    /// The service it is about.
    pub fn service(&self) -> &Name {
        match self {
            Self::Up(service, _)
            | Self::Updated(service, _)
            | Self::Down(service, _)
            | Self::Leader(service, _)
            | Self::Meta(service, _) => service,
        }
    }
}
