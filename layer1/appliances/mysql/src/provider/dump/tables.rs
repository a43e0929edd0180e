//! Dumps sequences, and tables with their rows.

use appliance_provider::{ApiError, CopyMode, Result};

use super::Dump;
use super::columns::{Column, hexadecimal};
use crate::provider::load::NO_SUCH_TABLE;
use crate::provider::rewrite::remove_database;
use crate::provider::swap::staging_name;
use crate::provider::warnings::excerpt;
use crate::wire::{identifier, quoted};

/// An INSERT ends after the row with which it reaches this size.
const STATEMENT: usize = 1 << 20;
/// The values of a larger row are sent in parts of this size, because their literals may not fit into one statement.
const PART: usize = 8 << 20;
/// Only strings are longer than this.
const SHORT_VALUE: usize = 4 << 10;
/// The server's error for a table after DISCARD TABLESPACE.
const DISCARDED: u16 = 1814;

/// A value of a row, with its position and its column.
type Field<'a> = (usize, (&'a Column, Option<&'a [u8]>));

impl Dump<'_> {
    pub(super) async fn write_tables(&mut self) -> Result<()> {
        self.session.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        let mut tables = self.session.query("SHOW FULL TABLES WHERE Table_type <> 'VIEW'").await?;
        // The defaults of columns may use sequences.
        tables.sort_by_key(|table| table.at(1) != "SEQUENCE");
        for table in &tables {
            if self.mode == CopyMode::Rehearsal && !self.restart_transaction(table.at(0)).await? {
                continue;
            }
            let written = match table.at(1) {
                "SEQUENCE" => self.write_sequence(table.at(0)).await,
                _ => self.write_table(table.at(0)).await,
            };
            written.map_err(|error| {
                let (table, cause) = (table.at(0), error.message);
                ApiError::conflict(format!("the dump failed at the table {table:?}: {cause}"))
            })?;
        }
        Ok(self.session.execute("COMMIT").await?)
    }

    /// Releases the tables that were read, and locks the next one in its current form, so that the app can change the
    /// others. Returns false if it was dropped.
    async fn restart_transaction(&mut self, table: &str) -> Result<bool> {
        self.session.execute("START TRANSACTION").await?;
        let lock = format!("SELECT 1 FROM {} LIMIT 0", identifier(table));
        // Any other error occurs again when the table is read.
        Ok(!self.session.execute(lock).await.is_err_and(|it| it.code() == Some(NO_SUCH_TABLE)))
    }

    async fn write_sequence(&mut self, sequence: &str) -> Result<()> {
        let name = identifier(sequence);
        let shown = self.session.row(&format!("SHOW CREATE SEQUENCE {name}")).await?;
        let state = format!(
            "SELECT next_not_cached_value, cycle_count, \
             IF(increment < 0, next_not_cached_value > start_value, next_not_cached_value < start_value) FROM {name}"
        );
        let state = self.session.row(&state).await?;
        let (definition, next, round) = (shown.at(1), state.at(0), state.at(1));
        // SETVAL does not move a sequence backwards.
        let restart = match state.at(2) {
            "1" => format!("ALTER SEQUENCE {name} RESTART WITH {next};\n"),
            _ => String::new(),
        };
        self.write(format!(
            "\nDROP SEQUENCE IF EXISTS {name};\n{definition};\n{restart}DO SETVAL({name}, {next}, 0, {round});\n"
        ))
        .await
    }

    async fn write_table(&mut self, table: &str) -> Result<()> {
        let name = identifier(table);
        // The lock of this read keeps the definition from changing. With a binary log, not even a savepoint releases it
        // before the commit.
        let has_rows = match self.session.execute(format!("SELECT 1 FROM {name} LIMIT 1")).await {
            Err(error) if error.code() == Some(DISCARDED) => {
                self.warnings
                    .push(format!("the table {table:?} is dumped empty: {}", excerpt(&error)));
                false
            }
            locked => locked.map(|()| true)?,
        };
        let shown = self.session.row(&format!("SHOW CREATE TABLE {name}")).await?;
        // Earlier versions left foreign keys without a parent pointing into the staging database.
        let definition = remove_database(shown.at(1), &staging_name(self.database));
        let mut definition = remove_database(&definition, self.database);
        let mut columns = self.columns(table).await?;
        if columns.is_empty() {
            return Err(ApiError::conflict("the server lists none of its columns"));
        }
        for column in &columns {
            self.correct_definition(&mut definition, table, column).await?;
        }
        self.write(format!("\nDROP TABLE IF EXISTS {name};\n{definition};\n")).await?;
        if !has_rows {
            return Ok(());
        }
        let resume = self.suspend_generated(table, &definition, &columns).await?;

        let kind = format!(
            "SELECT table_type FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = {}",
            quoted(table)
        );
        let is_versioned = self.session.row(&kind).await?.at(0) == "SYSTEM VERSIONED";
        let period = columns.iter().find(|column| column.is_period());
        let has_history = is_versioned && period.is_none_or(|it| it.data_type == "timestamp");
        if is_versioned && !has_history {
            self.warnings.push(format!(
                "only the current rows of the table {table:?} are in the dump: a history by transaction IDs cannot be restored"
            ));
        } else if is_versioned && period.is_none() {
            columns.extend(Column::implicit_period());
        }
        // A row that is inserted and deleted in one statement never was current, and the server refuses it in an INSERT.
        let bound = |generation: &str| columns.iter().find(|it| it.generation == generation);
        let is_wanted = match bound("ROW START").zip(bound("ROW END")).filter(|_| has_history) {
            Some((start, end)) => {
                format!("{} < {}", identifier(&start.name), identifier(&end.name))
            }
            None => "1".to_owned(),
        };
        columns.retain(|it| it.generation.is_empty() || (has_history && it.is_period()));
        let history = if has_history { "FOR SYSTEM_TIME ALL" } else { "" };
        let values: String = columns.iter().map(|column| column.selection() + ", ").collect();
        self.session.execute("SET character_set_results = binary").await?;
        self.session
            .start_rows(&format!("SELECT {values}{is_wanted} FROM {name} {history}"))
            .await?;
        self.write_rows(table, &columns).await?;
        self.write(resume).await?;
        Ok(self.session.execute("SET character_set_results = utf8mb4").await?)
    }

    /// Each row has the values of `columns`, and then 0 if it must be left out.
    async fn write_rows(&mut self, table: &str, columns: &[Column]) -> Result<()> {
        // The size of the unfinished statement, and the positions of the columns that it leaves out.
        let (mut size, mut omitted) = (0, Vec::new());
        while let Some(row) = self.session.next_row().await? {
            let values = row.values().take(columns.len() + 1).collect::<Result<Vec<_>, _>>()?;
            if values.last() == Some(&Some(b"0")) {
                self.warnings.push(format!(
                    "the history of the table {table:?} is dumped without the rows that were deleted at the moment of their insertion"
                ));
                continue;
            }
            let (is_large, values) = (row.size() > PART, columns.iter().zip(values).enumerate());
            let (empty, values): (Vec<_>, Vec<_>) =
                values.partition(|(_, (column, value))| column.must_omit(*value));
            for (_, (Column { name, .. }, _)) in
                empty.iter().filter(|(_, (it, _))| !it.default.is_empty())
            {
                self.warnings.push(format!(
                    "the column {name:?} of the table {table:?} has empty values, which are not valid geometries: a restore stores its default"
                ));
            }
            let empty: Vec<_> = empty.iter().map(|(index, _)| *index).collect();
            if size >= STATEMENT || (size > 0 && (is_large || empty != omitted)) {
                self.write(";\n").await?;
                size = 0;
            }
            omitted = empty;
            let tuple = self.tuple(&values, is_large).await?;
            if size == 0 {
                let names: Vec<_> =
                    values.iter().map(|(_, (it, _))| identifier(&it.name)).collect();
                let (table, names) = (identifier(table), names.join(", "));
                self.write(format!("INSERT INTO {table} ({names}) VALUES\n")).await?;
            } else {
                self.write(",\n").await?;
            }
            size += tuple.len();
            self.write(tuple).await?;
        }
        self.write(if size > 0 { ";\nCOMMIT;\n" } else { "" }).await
    }

    /// The values of a row in parentheses. Long values of a large row are first written as variables.
    async fn tuple(&mut self, fields: &[Field<'_>], is_large: bool) -> Result<Vec<u8>> {
        let mut tuple = vec![b'('];
        for (index, (column, value)) in fields {
            if tuple.len() > 1 {
                tuple.push(b',');
            }
            match value {
                None => tuple.extend_from_slice(b"NULL"),
                Some(value) if is_large && value.len() > SHORT_VALUE => {
                    let variable = format!("@value{index}");
                    self.write(format!("SET {variable} = X'';\n")).await?;
                    for part in value.chunks(PART).map(hexadecimal) {
                        self.write(format!("SET {variable} = CONCAT({variable}, {part});\n"))
                            .await?;
                    }
                    tuple.extend(variable.bytes());
                }
                Some(value) => column.push_literal(&mut tuple, value),
            }
        }
        tuple.push(b')');
        Ok(tuple)
    }
}
