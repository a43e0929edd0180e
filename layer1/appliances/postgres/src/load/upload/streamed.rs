//! Loads a dump whose large tables arrive after it, and builds its indexes and keys in several sessions.
//!
//! The statements that must follow the rows are postponed. One that fails in another session, perhaps because of a
//! deadlock, is repeated alone, so that it is reported like that of any other dump.

use std::convert::Infallible;
use std::io::Read;

use appliance_provider::{ApiError, Result};
use tokio_postgres::Client;

use super::{Mode, Upload, command, ends_rows, is_large_object_privilege, unreadable};
use crate::databases::Database;
use crate::load::Target;
use crate::load::script::{Item, Statement};
use crate::load::statement::{Action, classify};
use crate::pool::Pool;

/// The limit for the memory of the postponed statements.
const MAX_POSTPONED: usize = 64 << 20;
/// What a string takes besides its text.
const STRING_OVERHEAD: usize = 48;
const SESSION_SETTINGS: &str = "SELECT pg_catalog.array_agg(name), pg_catalog.array_agg(setting) \
     FROM pg_catalog.pg_settings WHERE source = 'session'";
const APPLY_SETTINGS: &str = "SELECT pg_catalog.set_config(name, setting, false) \
     FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[])) wanted (name, setting)";

/// Consecutive statements of the same kind are independent of each other, unless that is `Other`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Index,
    ForeignKey,
    /// It follows its index or key, and nothing depends on it.
    Comment,
    Other,
}

/// A dump that was loaded up to its first statement that needs all rows.
pub(crate) struct Streamed {
    upload: Upload,
    postponed: Vec<Statement>,
}

impl Streamed {
    /// Returns when all of `input` was read.
    pub(crate) async fn start(
        target: Target<'_>,
        into: &Database,
        input: impl Read + Send + 'static,
    ) -> Result<Self> {
        target.upload(into, input, Mode::Lenient, Self::read).await
    }

    async fn read(mut upload: Upload) -> Result<Self> {
        upload.execute("SET lock_timeout = 0").await?;
        let mut postponed = Vec::new();
        let mut size = 0;
        while let Some(item) = upload.script.next_item().map_err(|error| unreadable(&error))? {
            let statement = match item {
                Item::Statement(statement) => statement,
                Item::Command(line) => {
                    command(&line)?;
                    continue;
                }
                Item::Comment(_) => continue,
            };
            let words = words(&statement);
            let resumes = upload.session.is_suspended() && ends_rows(&words);
            let can_run = postponed.is_empty() && !resumes && !needs_rows(&words);
            // There may be millions of large objects, and their privileges depend on nothing that is postponed.
            if can_run || is_large_object_privilege(&words) {
                upload.statement(statement).await?;
                upload.check_report()?;
                continue;
            }
            if upload.script.in_copy() {
                return Err(ApiError::validation_plain("the dump has rows after its indexes"));
            }
            size += 2 * statement.sql.len() + STRING_OVERHEAD * (words.len() + 2);
            if size > MAX_POSTPONED {
                return Err(ApiError::validation_plain(format!(
                    "the definitions of the indexes, triggers and privileges exceed the limit of {}MB: drop some",
                    MAX_POSTPONED >> 20
                )));
            }
            postponed.push(statement);
        }
        Ok(Self { upload, postponed })
    }

    pub(crate) fn has_warnings(&self) -> bool {
        !self.upload.session.report.warnings.is_empty()
    }

    pub(crate) fn into_warnings(self) -> Vec<String> {
        self.upload.session.report.warnings
    }

    /// The error for a statement that has failed in another session.
    pub(crate) fn failed(&mut self, sql: &str, error: &tokio_postgres::Error) -> ApiError {
        self.upload.failed(sql, error)
    }

    /// Suspends the constraints, and gives the sessions of `pool` the settings of the dump.
    pub(crate) async fn prepare_for_rows(&mut self, pool: &mut Pool) -> Result<()> {
        let session = &mut self.upload.session;
        pool.also_cancel(&session.client);
        let prepared = async {
            session.suspend().await?;
            let settings = session.client.query_one(SESSION_SETTINGS, &[]).await?;
            let names: Vec<String> = settings.try_get(0)?;
            let values: Vec<String> = settings.try_get(1)?;
            for other in pool.sessions() {
                other.execute(APPLY_SETTINGS, &[&names, &values]).await?;
            }
            Ok(())
        };
        let prepared = prepared.await;
        prepared.map_err(|error| self.failed("suspend the constraints", &error))
    }

    /// Runs the postponed statements.
    pub(crate) async fn finish(&mut self, pool: &Pool) -> Result<()> {
        self.upload.session.resume().await;
        let mut statements = std::mem::take(&mut self.postponed).into_iter().peekable();
        while let Some(first) = statements.next() {
            let kind = kind_of(&first);
            let mut serial = vec![first];
            if matches!(kind, Kind::Index | Kind::ForeignKey) {
                let mut group = std::mem::take(&mut serial);
                let belongs = |next: &Statement| [kind, Kind::Comment].contains(&kind_of(next));
                while let Some(next) = statements.next_if(belongs) {
                    group.push(next);
                }
                let Ok(left) = pool.map(group, attempt).await;
                serial.extend(left.into_iter().flatten());
            }
            for statement in serial {
                self.upload.statement(statement).await?;
                self.upload.check_report()?;
            }
        }
        self.upload.check_report()
    }
}

/// Returns the statement if it still has to run.
async fn attempt(session: &Client, statement: Statement) -> Result<Option<Statement>, Infallible> {
    let is_done = match str::from_utf8(&statement.sql) {
        Ok(sql) if kind_of(&statement) != Kind::Comment => {
            session.execute_typed(sql, &[]).await.is_ok()
        }
        Ok(_) | Err(_) => false,
    };
    Ok((!is_done).then_some(statement))
}

fn words(statement: &Statement) -> Vec<&str> {
    statement.words.iter().map(String::as_str).collect()
}

/// Whether a statement would slow down, change or refuse the load of rows, or reads them.
fn needs_rows(words: &[&str]) -> bool {
    match words {
        ["create", "index" | "trigger" | "rule" | "policy", ..]
        | ["create", "unique" | "constraint", "index" | "trigger", ..]
        | ["alter", "table", .., "enable", "row", "level", "security"]
        | ["grant" | "revoke" | "refresh", ..]
        | ["alter", "default", "privileges", ..] => true,
        ["alter", ..] => words.windows(2).any(|pair| pair == ["add", "constraint"]),
        _ => false,
    }
}

fn kind_of(statement: &Statement) -> Kind {
    let words = words(statement);
    if classify(&String::from_utf8_lossy(&statement.sql), &words) != Action::Attempt {
        return Kind::Other;
    }
    match words[..] {
        ["create", ..] => Kind::Index,
        ["comment", ..] => Kind::Comment,
        // Without ONLY, it also changes partitions or children.
        ["alter", "table", "only", _, "add", "constraint", _, constraint, ..] => match constraint {
            "primary" | "unique" | "exclude" => Kind::Index,
            "foreign" => Kind::ForeignKey,
            _ => Kind::Other,
        },
        _ => Kind::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::script::Script;

    #[test]
    fn only_independent_statements_run_in_parallel() {
        let add = "ALTER TABLE ONLY s.\"a b\"\n    ADD CONSTRAINT \"c d\"";
        for (sql, is_postponed, kind) in [
            ("CREATE UNIQUE INDEX i ON s.t USING btree (a);".to_owned(), true, Kind::Index),
            (format!("{add} PRIMARY KEY (a);"), true, Kind::Index),
            (format!("{add} FOREIGN KEY (a) REFERENCES s.u(a);"), true, Kind::ForeignKey),
            (format!("{add} CHECK ((a > 0)) NOT VALID;"), true, Kind::Other),
            ("ALTER TABLE s.t ENABLE ROW LEVEL SECURITY;".to_owned(), true, Kind::Other),
            ("ALTER TABLE ONLY s.t FORCE ROW LEVEL SECURITY;".to_owned(), false, Kind::Other),
            (
                "CREATE TABLE s.index (a int, CONSTRAINT c CHECK (a));".to_owned(),
                false,
                Kind::Other,
            ),
        ] {
            let item = Script::new(std::io::Cursor::new(sql.clone())).unwrap().next_item();
            let Some(Item::Statement(statement)) = item.unwrap() else { panic!("{sql}") };
            let found = (needs_rows(&words(&statement)), kind_of(&statement));
            assert_eq!(found, (is_postponed, kind), "{sql}");
        }
    }
}
