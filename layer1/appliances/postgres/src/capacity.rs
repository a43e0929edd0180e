//! The two sizes of shared memory that a replica must not have smaller than its primary.

use appliance_api::limits;
use appliance_api::settings::MAX_LOCKS;
use appliance_driver::Tuning;

/// The connections of a team's server that are kept for its driver, its provider and its backups.
pub(crate) const TEAM_RESERVED_CONNECTIONS: u32 = 20;

/// `max_connections` and `max_locks_per_transaction`, which change only when a server starts.
///
/// A primary writes its values to the log. A replica that replays higher ones than it has copies them to its control
/// file, and then exits or stops replaying. So a replica runs with at least the control file's values, and a primary
/// with exactly those of its own configuration. A server that has others is restarted.
///
/// A deployment replaces the replicas first. Higher values need nothing else. With lower ones, the new replicas keep
/// the old values until one of them is promoted. That one restarts with the lower values, and the others do so when
/// they have replayed that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub connections: u32,
    pub locks: u32,
}

impl Capacity {
    /// What a shared server has by default.
    pub(crate) const SHARED: Self = Self { connections: 400, locks: 64 };

    /// What the server has as the primary.
    pub(crate) fn configured(tuning: &Tuning) -> Self {
        let default = tuning.memory.map_or(Self::SHARED, |memory| Self {
            connections: limits::postgres_connections(memory) + TEAM_RESERVED_CONNECTIONS,
            locks: limits::postgres_locks(memory),
        });
        let locks = tuning.settings.clone().remove(MAX_LOCKS).and_then(|it| it.try_into().ok());
        Self { locks: locks.unwrap_or(default.locks), ..default }
    }

    /// Raises the values to those in the bytes of `pg_control`.
    pub(crate) fn at_least(self, control: &[u8]) -> Self {
        // These are `MaxConnections` and `max_locks_per_xact` of `ControlFileData` in pg_control.h.
        let [connections, locks] = [180, 196].map(|offset| {
            let bytes = control.get(offset..).and_then(<[u8]>::first_chunk);
            bytes.map_or(0, |bytes| u32::from_ne_bytes(*bytes))
        });
        Self { connections: self.connections.max(connections), locks: self.locks.max(locks) }
    }
}
