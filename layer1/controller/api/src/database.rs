//! The status and backups of a replicated database, which the controller relays from the appliance.

pub use appliance_api::{
    BaseBackup, DatabaseBackups, DatabaseChange, DatabaseCluster, DatabaseRestore,
    DatabaseRestoreRequest, DatabaseServer, RestoreDrill, ServerBackups,
};
