//! The platform's accounts. Each server creates them at its start, and they are not replicated.

use appliance_provider::Secret;
use sha2::{Digest as _, Sha256};

use crate::wire::password_hash;

/// The provider's account. It cannot write to a read-only server.
pub(crate) const ADMIN: &str = "flynn";
/// The account of the driver in the server's own job.
pub(crate) const DRIVER: &str = "flynn_driver";
/// The account of asynchronous replicas.
pub(crate) const REPLICA: &str = "flynn_replica";
/// The only account with which a replica confirms commits.
pub(crate) const SYNC: &str = "flynn_sync";

/// The prefix of the account that dumps a resource. Unlike these, it is replicated.
pub(crate) const DUMPER: &str = "dump";
/// What the name of a resource's read-only login adds to that of its owner. It is replicated too.
pub(crate) const READER: &str = "_read";
/// The same for the login of consoles.
pub(crate) const CONSOLE: &str = "_console";

/// The privileges that the disk guard revokes while the disk is nearly full.
pub(crate) const GROWING: &str = "INSERT, UPDATE, CREATE, ALTER, INDEX, CREATE TEMPORARY TABLES";

/// A password for one purpose. Replication allows 32 characters.
pub(crate) fn derive(password: &Secret, purpose: &str) -> String {
    hex::encode(&Sha256::digest(format!("{purpose}:{}", password.0))[..16])
}

/// The password of [`SYNC`] while this peer is the sync of this generation.
pub(crate) fn sync_password(password: &Secret, id: &str, generation: u64) -> String {
    derive(password, &format!("{SYNC}:{id}:{generation}"))
}

/// The statements that a server runs before it accepts connections.
pub(crate) fn init_sql(password: &Secret) -> String {
    let (admin, replica) = (password_hash(&password.0), password_hash(&derive(password, REPLICA)));
    format!(
        "SET sql_log_bin = 0;
CREATE OR REPLACE USER {DRIVER}@'127.0.0.1' IDENTIFIED BY PASSWORD '{admin}';
GRANT ALL ON *.* TO {DRIVER}@'127.0.0.1';
CREATE OR REPLACE USER {ADMIN} IDENTIFIED BY PASSWORD '{admin}';
GRANT ALL ON *.* TO {ADMIN} WITH GRANT OPTION;
REVOKE READ_ONLY ADMIN ON *.* FROM {ADMIN};
CREATE OR REPLACE USER {REPLICA} IDENTIFIED BY PASSWORD '{replica}';
CREATE OR REPLACE USER {SYNC} IDENTIFIED BY PASSWORD '{replica}' ACCOUNT LOCK;
GRANT REPLICATION SLAVE ON *.* TO {REPLICA}, {SYNC};
CREATE DATABASE IF NOT EXISTS flynn;
CREATE TABLE IF NOT EXISTS flynn.resources (name CHAR(32) PRIMARY KEY, owner CHAR(32) NOT NULL, \
removed_at BIGINT, restores BIGINT NOT NULL DEFAULT 0, pending_swap LONGTEXT);
"
    )
}
