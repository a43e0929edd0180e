//! Decides which statements of a dump to keep, skip or rewrite for another server.

/// What to do with a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Keep,
    /// It is specific to the source server: roles, privileges or the database itself.
    Skip,
    /// Run this statement instead.
    Replace(String),
}

/// Settings that all PostgreSQL versions support.
const KNOWN: [&str; 9] = [
    "check_function_bodies",
    "client_encoding",
    "client_min_messages",
    "default_tablespace",
    "lock_timeout",
    "row_security",
    "search_path",
    "standard_conforming_strings",
    "statement_timeout",
];

/// Replaces the creation of Heroku's schema.
const HEROKU_NOTE: &str =
    "\n\\warn 'note: skipping Heroku''s schema _heroku and its event triggers'\n";

pub(super) fn classify(statement: &str) -> Action {
    let words = words(statement);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["create", ..] if heroku_object(&words) == Some("schema") => {
            Action::Replace(HEROKU_NOTE.to_owned())
        }
        _ if heroku_object(&words).is_some() => Action::Skip,
        // An app cannot have event triggers, so there is none to drop.
        ["drop", "event", "trigger", ..] => Action::Skip,
        // The restore has its own transaction.
        ["begin" | "commit" | "end"] | ["start", "transaction"] => Action::Skip,
        ["grant" | "revoke", ..] | ["alter", "default", "privileges", ..] => Action::Skip,
        ["set" | "reset", "session", "authorization", ..] | ["set", "role", ..] => Action::Skip,
        ["create" | "drop" | "alter", "database", ..] => Action::Skip,
        // Existing schemas and extensions are reused.
        ["drop", "extension" | "schema", ..] | ["comment", "on", "extension", ..] => Action::Skip,
        ["create", "schema", name, ..] if *name != "if" && *name != "authorization" => {
            Action::Replace(replaced(statement, "schema", "SCHEMA IF NOT EXISTS"))
        }
        ["create", "extension", name, ..] if *name != "if" => {
            Action::Replace(replaced(statement, "extension", "EXTENSION IF NOT EXISTS"))
        }
        // The dump qualifies all names and empties the search path, but the app's functions may depend on it.
        ["select", "pg_catalog.set_config", "'search_path'", "''", "false"] => Action::Skip,
        ["alter", rest @ ..] if changes_owner(rest) => Action::Skip,
        ["set", name, value] if !KNOWN.contains(name) => Action::Replace(set_if_known(name, value)),
        _ => Action::Keep,
    }
}

/// Whether `attempt.sql` may tolerate the failure of this statement of `pg_dump`, or has to rewrite it.
pub(super) fn is_attempted(statement: &str) -> bool {
    let words = words(statement);
    match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["alter", "table", rest @ ..] => {
            rest.iter().any(|word| ["constraint", "cluster", "replica"].contains(word))
        }
        ["alter", "domain", rest @ ..] => {
            rest.windows(2).any(|pair| pair == ["drop", "constraint"])
        }
        ["create" | "alter", "index", ..]
        | ["create", "unique" | "policy", ..]
        | ["create", "or", "replace", "view", ..]
        | ["comment", "on", "index" | "constraint", ..]
        | ["refresh", ..] => true,
        _ => false,
    }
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

/// Sets a version-specific parameter only if this server supports it.
fn set_if_known(name: &str, value: &str) -> String {
    let value = value.trim_matches(['\'', '"']);
    format!(
        "\nSELECT pg_catalog.set_config(name, '{value}', false) FROM pg_catalog.pg_settings WHERE name = '{name}';"
    )
}

/// Replaces the first occurrence of `word`, ignoring case.
fn replaced(statement: &str, word: &str, by: &str) -> String {
    match statement.to_ascii_lowercase().find(word) {
        Some(at) => format!("{}{by}{}", &statement[..at], &statement[at + word.len()..]),
        None => statement.to_owned(),
    }
}

/// Splits a statement into lowercase words without punctuation. A quoted name or string is one word, with its quotes.
fn words(statement: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for letter in statement.chars() {
        let is_quoted = quote.is_some();
        match letter {
            '"' | '\'' if quote == Some(letter) => quote = None,
            '"' | '\'' if !is_quoted => quote = Some(letter),
            _ => {}
        }
        let is_of_word = letter.is_alphanumeric() || "_.\"'-".contains(letter);
        match words.last_mut() {
            Some(word) if is_quoted => word.push(letter),
            Some(word) if is_of_word => word.extend(letter.to_lowercase()),
            _ => words.push(String::new()),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_specific_to_the_source_are_skipped() {
        for statement in [
            "ALTER TABLE public.users OWNER TO alice;",
            "\nALTER FUNCTION public.f(a integer, b text) OWNER TO \"Al-ice\";",
            "GRANT ALL ON TABLE public.users TO alice;",
            "REVOKE USAGE ON SCHEMA public FROM PUBLIC;",
            "ALTER DEFAULT PRIVILEGES FOR ROLE alice GRANT SELECT ON TABLES TO bob;",
            "SET SESSION AUTHORIZATION 'alice';",
            "COMMENT ON EXTENSION citext IS 'a; b';",
            "DROP SCHEMA IF EXISTS audit;",
            "CREATE DATABASE shop WITH TEMPLATE = template0;",
            "BEGIN;",
            "commit ;",
        ] {
            assert_eq!(classify(statement), Action::Skip, "{statement}");
        }
    }

    #[test]
    fn other_statements_are_kept() {
        for statement in [
            "CREATE TABLE public.owner (\"to\" text);",
            "ALTER TABLE public.t RENAME COLUMN owner TO keeper;",
            "ALTER TABLE public.t RENAME owner TO keeper;",
            "ALTER TABLE ONLY public.t ADD CONSTRAINT t_pkey PRIMARY KEY (id);",
            "SET statement_timeout = 0;",
            "SET client_encoding = 'UTF8';",
            "COMMENT ON TABLE public.t IS 'GRANT';",
            "CREATE EXTENSION IF NOT EXISTS citext WITH SCHEMA public;",
            "DROP TABLE IF EXISTS audit.log;",
            "INSERT INTO t VALUES ('BEGIN;');",
        ] {
            assert_eq!(classify(statement), Action::Keep, "{statement}");
        }
    }

    #[test]
    fn existing_schemas_and_unknown_settings_are_tolerated() {
        let becomes = |text: &str| Action::Replace(text.to_owned());
        assert_eq!(
            classify("\nCREATE SCHEMA audit;"),
            becomes("\nCREATE SCHEMA IF NOT EXISTS audit;")
        );
        assert_eq!(
            classify("SET transaction_timeout = 0;"),
            becomes(
                "\nSELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings \
                 WHERE name = 'transaction_timeout';"
            )
        );
    }
}
