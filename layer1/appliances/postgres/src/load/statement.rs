//! Decides what to do with each statement of a dump that comes from another server.

use tokio_postgres::error::SqlState;

/// What to do with a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Run,
    /// It is specific to the source server: roles or the database itself.
    Skip,
    /// It is the comment on the dumped database.
    DatabaseComment,
    /// It grants or revokes privileges.
    Privilege,
    /// It creates Heroku's schema, which is skipped with a note.
    HerokuSchema,
    /// It begins or commits a transaction.
    Transaction,
    /// It would end the restore's transaction without its changes.
    Rollback,
    /// It may be a setting of the dumped database.
    Setting,
    /// The rest of the dump has this encoding.
    Encoding(String),
    /// Whether a backslash is an escape in the following strings.
    Escapes(bool),
    /// These failures mean that the statement is not needed here.
    Ignore(&'static [SqlState]),
    /// `pg_dump --clean` replaces a view with one of NULLs, whose types may not exist here.
    EmptyView,
    /// It creates an object without data, which may not fit the rows.
    Attempt,
}

/// `words` are those of the lexer.
pub(super) fn classify(sql: &str, words: &[&str]) -> Action {
    let has = |wanted: &[&str]| words.windows(wanted.len()).any(|part| part == wanted);
    match words {
        ["create", ..] if heroku_object(words) == Some("schema") => Action::HerokuSchema,
        _ if heroku_object(words).is_some() => Action::Skip,
        // An app cannot have event triggers, so there is none to drop.
        ["drop", "event", "trigger", ..] => Action::Skip,
        ["rollback", ..] if has(&["to"]) => Action::Run,
        ["rollback" | "abort", ..] | ["prepare", "transaction", _] => Action::Rollback,
        ["begin" | "commit" | "end" | "start", ..] => Action::Transaction,
        ["grant" | "revoke", ..] | ["alter", "default", "privileges", ..] => Action::Privilege,
        ["set" | "reset", "session", "authorization", ..] | ["set", "role", ..] => Action::Skip,
        ["alter", "database", ..] | ["alter", "role", _, "in", "database", ..] => Action::Setting,
        ["create" | "drop", "database", ..] => Action::Skip,
        ["comment", "on", "database", ..] => Action::DatabaseComment,
        ["security", "label", ..] if has(&["on", "database"]) => Action::Skip,
        ["alter", rest @ ..] if changes_owner(rest) => Action::Skip,
        // Existing schemas and extensions are reused.
        ["drop", "extension" | "schema", ..] | ["comment", "on", "extension", ..] => Action::Skip,
        ["create", "schema", ..] => Action::Ignore(const { &[SqlState::DUPLICATE_SCHEMA] }),
        ["create", "extension", ..] => Action::Ignore(const { &[SqlState::DUPLICATE_OBJECT] }),
        // The dump qualifies all names and empties the search path, but the app's functions may depend on it.
        _ if sql.starts_with("SELECT pg_catalog.set_config('search_path', '', false)") => {
            Action::Skip
        }
        // The restore has its own timeouts.
        ["set", "statement_timeout" | "lock_timeout", ..] => Action::Skip,
        ["set", "client_encoding" | "names", .., name] => Action::Encoding(unquoted(name)),
        ["set", "standard_conforming_strings", .., value] => {
            Action::Escapes(["off", "false"].contains(&unquoted(value).as_str()))
        }
        // Another version of PostgreSQL has other parameters.
        ["set", ..] => Action::Ignore(const { &[SqlState::UNDEFINED_OBJECT] }),
        // With --clean, pg_dump drops the inherited keys of partitions, and constraints of domains that may not exist.
        ["alter", "table", ..] if has(&["drop", "constraint"]) => {
            Action::Ignore(const { &[SqlState::INVALID_TABLE_DEFINITION] })
        }
        ["alter", "domain", ..] if has(&["drop", "constraint", "if", "exists"]) => {
            Action::Ignore(const { &[SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME] })
        }
        ["create", "or", "replace", "view", _, "as", "select", "null", ..] => Action::EmptyView,
        ["alter", "table", ..]
            if has(&["add", "constraint"])
                || has(&["cluster", "on"])
                || has(&["replica", "identity", "using"]) =>
        {
            Action::Attempt
        }
        ["create" | "alter", "index", ..]
        | ["create", "unique", "index", ..]
        | ["comment", "on", "index" | "constraint" | "policy", ..]
        | ["refresh", ..] => Action::Attempt,
        _ => Action::Run,
    }
}

fn unquoted(word: &str) -> String {
    word.trim_matches(['\'', '"']).to_ascii_lowercase()
}

/// The kind of object that a statement is about, if it is Heroku's schema `_heroku`, a function in it, or an event
/// trigger that calls such a function.
fn heroku_object<'a>(words: &[&'a str]) -> Option<&'a str> {
    let (kind, name) = match words {
        ["create", kind @ "event", "trigger", .., name]
        | ["create" | "drop", kind @ ("schema" | "function"), "if", "exists", name, ..]
        | ["create", kind @ "schema", "if", "not", "exists", name, ..]
        | ["create", "or", "replace", kind @ "function", name, ..]
        | ["comment", "on", kind @ ("schema" | "function"), name, ..]
        | ["create" | "drop", kind @ ("schema" | "function"), name, ..] => (*kind, *name),
        _ => return None,
    };
    let name = name.replace('"', "");
    let is_heroku = if kind == "schema" { name == "_heroku" } else { name.starts_with("_heroku.") };
    is_heroku.then_some(kind)
}

/// Matches `… OWNER TO role`, but not `RENAME COLUMN owner TO name`.
fn changes_owner(words: &[&str]) -> bool {
    matches!(words, [.., before, "owner", "to", _] if *before != "column" && *before != "rename")
}

#[cfg(test)]
mod tests {
    use super::super::script::{Item, Script};
    use super::*;

    fn action(sql: &str) -> Action {
        let mut script = Script::new(std::io::Cursor::new(sql.to_owned())).unwrap();
        let Some(Item::Statement(statement)) = script.next_item().unwrap() else { panic!("{sql}") };
        classify(sql, &statement.words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    #[test]
    fn statements_specific_to_the_source_are_skipped() {
        for statement in [
            "ALTER TABLE public.users OWNER TO alice;",
            "\nALTER FUNCTION public.f(a integer, b text) OWNER TO \"Al-ice\";",
            "SET SESSION AUTHORIZATION 'alice';",
            "COMMENT ON EXTENSION citext IS 'a; b';",
            "DROP SCHEMA IF EXISTS audit;",
            "CREATE DATABASE shop WITH TEMPLATE = template0;",
        ] {
            assert_eq!(action(statement), Action::Skip, "{statement}");
        }
        for statement in ["BEGIN;", "commit ;", "/* a */ END/* b */WORK;", "COMMIT AND CHAIN"] {
            assert_eq!(action(statement), Action::Transaction, "{statement}");
        }
    }

    #[test]
    fn other_statements_are_run() {
        for statement in [
            "CREATE TABLE public.owner (\"to\" text);",
            "ALTER TABLE public.t RENAME COLUMN owner TO keeper;",
            "ALTER TABLE public.t RENAME owner TO keeper;",
            "COMMENT ON TABLE public.t IS 'GRANT';",
            "DROP TABLE IF EXISTS audit.log;",
            "INSERT INTO t VALUES ('BEGIN;');",
            "ROLLBACK TO SAVEPOINT a;",
        ] {
            assert_eq!(action(statement), Action::Run, "{statement}");
        }
    }
}
