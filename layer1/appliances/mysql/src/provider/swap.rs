//! Replaces all data of a database, although MariaDB can neither roll back DDL nor rename a database.
//!
//! The dump is loaded into a staging database, by a user who can access nothing else. Until it is complete, the
//! resource is untouched. Then the app is locked out and a [`Swap`] is recorded in `flynn.resources`. From there on the
//! restore is always finished, after a crash too: the database is emptied, the tables are moved into it, and the app is
//! let in. Only a reset discards a recorded swap.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use appliance_provider::{
    ApiError, Database, Progress, Result, Secret, empty_dump, failure, space,
};
use serde::{Deserialize, Serialize};

use super::load::{invalid, is_permanent, load};
use super::objects::{self, Object, not_restored};
use super::tables::{move_tables, tables};
use super::warnings::{Warnings, excerpt};
use super::{
    Databases, Defaults, SLOW, console, create_database, drop_database, find, is_restricted, reader,
};
use crate::accounts::DUMPER;
use crate::wire::{Connection, literal, password_hash};

/// The advice for a swap that is not finished.
pub(super) const WAY_OUT: &str = "if this persists, `flynn mysql reset` discards the restore, deletes all data and lets the app in";
/// The prefix of a staging database and its user. An underscore would be a wildcard in grants.
const STAGING: &str = "restore";
const WATCH_INTERVAL: Duration = Duration::from_secs(3);
/// How long a request tries again to finish a swap, which outlasts a failover. Other changes are refused meanwhile.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// A lock that is never released must not stop changes of the resource, or the recovery of others.
const LIMIT_LOCK_WAITS: &str = "SET lock_wait_timeout = 10, innodb_lock_wait_timeout = 10";
/// The limit for the definitions of all objects together. A [`Swap`] must fit into one statement and one result.
const MAX_DEFINITIONS: usize = 16 << 20;

/// A restore that has loaded its dump.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Swap {
    /// The hash of the app's password, which is replaced to lock the app out.
    password_hash: String,
    is_emptied: bool,
    /// Routines, views, triggers and events cannot be moved to another database.
    objects: Vec<Object>,
}

pub(super) fn staging_name(name: &str) -> String {
    format!("{STAGING}{name}")
}

/// Locks a resource against other changes until the connection closes. Returns false after `seconds`.
pub(super) async fn lock(server: &mut Connection, name: &str, seconds: u32) -> Result<bool> {
    Ok(server.row(&format!("SELECT GET_LOCK('{STAGING}{name}', {seconds})")).await?.at(0) == "1")
}

impl Databases {
    pub(super) async fn replace_data(
        &self,
        id: &str,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let (user, name) = Database::parse_id(id)?;
        let (staging, mut warnings) = (staging_name(&name), Warnings::default());
        let mut server = self.connect_for_change(&name).await?;
        find(&mut server, id, "1").await?;
        server.execute(format!("SET wait_timeout = {}", 30 * SLOW.as_secs())).await?;
        let staged = async {
            let objects = self.stage(&mut server, &name, dump, progress, &mut warnings).await?;
            progress.check_omissions(warnings.missing_objects())?;
            self.check_prepared_transactions(&name).await.map(|()| objects)
        };
        let objects = match staged.await {
            Ok(objects) => objects,
            Err(error) => {
                let is_full = is_restricted(&mut server, &staging).await.unwrap_or(false);
                // After a failure of this, `watch_restores` removes it.
                drop(drop_database(&mut server, &staging, &staging).await);
                return Err(if is_full { space::exhausted() } else { error });
            }
        };
        progress.set("replacing the tables");
        let has_objects = !objects.is_empty();
        let account = format!("SELECT authentication_string FROM mysql.user WHERE User = '{user}'");
        let password_hash = server.row(&account).await?.at(0).to_owned();
        // Otherwise the app could keep writing after a crash, until the swap is finished.
        server.execute(format!("ALTER USER `{user}` ACCOUNT LOCK")).await?;
        server.execute(format!("KILL USER `{user}`")).await?;
        console::remove(&mut server, &user).await?;
        // The app may have prepared one since the first check. Without a recorded swap, this lets the app in again.
        if let Err(error) = self.check_prepared_transactions(&name).await {
            self.finish_swap(&mut server, &name).await?;
            drop_database(&mut server, &staging, &staging).await?;
            return Err(error);
        }
        let recorded =
            record(&mut server, &name, &Swap { password_hash, is_emptied: false, objects }).await;
        recorded.map_err(|error| unfinished("may", &error))?;

        let mut finished = self.finish_swap(&mut server, &name).await;
        drop(server);
        let started = Instant::now();
        while finished.is_err() && started.elapsed() < RETRY_FOR {
            tokio::time::sleep(Duration::from_secs(1)).await;
            finished = match self.connect_and_lock(&name).await {
                Ok(mut server) => self.finish_swap(&mut server, &name).await,
                Err(error) => Err(error),
            };
        }
        let late = match finished.map_err(|error| unfinished("will", &error))? {
            Some(warnings) => warnings,
            None if has_objects => vec![format!(
                "the restore was interrupted and resumed: `flynn -a {} log` names any view, trigger or routine that is missing",
                self.service
            )],
            None => Vec::new(),
        };
        late.into_iter().for_each(|warning| warnings.push(warning));
        Ok(warnings.into_vec())
    }

    /// Loads the dump into a new database, and returns what it has besides tables.
    async fn stage(
        &self,
        server: &mut Connection,
        name: &str,
        dump: &Path,
        progress: &Progress,
        warnings: &mut Warnings,
    ) -> Result<Vec<Object>> {
        let staging = &staging_name(name);
        let database =
            Database { user: staging.clone(), password: Secret::random(), name: staging.clone() };
        drop_database(server, staging, staging).await?;
        // The session that loads the dump may still be closing when the next one logs in.
        create_database(server, &database, 2).await?;
        // The database keeps its default unless the dump has one.
        let options = Defaults::read(server, name).await?.options();
        server.execute(format!("ALTER DATABASE `{staging}` {options}")).await?;
        let loading = async {
            load(&mut self.log_in(&database).await?, staging, dump, progress, warnings).await
        };
        let is_own = progress.abortable(loading).await?;
        if is_empty(server, staging).await? {
            if !is_own {
                return Err(invalid("the dump contains no tables"));
            }
            if !is_empty(server, name).await? {
                return Err(empty_dump("mysql"));
            }
        }
        // The dump may have changed any setting of its own session.
        read_objects(&mut self.log_in(&database).await?, staging, warnings).await
    }

    /// A prepared XA transaction outlives its session. It would block the swap, and an app that is locked out cannot end it.
    pub(super) async fn check_prepared_transactions(&self, name: &str) -> Result<()> {
        let mut session = self.connect().await?;
        if session.query("XA RECOVER").await?.is_empty() {
            return Ok(());
        }
        // The server does not say whose they are, so this tests for their locks.
        session
            .execute("SET autocommit = 0, lock_wait_timeout = 2, innodb_lock_wait_timeout = 2")
            .await?;
        for table in tables(&mut session, name).await? {
            if let Err(error) = session.execute(format!("LOCK TABLES `{name}`.{table} WRITE")).await
            {
                return Err(ApiError::conflict(format!(
                    "cannot lock the table {table}: {error}; commit or roll back the transactions that XA RECOVER lists"
                )));
            }
        }
        Ok(())
    }

    /// Finishes the swap of a locked resource and returns warnings, or `None` if it has no swap. Every step can be repeated.
    pub(super) async fn finish_swap(
        &self,
        server: &mut Connection,
        name: &str,
    ) -> Result<Option<Vec<String>>> {
        let row =
            format!("SELECT owner, removed_at IS NULL FROM flynn.resources WHERE name = '{name}'");
        let row = server.row(&row).await?;
        let (user, is_open) = (row.at(0), row.at(1) == "1");
        let Some(mut swap) = pending(server, name).await? else {
            // A restore may have been interrupted just before it recorded its swap.
            if is_open {
                server.execute(format!("ALTER USER IF EXISTS `{user}` ACCOUNT UNLOCK")).await?;
            }
            return Ok(None);
        };
        let warnings =
            self.replace_contents(server, user, name, &mut swap).await.map_err(|error| {
                let cause = error.message;
                ApiError::service_unavailable(format!(
                    "the restore is not finished: {cause}; {WAY_OUT}"
                ))
            })?;
        for warning in &warnings {
            tracing::warn!(database = name, warning, "a restore is incomplete");
        }
        let state = if is_open { " ACCOUNT UNLOCK" } else { " ACCOUNT LOCK" };
        server.execute(alter_user(user, &swap.password_hash) + state).await?;
        forget(server, name).await?;
        Ok(Some(warnings))
    }

    async fn replace_contents(
        &self,
        server: &mut Connection,
        user: &str,
        name: &str,
        swap: &mut Swap,
    ) -> Result<Vec<String>> {
        let owner =
            Database { user: user.to_owned(), password: Secret::random(), name: name.to_owned() };
        server
            .execute(alter_user(user, &password_hash(&owner.password.0)) + " ACCOUNT UNLOCK")
            .await?;
        server.execute(format!("KILL USER `{user}`")).await?;
        // A running dump would hold up the swap, and fail after it.
        server.execute(format!("KILL USER `{DUMPER}{name}`")).await?;
        reader::disconnect(server, user).await?;
        server.execute(LIMIT_LOCK_WAITS).await?;
        let staging = staging_name(name);
        let defaults = Defaults::read(server, &staging).await?;
        let (options, timeout) = (defaults.options(), std::mem::replace(&mut server.timeout, SLOW));
        if swap.is_emptied {
            // The interrupted attempt may have changed them for one object.
            server.execute(format!("ALTER DATABASE `{name}` {options}")).await?;
        } else {
            server.execute(format!("CREATE OR REPLACE DATABASE `{name}` {options}")).await?;
            swap.is_emptied = true;
            record(server, name, swap).await?;
        }
        let session = &mut self.log_in(&owner).await?;
        move_tables(server, session, &staging, name).await?;
        server.timeout = timeout;
        Ok(objects::create_all(session, &swap.objects, &defaults.collation).await?.into_vec())
    }

    /// Finishes or removes the restores that a crash or a failover interrupted.
    pub(super) async fn watch_restores(self) {
        let mut failures = BTreeMap::new();
        loop {
            if let Err(error) = self.clean_up(&mut failures).await {
                tracing::debug!(error = %error.message, "cannot check for interrupted restores");
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    /// `failures` has the last error of each database, so that it is logged once.
    async fn clean_up(&self, failures: &mut BTreeMap<String, String>) -> Result<()> {
        let databases =
            self.connect().await?.query(&format!("SHOW DATABASES LIKE '{STAGING}%'")).await?;
        let mut previous = std::mem::take(failures);
        for staging in databases.iter().map(|row| row.at(0)) {
            let Some(name) = staging.strip_prefix(STAGING) else { continue };
            let mut server = self.connect().await?;
            if !lock(&mut server, name, 0).await? {
                continue;
            }
            let cleaned = match self.finish_swap(&mut server, name).await {
                Ok(_) => drop_database(&mut server, staging, staging).await,
                Err(error) => Err(error),
            };
            match cleaned {
                Ok(()) => {
                    tracing::info!(database = name, "cleaned up after an interrupted restore")
                }
                Err(ApiError { message, .. }) => {
                    if previous.remove(name).as_ref() != Some(&message) {
                        tracing::warn!(database = name, error = %message, "cannot finish a restore");
                    }
                    failures.insert(name.to_owned(), message);
                }
            }
        }
        Ok(())
    }
}

/// Gives up the swap of a locked resource that is not removed, if it has one, and lets the app in.
pub(super) async fn discard(server: &mut Connection, user: &str, name: &str) -> Result<()> {
    if let Some(swap) = pending(server, name).await? {
        server.execute(alter_user(user, &swap.password_hash)).await?;
    }
    server.execute(format!("ALTER USER `{user}` ACCOUNT UNLOCK")).await?;
    forget(server, name).await
}

/// Removes the record of a swap, and then its staging database.
async fn forget(server: &mut Connection, name: &str) -> Result<()> {
    server
        .execute(format!("UPDATE flynn.resources SET pending_swap = NULL WHERE name = '{name}'"))
        .await?;
    let staging = staging_name(name);
    drop_database(server, &staging, &staging).await
}

fn unfinished(verb: &str, cause: &ApiError) -> ApiError {
    ApiError::service_unavailable(format!(
        "the dump was loaded, and {verb} replace the data as soon as possible; the app is locked out until then: {}",
        cause.message
    ))
}

fn alter_user(user: &str, hash: &str) -> String {
    format!("ALTER USER `{user}` IDENTIFIED BY PASSWORD '{hash}'")
}

/// Sets the password of a locked resource. During a swap, it takes effect when the app is let in.
pub(super) async fn set_password(
    server: &mut Connection,
    user: &str,
    name: &str,
    password: &Secret,
) -> Result<()> {
    let mut hash = password_hash(&password.0);
    if let Some(swap) = pending(server, name).await? {
        record(server, name, &Swap { password_hash: hash, ..swap }).await?;
        hash = password_hash(&Secret::random().0);
    }
    Ok(server.execute(alter_user(user, &hash)).await?)
}

pub(super) async fn pending(server: &mut Connection, name: &str) -> Result<Option<Swap>> {
    let query = format!("SELECT pending_swap FROM flynn.resources WHERE name = '{name}'");
    let row = server.row(&query).await?;
    let swap = (!row.at(0).is_empty()).then(|| serde_json::from_str(row.at(0)));
    swap.transpose().map_err(|error| failure("cannot read the state of a restore", &error))
}

/// Whether a database has no tables, views, routines or events.
pub(super) async fn is_empty(server: &mut Connection, database: &str) -> Result<bool> {
    let lists = ["tables WHERE table", "routines WHERE routine", "events WHERE event"]
        .map(|list| format!("SELECT 1 FROM information_schema.{list}_schema = '{database}'"));
    Ok(server.query(&lists.join(" UNION ")).await?.is_empty())
}

async fn record(server: &mut Connection, name: &str, swap: &Swap) -> Result<()> {
    let text = serde_json::to_string(swap).map_err(|error| ApiError::internal(&error))?;
    let update = format!(
        "UPDATE flynn.resources SET restores = restores + 1, pending_swap = {} WHERE name = '{name}'",
        literal(&text)
    );
    Ok(server.execute(update).await?)
}

/// The session must be the staging user's, because describing a view can run the dump's functions with its privileges.
async fn read_objects(
    session: &mut Connection,
    database: &str,
    warnings: &mut Warnings,
) -> Result<Vec<Object>> {
    let (mut objects, mut size) = (Vec::new(), 0);
    for name in objects::list(session).await? {
        let object = match Object::read(session, database, &name).await {
            Err(error) if is_permanent(&error) => {
                warnings.push_missing(not_restored(&name, &excerpt(&error)));
                continue;
            }
            object => object?,
        };
        let needed = size + object.definition.len() + object.settings.len();
        if needed > MAX_DEFINITIONS {
            let limit = MAX_DEFINITIONS >> 20;
            let cause = format!("views, routines, triggers and events are limited to {limit} MiB");
            warnings.push_missing(not_restored(&name, &cause));
            continue;
        }
        size = needed;
        objects.push(object);
    }
    Ok(objects)
}
