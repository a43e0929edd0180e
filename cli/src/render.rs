//! Formats times, sizes, exit statuses and tables. Performs no I/O.

pub(crate) mod exit;
pub(crate) mod time;

use kit_terminal::Table;
use kit_units::Bytes;

pub(crate) use exit::{describe_exit, fatal_signal};
pub(crate) use time::{age, ago, go_duration, go_time, precise_time, time};

pub(crate) fn size(bytes: u64) -> String {
    Bytes(bytes).rounded().to_string()
}

/// A title that scripts know in mixed case. On a terminal, all are in upper case.
pub(crate) fn title(text: &str, is_terminal: bool) -> String {
    if is_terminal { text.to_uppercase() } else { text.to_owned() }
}

/// Breaks a text between words, into at least one line. Only a single word can exceed `width`.
pub(crate) fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut words = text.split_whitespace();
    let mut lines = vec![words.next().unwrap_or_default().to_owned()];
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < width => {
                line.extend([" ", word]);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}

/// A table with only those `columns` that are marked as shown.
pub(crate) fn table<const N: usize>(
    columns: [(impl Into<String>, bool); N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Table {
    let (mut table, shown) = (Table::new(), columns.each_ref().map(|(_, is_shown)| *is_shown));
    for row in std::iter::once(columns.map(|(title, _)| title.into())).chain(rows) {
        table.row(row.into_iter().zip(shown).filter_map(|(cell, shown)| shown.then_some(cell)));
    }
    table
}
