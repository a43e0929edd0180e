//! Keeps one app from filling the server's disk.
//!
//! When only the reserve is left, old binary logs are deleted, and the user of each database that keeps growing loses
//! the privileges that add data until there is free space again. It can still read, delete and drop.

use std::collections::BTreeMap;
use std::time::Duration;

use appliance_driver::disk::{self, Space};

use super::data::Data;
use super::{Config, LOCALHOST};
use crate::accounts::{ADMIN, DUMPER, GROWING};
use crate::wire::{Connection, SqlError, identifier};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// With enough space, the server is queried after this many checks: it may have become the primary.
const IDLE_CHECKS: u32 = 60;
/// How many bytes of the reserve one database may take.
const ALLOWANCE: u64 = 16 << 20;

pub(super) async fn run(config: Config, data: Data) {
    let (mut sizes, mut idle) = (BTreeMap::new(), 0);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Ok(space) = Space::of(&config.volume) else { continue };
        idle = (idle + 1) % IDLE_CHECKS;
        if space == Space::Enough && sizes.is_empty() && idle > 0 {
            continue;
        }
        if let Err(error) = check(&config, &data, space, &mut sizes).await {
            tracing::debug!(%error, "cannot check database sizes");
        }
    }
}

/// `sizes` has the smallest size of each database since the reserve was reached.
async fn check(
    config: &Config,
    data: &Data,
    space: Space,
    sizes: &mut BTreeMap<String, u64>,
) -> Result<(), SqlError> {
    let mut server = Connection::open(LOCALHOST, config.port, ADMIN, &config.password.0).await?;
    // A user who can only read is not restricted, and must not get more when restrictions are lifted.
    let grants = format!(
        "SELECT Db, User, Insert_priv FROM mysql.db WHERE User NOT LIKE '{DUMPER}%' \
         AND 'Y' IN (Insert_priv, Delete_priv) AND NOT @@read_only"
    );
    let grants = server.query(&grants).await?;
    if space == Space::Little {
        // A restriction from before a restart must be lifted promptly too.
        let restricted = grants.iter().filter(|grant| grant.at(2) == "N");
        let names = Vec::from_iter(restricted.map(|grant| grant.at(0).to_owned()));
        for name in &names {
            sizes.entry(name.clone()).or_insert(u64::MAX);
        }
        // The rows that a user deletes to free space are written to these logs.
        return if names.is_empty() { Ok(()) } else { delete_logs(&mut server).await };
    }
    let is_full = space == Space::Reserve;
    for grant in grants {
        let (name, is_restricted) = (grant.at(0), grant.at(2) == "N");
        let (database, user) = (identifier(name), identifier(grant.at(1)));
        let statement = if is_full {
            let size = disk::usage(&data.path("data").join(name));
            let smallest = sizes.entry(name.to_owned()).or_insert(size);
            *smallest = size.min(*smallest);
            if is_restricted || size - *smallest <= ALLOWANCE {
                continue;
            }
            tracing::warn!(
                database = name,
                size,
                "the disk is nearly full: restricting a growing database"
            );
            format!("REVOKE {GROWING} ON {database}.* FROM {user}")
        } else if is_restricted {
            tracing::info!(database = name, "the disk has free space again: lifting a restriction");
            format!("GRANT {GROWING} ON {database}.* TO {user}")
        } else {
            continue;
        };
        server.execute(statement).await?;
        // Only new sessions get the changed privileges.
        server.execute(format!("KILL USER {user}")).await?;
    }
    if is_full {
        return delete_logs(&mut server).await;
    }
    sizes.clear();
    Ok(())
}

/// Files that a connected replica still reads are kept.
async fn delete_logs(server: &mut Connection) -> Result<(), SqlError> {
    server.execute("PURGE BINARY LOGS BEFORE NOW()").await
}
