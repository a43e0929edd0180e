//! Formats times, sizes, exit statuses and tables. Performs no I/O.

pub(crate) mod exit;
pub(crate) mod time;

use kit_terminal::Table;
use kit_units::Bytes;

pub(crate) use exit::{describe_exit, fatal_signal};
pub(crate) use time::{ago, go_duration, go_time, parse_seconds};

pub(crate) fn size(bytes: u64) -> String {
    Bytes(bytes).rounded().to_string()
}

/// A table with only those `columns` that are marked as shown.
pub(crate) fn table<const N: usize>(
    columns: [(&str, bool); N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Table {
    let mut table = Table::new();
    for row in std::iter::once(columns.map(|(title, _)| title.to_owned())).chain(rows) {
        table.row(
            row.into_iter()
                .zip(columns)
                .filter_map(|(cell, (_, is_shown))| is_shown.then_some(cell)),
        );
    }
    table
}
