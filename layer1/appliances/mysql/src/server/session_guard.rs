//! Closes a replica's sessions when it applies a new password: those of the user, and those of other apps in its database.
//!
//! The provider does this on the primary. A replica may be unreachable or behind at that time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::data::Data;
use super::{Config, LOCALHOST};
use crate::accounts::{ADMIN, CONSOLE, READER};
use crate::wire::{Connection, SqlError};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(config: Config, data: Data) {
    let (mut known, mut was_replica) = (BTreeMap::new(), false);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A promotion applies the rest of the log, so one more check follows it.
        let is_replica = !data.is_primary();
        if is_replica || was_replica {
            match check(&config, &data, &known).await {
                Ok(passwords) => (known, was_replica) = (passwords, is_replica),
                Err(error) => tracing::debug!(%error, "cannot check for new passwords"),
            }
        }
    }
}

/// Returns the password hash of each app's user and further logins. On a replica, one that is not `known` is new.
async fn check(
    config: &Config,
    data: &Data,
    known: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, SqlError> {
    let mut server = Connection::open(LOCALHOST, config.port, ADMIN, &config.password.0).await?;
    let mut passwords = BTreeMap::new();
    let query = format!(
        "SELECT User, authentication_string, name, BINARY User = owner FROM flynn.resources \
         JOIN mysql.user ON BINARY User IN (owner, CONCAT(owner, '{READER}'), CONCAT(owner, '{CONSOLE}'))"
    );
    for row in server.query(&query).await? {
        let (user, hash) = (row.at(0), row.at(1));
        let is_new = known.get(user).map_or_else(|| !data.is_primary(), |old| old != hash);
        if is_new {
            server.execute(format!("KILL USER `{user}`")).await?;
        }
        if is_new && row.at(3) == "1" {
            let visitors = format!(
                "SELECT DISTINCT user FROM information_schema.processlist \
                 WHERE db = '{}' AND user <> '{user}' AND user REGEXP '^[0-9a-f]{{32}}$'",
                row.at(2)
            );
            for visitor in server.query(&visitors).await? {
                server.execute(format!("KILL USER `{}`", visitor.at(0))).await?;
            }
        }
        passwords.insert(user.to_owned(), hash.to_owned());
    }
    for removed in known.keys().filter(|user| !passwords.contains_key(*user)) {
        server.execute(format!("KILL USER `{removed}`")).await?;
    }
    Ok(passwords)
}
