//! Finds the values that the server changed while it ran a statement.
//!
//! Dumps turn strict mode off, because tables can hold values that it refuses. The server then stores something else for
//! an invalid value, and only warns.

use std::collections::BTreeSet;

use appliance_provider::Result;

use super::invalid;
use crate::provider::rewrite::Insert;
use crate::provider::warnings::{Warnings, excerpt};
use crate::wire::{Connection, Row, SqlError};

/// How many warnings of a statement the server can list.
pub(super) const MAX_WARNINGS: usize = 65535;
/// The server's warnings for a NULL, a number, a time or a text that a column cannot hold, and for an ignored row.
const CHANGES: [u16; 13] =
    [1048, 1062, 1263, 1264, 1265, 1299, 1301, 1366, 1406, 1452, 1586, 1977, 4025];
/// An invalid time in a column, but also a conversion within an expression.
const INCORRECT_VALUE: u16 = 1292;
const TRUNCATED: u16 = 1265;
const EXPIRED_EVENT: u16 = 1588;
const DUPLICATE_MEMBER: u16 = 1291;
/// A result that is too long, and a failed conversion. The server does not say which column's expression caused them.
const IN_EXPRESSION: [u16; 2] = [1301, 1977];
const NAME_ENCODING: &str =
    "If the dump is not UTF-8, name its character set in its first line, as in `SET NAMES latin1;`";

/// What to do about a message of the server, if it is about a character set.
pub(super) fn encoding_hint(message: &str) -> String {
    if message.starts_with("Incorrect string value") || message.starts_with("Cannot convert") {
        format!(
            ": the text is invalid in the dump's character set, or the column cannot store it. {NAME_ENCODING}"
        )
    } else {
        String::new()
    }
}

/// Warns of a definition with invalid text. The server replaces it in comments and members of an ENUM without a warning.
/// It is not refused, because the default of a binary column may be written so.
pub(super) async fn check_encoding(
    session: &mut Connection,
    (line, sql): (u64, &[u8]),
    warnings: &mut Warnings,
) -> Result<(), SqlError> {
    if Insert::parse(sql).is_none()
        && std::str::from_utf8(sql).is_err()
        && session.row("SELECT @@character_set_client").await?.at(0).starts_with("utf8")
    {
        warnings.push(format!(
            "line {line} of the dump is not valid UTF-8, so its text may have changed. {NAME_ENCODING}"
        ));
    }
    Ok(())
}

/// Fails if the session's last statement, `sql` from `line`, changed a value. `is_own` is for dumps of this provider.
pub(super) async fn check(
    session: &mut Connection,
    (line, sql): (u64, &[u8]),
    is_own: bool,
    warnings: &mut Warnings,
) -> Result<()> {
    if session.warning_count() == 0 {
        return Ok(());
    }
    let reported = session.query("SHOW WARNINGS").await?;
    if reported.len() >= MAX_WARNINGS {
        warnings.push(format!(
            "line {line} of the dump caused too many warnings to check all its values for changes"
        ));
    }
    let (insert, mut target) = (Insert::parse(sql), None);
    for warning in &reported {
        let (code, message) = (warning.at(1).parse().unwrap_or(0), warning.at(2));
        if code == EXPIRED_EVENT {
            warnings.push(format!("line {line} of the dump: {}", excerpt(&message)));
        } else if code == DUPLICATE_MEMBER {
            let message = excerpt(&message);
            warnings.push(format!(
                "line {line} of the dump: {message}: rows get the first of the equal members"
            ));
        }
        let is_change = CHANGES.contains(&code)
            || (code == INCORRECT_VALUE && message.contains(" for column "));
        // Notes are about rounding, which strict mode allows too.
        if !is_change || warning.at(0) == "Note" {
            continue;
        }
        if let (None, Some(insert)) = (&target, &insert) {
            target = Some(Target::read(session, insert).await?);
        }
        match target.as_ref().and_then(|target| target.find(message)) {
            Some((column, _)) if column.get("Extra").contains("GENERATED") => {}
            // The rows of this provider have no expressions, so it is that of a generated column.
            None if is_own && insert.is_some() && IN_EXPRESSION.contains(&code) => {}
            Some((_, true)) if code == TRUNCATED => {}
            // Earlier versions wrote such values, and their dump may be the only copy of the other data.
            Some((column, _)) if is_own && was_dumped_inexactly(column.get("Type")) => {
                let table = insert.as_ref().map(|insert| insert.table.as_str()).unwrap_or_default();
                warnings.push(format!(
                    "the column {:?} of the table {} may have changed values: the dump has some that it cannot hold",
                    column.get("Field"),
                    excerpt(&table)
                ));
            }
            _ => {
                let (hint, message) = (encoding_hint(message), excerpt(&message));
                return Err(invalid(format!(
                    "line {line} of the dump would change a value: {message}{hint}"
                )));
            }
        }
    }
    Ok(())
}

/// `mariadb-dump` loses emoji among the members of a type, and rounds the largest `FLOAT(M,D)` out of its range.
fn was_dumped_inexactly(column_type: &str) -> bool {
    let has_members = column_type.starts_with("enum(") || column_type.starts_with("set(");
    (has_members && column_type.contains('?')) || column_type.starts_with("float(")
}

/// The columns of an INSERT's table.
struct Target {
    /// Each column, and the numbers of the rows that give it the empty value of an ENUM.
    columns: Vec<(Row, BTreeSet<usize>)>,
}

impl Target {
    async fn read(session: &mut Connection, insert: &Insert<'_>) -> Result<Self> {
        let all = session.query(&format!("SHOW COLUMNS FROM {}", insert.table)).await?;
        let visible = all.iter().filter(|column| !column.get("Extra").contains("INVISIBLE"));
        let visible = || visible.map(|column| column.get("Field").to_owned()).collect();
        let order: Vec<String> = insert.columns.clone().unwrap_or_else(visible);
        let columns = all.into_iter().map(|column| {
            let name = column.get("Field").to_lowercase();
            let position = order.iter().position(|listed| listed.to_lowercase() == name);
            let position = position.filter(|_| column.get("Type").starts_with("enum("));
            let empty = position.map(|position| insert.rows_with_empty_value(position));
            (column, empty.unwrap_or_default())
        });
        Ok(Self { columns: columns.collect() })
    }

    /// The column of a warning, and whether it was given the empty value of an ENUM, which it stores despite the warning.
    fn find(&self, message: &str) -> Option<(&Row, bool)> {
        let (start, row) = message.rsplit_once(" at row ")?;
        let (column, empty) = self.columns.iter().find(|(column, _)| {
            let name = column.get("Field");
            start.ends_with(&format!(" column '{name}'")) || start.ends_with(&format!("`.`{name}`"))
        })?;
        Some((column, empty.contains(&row.parse().ok()?)))
    }
}
