//! Migrates a database's schema to the version of this program.

use refinery::{Migration, Runner};
use tokio_postgres::Client;

use crate::error::PgError;
use crate::settings::Settings;

/// Migrations in order, each with a name like `V1__what_it_does` and its SQL.
pub type Migrations = &'static [(&'static str, &'static str)];

/// Key of the lock that lets only one instance migrate at a time.
const LOCK: i64 = 0x666c_796e_6e00;

/// The table that lists the applied migrations of a database that was never updated.
const FIRST_HISTORY: &str = "refinery_schema_history";
/// The list goes on here after an update. The first release does not start if [`FIRST_HISTORY`] has a migration that it
/// does not know, so an update that fails could not return to it.
const HISTORY: &str = "schema_history";

/// Why a migration failed.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The database failed. The migration can be repeated later.
    #[error("cannot migrate the schema")]
    Database(#[from] PgError),
    /// A migration failed, or an applied one is different from this program's. Repeating it does
    /// not help.
    #[error("a migration failed")]
    Migration(#[source] Box<refinery::Error>),
    /// A migration has an invalid name.
    #[error("the migration {0} has an invalid name")]
    Name(&'static str),
}

/// Applies the missing migrations, under a lock for which other instances wait.
///
/// The newer schema of a later version is accepted. Migrations only add tables, indexes and columns
/// with a default, so that older versions still work.
///
/// # Errors If the database cannot be reached or a migration fails. Applied migrations stay
/// applied.
pub async fn migrate(settings: &Settings, migrations: Migrations) -> Result<(), MigrateError> {
    let mut runner = runner(migrations)?;
    let (mut client, connection) = settings.connect().await?;
    let work = async move {
        // Migrations may take longer than other queries. The lock is released with the connection.
        client.batch_execute("SET statement_timeout = '10min'").await.map_err(PgError::from)?;
        client.execute("SELECT pg_advisory_lock($1)", &[&LOCK]).await.map_err(PgError::from)?;
        let known = runner.get_migrations().iter().map(|migration| i64::from(migration.version()));
        let known: Vec<i64> = known.collect();
        let (table, applied) = history(&client, &known).await?;
        runner.set_migration_table_name(table);
        let is_newer = is_newer(&applied, &known);
        let report = runner.set_abort_missing(!is_newer).run_async(&mut client).await;
        let report = report.map_err(|error| MigrateError::Migration(Box::new(error)))?;
        for applied in report.applied_migrations() {
            tracing::info!(migration = %applied, "schema migrated");
        }
        Ok(())
    };
    tokio::select! {
        done = work => done,
        broken = connection => match broken {
            Err(error) => Err(PgError::from(error).into()),
            Ok(()) => Err(PgError::Unavailable(None).into()),
        },
    }
}

/// The table in which further migrations are recorded, and the versions that it has.
async fn history(client: &Client, known: &[i64]) -> Result<(&'static str, Vec<i64>), PgError> {
    if let Some(applied) = applied(client, HISTORY).await? {
        return Ok((HISTORY, applied));
    }
    match applied(client, FIRST_HISTORY).await? {
        Some(applied) if known.iter().any(|version| !applied.contains(version)) => {
            let copy = format!(
                "CREATE TABLE {HISTORY} (LIKE {FIRST_HISTORY} INCLUDING ALL); \
                 INSERT INTO {HISTORY} TABLE {FIRST_HISTORY}"
            );
            client.batch_execute(&copy).await?;
            Ok((HISTORY, applied))
        }
        applied => Ok((FIRST_HISTORY, applied.unwrap_or_default())),
    }
}

async fn applied(client: &Client, table: &str) -> Result<Option<Vec<i64>>, PgError> {
    let exists = client.query_one("SELECT to_regclass($1) IS NOT NULL", &[&table]).await?;
    if !exists.try_get::<_, bool>(0)? {
        return Ok(None);
    }
    let rows = client.query(&format!("SELECT version::int8 FROM {table}"), &[]).await?;
    Ok(Some(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?))
}

/// Whether the schema has all known migrations, followed by unknown ones.
fn is_newer(applied: &[i64], known: &[i64]) -> bool {
    let newest = known.iter().max().copied().unwrap_or_default();
    let has_all = known.iter().all(|version| applied.contains(version));
    let mut unknown = applied.iter().filter(|version| !known.contains(version)).peekable();
    let is_newer = has_all && unknown.peek().is_some() && unknown.all(|version| *version > newest);
    if is_newer {
        tracing::info!(known = newest, "the schema is newer than this program");
    }
    is_newer
}

fn runner(migrations: Migrations) -> Result<Runner, MigrateError> {
    let read = |(name, sql): &(&'static str, &str)| {
        Migration::unapplied(name, sql).map_err(|_| MigrateError::Name(name))
    };
    let migrations: Vec<_> = migrations.iter().map(read).collect::<Result<_, _>>()?;
    Ok(Runner::new(&migrations))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server::TestDatabase;

    const FIRST: Migrations = &[("V1__one", "CREATE TABLE one (n int)")];
    const BOTH: Migrations =
        &[("V1__one", "CREATE TABLE one (n int)"), ("V2__two", "CREATE TABLE two (n int)")];
    const CHANGED: Migrations = &[("V1__one", "CREATE TABLE other (n int)")];

    #[tokio::test]
    async fn concurrent_migrations_run_once_and_in_order() {
        let database = TestDatabase::create().await;
        let settings = database.settings();
        migrate(settings, FIRST).await.unwrap();
        let (a, b) = tokio::join!(migrate(settings, BOTH), migrate(settings, BOTH));
        a.unwrap();
        b.unwrap();
        let client = database.pool().client().await.unwrap();
        client.execute("INSERT INTO two SELECT 1", &[]).await.unwrap();
        let error = migrate(settings, CHANGED).await.unwrap_err();
        assert!(matches!(error, MigrateError::Migration(_)), "{error:?}");
    }

    #[tokio::test]
    async fn the_first_release_starts_again_after_an_update() {
        let database = TestDatabase::create().await;
        for _ in 0..2 {
            // It runs the library with its defaults.
            let mut client = database.pool().client().await.unwrap();
            let client: &mut Client = &mut client;
            runner(FIRST).unwrap().run_async(client).await.unwrap();
            migrate(database.settings(), BOTH).await.unwrap();
            client.execute("INSERT INTO two SELECT 1", &[]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn an_older_build_works_with_a_newer_schema() {
        const SECOND: Migrations = &[("V2__two", "CREATE TABLE two (n int)")];
        let database = TestDatabase::create().await;
        let settings = database.settings();
        migrate(settings, BOTH).await.unwrap();
        migrate(settings, FIRST).await.unwrap();
        migrate(settings, BOTH).await.unwrap();
        // A missing earlier migration and a changed migration are errors.
        for strange in [SECOND, CHANGED] {
            let error = migrate(settings, strange).await.unwrap_err();
            assert!(matches!(error, MigrateError::Migration(_)), "{error:?}");
        }
    }
}
