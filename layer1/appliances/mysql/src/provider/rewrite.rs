//! Recognizes a dump's statements, and removes what ties them to their original server, database and user.
//!
//! This is for compatibility. Safety comes from running them as a user who can access one empty database.

use std::collections::BTreeSet;
use std::ops::Range;

use super::objects::Name;
use super::script::{closing_quote, comment_end, is_block_comment, is_line_comment};
use crate::wire::{ESCAPING_QUOTES, identifier};

/// How many tokens decide the kind of a statement.
const HEAD: usize = 16;
/// The most characters in a name.
const MAX_NAME: usize = 64;
const SEQUENCE_FUNCTIONS: [&str; 3] = ["nextval", "lastval", "setval"];
/// What may precede a DEFINER clause.
const BEFORE_DEFINER: [&str; 9] =
    ["CREATE", "ALTER", "OR", "REPLACE", "ALGORITHM", "=", "UNDEFINED", "MERGE", "TEMPTABLE"];
/// What else may precede the kind of an object.
const BEFORE_KIND: [&str; 6] = ["SQL", "SECURITY", "DEFINER", "INVOKER", "AGGREGATE", "UNIQUE"];
const OBJECT_KINDS: [&str; 7] =
    ["VIEW", "TRIGGER", "FUNCTION", "PROCEDURE", "PACKAGE", "EVENT", "INDEX"];
/// The statement of `mysqldump` that sets the SQL mode for all rows, up to the end of that mode.
const ROW_MODE: &[u8] = b"/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO";
/// The settings of replication and of the whole server that `mysqldump` changes.
const SERVER_VARIABLES: [&str; 4] =
    ["SQL_LOG_BIN", "GTID_PURGED", "GTID_SLAVE_POS", "INNODB_STATS_AUTO_RECALC"];

/// What to do with a statement.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Run(Vec<u8>),
    Skip,
    /// The following statements were meant for this database.
    Use(String),
}

pub(super) fn adapt(mut sql: Vec<u8>) -> Action {
    let head: Vec<_> = tokens(&sql).take(HEAD).collect();
    let is =
        |index: usize, words: &[&str]| head.get(index).is_some_and(|at| is_any(&sql, at, words));
    let is_database = is(1, &["DATABASE", "SCHEMA"]);
    if is(0, &["USE"]) {
        return Action::Use(
            head.get(1).map(|name| unquote(&sql[name.clone()])).unwrap_or_default(),
        );
    }
    if is_database && is(0, &["CREATE"]) {
        return database_defaults(&sql).map_or(Action::Skip, Action::Run);
    }
    if (is_database && is(0, &["DROP"]))
        // A table whose defaults use a sequence cannot be written under LOCK TABLES.
        || is(0, &["CHANGE", "LOCK"])
        || (is(0, &["SET"]) && (1..HEAD).any(|index| is(index, &SERVER_VARIABLES)))
    {
        return Action::Skip;
    }
    if is_database && is(0, &["ALTER"]) {
        let has_name = !is(2, &["DEFAULT", "CHARACTER", "CHARSET", "COLLATE", "COMMENT"]);
        if let Some(name) = head.get(2).filter(|_| has_name) {
            sql.drain(name.clone());
        }
    } else if is(0, &["CREATE", "ALTER"]) {
        remove_definer(&mut sql);
        sql = unqualify_sequences(&sql);
        suspend_event(&mut sql);
    } else if let Some(rest) = sql.strip_prefix(ROW_MODE) {
        // A table may hold a date such as February 31, which would become zero.
        sql = [ROW_MODE, b",ALLOW_INVALID_DATES", rest].concat();
    }
    Action::Run(sql)
}

pub(super) fn remove_definer(sql: &mut Vec<u8>) {
    let clause = tokens(sql).take(HEAD).skip_while(|token| is_any(sql, token, &BEFORE_DEFINER));
    let clause: Vec<_> = clause.collect();
    let [keyword, equals, user, rest @ ..] = &clause[..] else { return };
    if !is_any(sql, keyword, &["DEFINER"]) || !is_any(sql, equals, &["="]) {
        return;
    }
    let end = match rest {
        [at, host, ..] if is_any(sql, at, &["@"]) => {
            let unquoted =
                sql[host.end..].iter().take_while(|byte| is_word(**byte) || b".%-".contains(byte));
            host.end + unquoted.count()
        }
        [open, close, ..] if is_any(sql, open, &["("]) => close.end,
        _ => user.end,
    };
    sql.drain(keyword.start..end);
}

/// Makes a CREATE EVENT create a suspended event instead of an enabled one, which would run during the load.
fn suspend_event(sql: &mut Vec<u8>) {
    if created_object(sql).is_none_or(|object| object.kind != "EVENT") {
        return;
    }
    let clause = tokens(sql)
        .skip_while(|token| !is_any(sql, token, &["ON"]))
        .find(|token| is_any(sql, token, &["ENABLE", "DISABLE", "COMMENT", "DO"]));
    let Some(clause) = clause.filter(|token| !is_any(sql, token, &["DISABLE"])) else { return };
    let end = if is_any(sql, &clause, &["ENABLE"]) { clause.end } else { clause.start };
    sql.splice(clause.start..end, *b" DISABLE ON SLAVE ");
}

/// MariaDB prints a sequence with its database: ``nextval(`shop`.`ids`)``.
fn unqualify_sequences(sql: &[u8]) -> Vec<u8> {
    remove_qualifiers(sql, |[function, open, database]| {
        is_any(sql, function, &SEQUENCE_FUNCTIONS)
            && is_any(sql, open, &["("])
            && sql.get(database.start) == Some(&b'`')
    })
}

/// Removes a database from names such as `` `shop`.`orders` ``.
pub(super) fn unqualify(sql: &[u8], database: &str) -> Vec<u8> {
    let quoted = identifier(database);
    remove_qualifiers(sql, |[_, before, name]| {
        !is_any(sql, before, &["."]) && is_any(sql, name, &[database, &quoted])
    })
}

/// Removes a database whose name is too random to be anything else, even in text that the SQL mode quotes differently.
pub(super) fn remove_database(sql: &str, database: &str) -> String {
    let sql = sql.replace(&format!("`{database}`."), "").replace(&format!("\"{database}\"."), "");
    String::from_utf8_lossy(&unqualify(sql.as_bytes(), database)).into_owned()
}

/// Removes a dot and the token before it, wherever the three tokens before the dot match.
fn remove_qualifiers(sql: &[u8], matches: impl Fn(&[Range<usize>; 3]) -> bool) -> Vec<u8> {
    let (mut kept, mut copied, mut recent) = (Vec::new(), 0, [0..0, 0..0, 0..0]);
    for token in tokens(sql) {
        if is_any(sql, &token, &["."]) && matches(&recent) {
            kept.extend_from_slice(&sql[copied..recent[2].start]);
            copied = token.end;
        }
        recent.rotate_left(1);
        recent[2] = token;
    }
    kept.extend_from_slice(&sql[copied..]);
    kept
}

/// The name in a CREATE DATABASE.
pub(super) fn created_database(sql: &[u8]) -> Option<String> {
    let mut head = tokens(sql).take(HEAD);
    head.next().filter(|first| is_any(sql, first, &["CREATE"]))?;
    head.next().filter(|kind| is_any(sql, kind, &["DATABASE", "SCHEMA"]))?;
    head.find(|at| !is_any(sql, at, &["IF", "NOT", "EXISTS"])).map(|name| unquote(&sql[name]))
}

/// The statement that gives the current database the character set and collation of a CREATE DATABASE.
fn database_defaults(sql: &[u8]) -> Option<Vec<u8>> {
    let words: Vec<_> = tokens(sql).take(2 * HEAD).filter(|at| !is_any(sql, at, &["="])).collect();
    let mut options = Vec::new();
    for pair in words.windows(2) {
        if is_any(sql, &pair[0], &["SET", "CHARSET"]) {
            options.extend([b" CHARACTER SET ", &sql[pair[1].clone()]].concat());
        } else if is_any(sql, &pair[0], &["COLLATE"]) {
            options.extend([b" COLLATE ", &sql[pair[1].clone()]].concat());
        }
    }
    (!options.is_empty()).then(|| [b"ALTER DATABASE", &options[..]].concat())
}

/// The routine, view, trigger, event or index that a statement without a DEFINER clause creates.
pub(super) fn created_object(sql: &[u8]) -> Option<Name> {
    let mut head = tokens(sql).take(2 * HEAD);
    head.next().filter(|first| is_any(sql, first, &["CREATE"]))?;
    let kind = head.find(|at| !is_any(sql, at, &BEFORE_DEFINER) && !is_any(sql, at, &BEFORE_KIND));
    let kind = kind.filter(|kind| is_any(sql, kind, &OBJECT_KINDS))?;
    let mut name = head.find(|at| !is_any(sql, at, &["BODY", "IF", "NOT", "EXISTS"]))?;
    if head.next().is_some_and(|dot| is_any(sql, &dot, &["."])) {
        name = head.next()?;
    }
    let name = unquote(&sql[name]).chars().take(MAX_NAME).collect();
    Some(Name { kind: unquote(&sql[kind]).to_uppercase(), name })
}

/// Whether a statement is `CREATE [OR REPLACE] UNIQUE INDEX`.
pub(super) fn creates_unique_index(sql: &[u8]) -> bool {
    tokens(sql).take(4).any(|at| is_any(sql, &at, &["UNIQUE"]))
}

/// The sequences that the defaults of a CREATE TABLE use.
pub(super) fn default_sequences(sql: &[u8]) -> BTreeSet<String> {
    let is_table = tokens(sql).take(4).any(|at| is_any(sql, &at, &["TABLE"]));
    let calls = windows(sql).filter(|[function, open, _]| {
        is_table && is_any(sql, function, &SEQUENCE_FUNCTIONS) && is_any(sql, open, &["("])
    });
    calls.map(|[.., name]| unquote(&sql[name])).collect()
}

/// Splits a CREATE TABLE into one without its named foreign keys, and each key with the ALTER TABLE that adds it.
pub(super) fn split_foreign_keys(sql: &[u8]) -> (Vec<u8>, Vec<(Name, Vec<u8>)>) {
    let (mut kept, mut copied, mut keys) = (Vec::new(), 0, Vec::new());
    // The table's name, and the name and the preceding comma of the key that is being read.
    let (mut table, mut key, mut depth) = (0..0, None::<(Range<usize>, Range<usize>)>, 0);
    let padded = &[sql, b";;;"].concat();
    for [before, token, first, name, third] in windows(padded) {
        let text = &padded[token.clone()];
        if depth == 1
            && matches!(text, b"," | b")")
            && let Some((name, comma)) = key.take()
        {
            kept.extend_from_slice(&sql[copied..comma.start]);
            copied = token.start;
            let add = [b"ALTER TABLE ", &sql[table.clone()], b" ADD ", &sql[comma.end..copied]];
            keys.push((
                Name { kind: "FOREIGN KEY".to_owned(), name: unquote(&sql[name]) },
                add.concat(),
            ));
        }
        match text {
            b"(" if table.is_empty() => (table, depth) = (before, 1),
            b"(" => depth += 1,
            b")" => depth -= 1,
            b"," if depth == 1
                && is_any(sql, &first, &["CONSTRAINT"])
                && is_any(sql, &third, &["FOREIGN"]) =>
            {
                key = Some((name, token));
            }
            _ => {}
        }
    }
    kept.extend_from_slice(&sql[copied..]);
    (kept, keys)
}

/// What follows `start` in the column or key of a CREATE TABLE that begins with it, as the server prints them.
pub(super) fn table_element<'a>(definition: &'a str, start: &str) -> Option<&'a str> {
    let (rest, mut depth) = (definition.split_once(&format!("\n  {start} "))?.1, 0);
    let end = tokens(rest.as_bytes()).find(|at| {
        let text = &rest.as_bytes()[at.clone()];
        depth += i32::from(text == b"(") - i32::from(text == b")");
        depth < 0 || (depth == 0 && text == b",")
    });
    rest.get(..end?.start).map(str::trim_end)
}

/// The tables and views of `database` in a query that the server printed with full names.
pub(super) fn qualified_tables(sql: &[u8], database: &str) -> BTreeSet<String> {
    let (sql, database) = (&[sql, b";"].concat(), identifier(database));
    // A dot follows the alias in a column's name, and a parenthesis follows a function.
    let names = windows(sql).filter(|[first, dot, _, next]| {
        is_any(sql, first, &[&database])
            && is_any(sql, dot, &["."])
            && !is_any(sql, next, &[".", "("])
    });
    names.map(|[_, _, name, _]| unquote(&sql[name])).collect()
}

/// The columns that a trigger uses through OLD and NEW.
pub(super) fn trigger_columns(sql: &[u8]) -> impl Iterator<Item = String> {
    let names = windows(sql)
        .filter(|[row, dot, _]| is_any(sql, row, &["OLD", "NEW"]) && is_any(sql, dot, &["."]));
    names.map(|[.., name]| unquote(&sql[name]))
}

/// The number of members in a type such as `enum('a','it''s')`.
pub(super) fn count_strings(sql: &[u8]) -> usize {
    tokens(sql).filter(|at| sql[at.start] == b'\'').count()
}

/// An INSERT or REPLACE.
#[derive(Debug)]
pub(super) struct Insert<'a> {
    /// The name as it is written, without its database.
    pub(super) table: String,
    /// The columns, if it lists them.
    pub(super) columns: Option<Vec<String>>,
    /// What follows VALUES. Empty in other forms of the statement.
    rows: &'a [u8],
}

impl<'a> Insert<'a> {
    pub(super) fn parse(sql: &'a [u8]) -> Option<Self> {
        let options = ["LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"];
        let mut tokens = tokens(sql).peekable();
        tokens.next_if(|first| is_any(sql, first, &["INSERT", "REPLACE"]))?;
        let mut table = tokens.find(|at| !is_any(sql, at, &options))?;
        if tokens.next_if(|at| is_any(sql, at, &["."])).is_some() {
            table = tokens.next()?;
        }
        let columns = tokens.next_if(|at| is_any(sql, at, &["("])).map(|_| {
            let list = tokens.by_ref().take_while(|at| !is_any(sql, at, &[")"]));
            list.filter(|at| !is_any(sql, at, &[","])).map(|at| unquote(&sql[at])).collect()
        });
        let values = tokens.next_if(|at| is_any(sql, at, &["VALUES", "VALUE"]));
        let rows = values.map_or(&[][..], |values| &sql[values.end..]);
        Some(Self { table: String::from_utf8_lossy(&sql[table]).into_owned(), columns, rows })
    }

    /// The rows, counted from 1, whose value at `position` is `''` or 0.
    pub(super) fn rows_with_empty_value(&self, position: usize) -> BTreeSet<usize> {
        let (mut found, mut depth, mut row, mut column) = (BTreeSet::new(), 0, 0, 0);
        // Each token is seen between its neighbours. The first one opens a row.
        let sql = &[b",", self.rows].concat();
        for [before, token, after] in windows(sql) {
            let is_whole = is_any(sql, &before, &["(", ","]) && is_any(sql, &after, &[")", ","]);
            match &sql[token] {
                b"(" if depth == 0 => (depth, row, column) = (1, row + 1, 0),
                b"(" => depth += 1,
                b")" => depth -= 1,
                b"," if depth == 1 => column += 1,
                b"''" | b"0" if depth == 1 && column == position && is_whole => {
                    found.insert(row);
                }
                _ => {}
            }
        }
        found
    }
}

fn unquote(name: &[u8]) -> String {
    match name {
        [quote @ (b'`' | b'"'), inner @ .., _] => {
            let quote = char::from(*quote).to_string();
            String::from_utf8_lossy(inner).replace(&quote.repeat(2), &quote)
        }
        _ => String::from_utf8_lossy(name).into_owned(),
    }
}

/// All runs of `N` consecutive tokens.
fn windows<const N: usize>(sql: &[u8]) -> impl Iterator<Item = [Range<usize>; N]> {
    let shift = |recent: &mut [Range<usize>; N], token| {
        recent.rotate_left(1);
        recent[N - 1] = token;
        Some(recent.clone())
    };
    tokens(sql).scan(std::array::from_fn(|_| 0..0), shift).skip(N - 1)
}

fn is_any(sql: &[u8], token: &Range<usize>, words: &[&str]) -> bool {
    let text = sql.get(token.clone()).unwrap_or_default();
    words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

/// Words, quoted texts and single characters, including those in comments that the server executes.
fn tokens(sql: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let rest = sql.get(at..)?;
            let run = |from: usize, matches: fn(u8) -> bool| {
                from + rest[from..].iter().take_while(|byte| matches(**byte)).count()
            };
            let (length, is_token) = match rest {
                [] => return None,
                _ if is_line_comment(rest) => (run(0, |byte| byte != b'\n'), false),
                _ if is_block_comment(rest) => (comment_end(&rest[2..])? + 2, false),
                [b'/', b'*', b'!', ..] => (run(3, |byte| byte.is_ascii_digit()), false),
                [b'/', b'*', b'M', b'!', ..] => (run(4, |byte| byte.is_ascii_digit()), false),
                [b'*', b'/', ..] => (2, false),
                [quote @ (b'\'' | b'"' | b'`'), text @ ..] => {
                    let mut end = closing_quote(text, *quote, ESCAPING_QUOTES)?;
                    // A doubled quote stands for itself.
                    while text.get(end) == Some(quote) {
                        end += 1 + closing_quote(&text[end + 1..], *quote, ESCAPING_QUOTES)?;
                    }
                    (end + 1, true)
                }
                [first, ..] => (run(0, is_word).max(1), !first.is_ascii_whitespace()),
            };
            at += length;
            if is_token {
                return Some(at - length..at);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_to_the_original_server_are_removed() {
        for (statement, expected) in [
            (
                "/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`%`*/ /*!50003 TRIGGER t",
                "/*!50003 CREATE*/ /*!50017 */ /*!50003 TRIGGER t",
            ),
            (
                "CREATE ALGORITHM=MERGE DEFINER = a@10.0.%.1 VIEW v",
                "CREATE ALGORITHM=MERGE  VIEW v",
            ),
            ("create definer=current_user() function f()", "create  function f()"),
            (
                "CREATE DATABASE `set` /*!40100 DEFAULT CHARSET=latin1 COLLATE latin1_bin */ /*!80016 DEFAULT ENCRYPTION='N' */",
                "ALTER DATABASE CHARACTER SET latin1 COLLATE latin1_bin",
            ),
            ("ALTER DATABASE `shop` CHARACTER SET latin1", "ALTER DATABASE  CHARACTER SET latin1"),
            (
                "CREATE TABLE t (a int DEFAULT nextval(`x`.`s`))",
                "CREATE TABLE t (a int DEFAULT nextval(`s`))",
            ),
        ] {
            assert_eq!(adapt(statement.into()), Action::Run(expected.into()), "{statement}");
        }
        for statement in [
            "SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a:1-5'",
            "SET @@SESSION.SQL_LOG_BIN= 0",
            "/*!40000 DROP DATABASE IF EXISTS `shop`*/",
        ] {
            assert_eq!(adapt(statement.into()), Action::Skip, "{statement}");
        }
        assert_eq!(adapt("USE `shop`".into()), Action::Use("shop".to_owned()));
    }

    #[test]
    fn only_the_named_database_is_removed_from_names() {
        let sql = b"select `shop`.`shop`.`id`, 'shop.x', shop.f() from `shop`.`shop`, other.t";
        assert_eq!(
            unqualify(sql, "shop"),
            b"select `shop`.`id`, 'shop.x', f() from `shop`, other.t"
        );
    }

    #[test]
    fn enabled_events_are_created_suspended() {
        let create = |rest: &str| format!("CREATE EVENT do ON SCHEDULE EVERY 1 DAY {rest}");
        for (rest, expected) in [
            ("DO DO 1", " DISABLE ON SLAVE DO DO 1"),
            ("COMMENT 'enable' DO DO 1", " DISABLE ON SLAVE COMMENT 'enable' DO DO 1"),
            ("enable DO DO 1", " DISABLE ON SLAVE  DO DO 1"),
            ("DISABLE DO DO 1", "DISABLE DO DO 1"),
        ] {
            assert_eq!(adapt(create(rest).into()), Action::Run(create(expected).into()));
        }
    }

    #[test]
    fn objects_are_recognized() {
        for (statement, expected) in [
            (
                "/*!50003 CREATE*/ /*!50017 */ /*!50003 trigger shop.t AFTER",
                Some("the trigger \"t\""),
            ),
            (
                "CREATE ALGORITHM=MERGE SQL SECURITY DEFINER VIEW `a``b` AS",
                Some("the view \"a`b\""),
            ),
            ("CREATE OR REPLACE PACKAGE BODY IF NOT EXISTS \"p\" AS", Some("the package \"p\"")),
            ("CREATE TABLE view (event int)", None),
            ("DROP VIEW v", None),
        ] {
            let name = created_object(statement.as_bytes()).map(|name| name.to_string());
            assert_eq!(name.as_deref(), expected, "{statement}");
        }
    }

    #[test]
    fn empty_values_are_found_by_row_and_position() {
        let sql = b"INSERT IGNORE INTO a.`t` (x, `y,`) VALUES (f(1,''),''),('),(','' 'a'),('',''''),(1,0)";
        let insert = Insert::parse(sql).unwrap();
        assert_eq!(insert.table, "`t`");
        assert_eq!(insert.rows_with_empty_value(0), [3].into());
        assert_eq!(insert.rows_with_empty_value(1), [1, 4].into());
        assert_eq!(insert.columns.unwrap(), ["x", "y,"]);
    }

    #[test]
    fn data_is_left_alone() {
        for statement in [
            "INSERT INTO t VALUES ('DEFINER=`a`@`b`', 'nextval(`x`.`s`)')",
            "CREATE VIEW v AS SELECT * FROM t WHERE definer = 1",
            "SET @note = 'SQL_LOG_BIN'",
        ] {
            assert_eq!(adapt(statement.into()), Action::Run(statement.into()));
        }
    }
}
