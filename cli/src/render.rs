//! Formats times, sizes, exit statuses and tables. Performs no I/O.

pub(crate) mod exit;
pub(crate) mod time;

use kit_terminal::Table;
use kit_units::Bytes;

pub(crate) use exit::{describe_exit, fatal_signal};
pub(crate) use time::{age, ago, go_duration, go_time, parse_seconds, precise_time, time};

pub(crate) fn size(bytes: u64) -> String {
    Bytes(bytes).rounded().to_string()
}

/// A size in the original client's format.
pub(crate) fn binary_size(bytes: u64) -> String {
    kit_units::format_size(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// A title that scripts know in mixed case. On a terminal, all are in upper case.
pub(crate) fn title(text: &str, is_terminal: bool) -> String {
    if is_terminal { text.to_uppercase() } else { text.to_owned() }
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
