//! Closes a replica's sessions when it applies a new password or locks an account: those of the user, and those of other
//! apps in its database.
//!
//! The provider does this on the primary. A replica may be unreachable or behind at that time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::data::Data;
use super::{Config, LOCALHOST};
use crate::accounts::{ADMIN, CONSOLE, READER};
use crate::wire::{Connection, SqlError};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Account {
    password_hash: String,
    is_locked: bool,
}

pub(super) async fn run(config: Config, data: Data) {
    let (mut known, mut was_replica) = (BTreeMap::new(), false);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A promotion applies the rest of the log, so one more check follows it.
        let is_replica = !data.is_primary();
        if is_replica || was_replica {
            match check(&config, &data, &known).await {
                Ok(accounts) => (known, was_replica) = (accounts, is_replica),
                Err(error) => tracing::debug!(%error, "cannot check for changed accounts"),
            }
        }
    }
}

/// Returns the account of each app's user and further logins. On a replica, one that is not `known` is new.
async fn check(
    config: &Config,
    data: &Data,
    known: &BTreeMap<String, Account>,
) -> Result<BTreeMap<String, Account>, SqlError> {
    let mut server = Connection::open(LOCALHOST, config.port, ADMIN, &config.password.0).await?;
    let mut accounts = BTreeMap::new();
    let query = format!(
        "SELECT User, JSON_VALUE(Priv, '$.authentication_string'), name, BINARY User = owner, \
         JSON_CONTAINS(Priv, 'true', '$.account_locked') FROM flynn.resources \
         JOIN mysql.global_priv ON BINARY User IN (owner, CONCAT(owner, '{READER}'), CONCAT(owner, '{CONSOLE}'))"
    );
    for row in server.query(&query).await? {
        let user = row.at(0);
        let account = Account { password_hash: row.at(1).to_owned(), is_locked: row.at(4) == "1" };
        let is_revoked = match known.get(user) {
            Some(old) => {
                old.password_hash != account.password_hash || (account.is_locked && !old.is_locked)
            }
            None => !data.is_primary(),
        };
        if is_revoked {
            server.execute(format!("KILL USER `{user}`")).await?;
        }
        if is_revoked && row.at(3) == "1" {
            let visitors = format!(
                "SELECT DISTINCT user FROM information_schema.processlist \
                 WHERE db = '{}' AND user <> '{user}' AND user REGEXP '^[0-9a-f]{{32}}$'",
                row.at(2)
            );
            for visitor in server.query(&visitors).await? {
                server.execute(format!("KILL USER `{}`", visitor.at(0))).await?;
            }
        }
        accounts.insert(user.to_owned(), account);
    }
    for removed in known.keys().filter(|user| !accounts.contains_key(*user)) {
        server.execute(format!("KILL USER `{removed}`")).await?;
    }
    Ok(accounts)
}
