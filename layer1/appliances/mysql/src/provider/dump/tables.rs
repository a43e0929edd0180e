//! Dumps sequences, and tables with their rows.

use appliance_provider::{ApiError, Result};

use super::Dump;
use super::columns::{Column, hexadecimal};
use crate::provider::load::is_permanent;
use crate::provider::rewrite::remove_database;
use crate::provider::swap::staging_name;
use crate::provider::warnings::excerpt;
use crate::wire::{RawRow, identifier, quoted};

/// An INSERT ends after the row with which it reaches this size.
const STATEMENT: usize = 1 << 20;
/// The values of a larger row are sent in parts of this size, because their literals may not fit into one statement.
const PART: usize = 8 << 20;
/// Only strings are longer than this.
const SHORT_VALUE: usize = 4 << 10;
/// The server's error for a table after DISCARD TABLESPACE.
const DISCARDED: u16 = 1814;

impl Dump<'_> {
    pub(super) async fn write_tables(&mut self) -> Result<()> {
        self.session.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        self.session.execute("SAVEPOINT unlocked").await?;
        let mut tables = self.session.query("SHOW FULL TABLES WHERE Table_type <> 'VIEW'").await?;
        // The defaults of columns may use sequences.
        tables.sort_by_key(|table| table.at(1) != "SEQUENCE");
        for table in &tables {
            let written = match table.at(1) {
                "SEQUENCE" => self.write_sequence(table.at(0)).await,
                _ => self.write_table(table.at(0)).await,
            };
            written.map_err(|error| {
                let (table, cause) = (table.at(0), error.message);
                ApiError::conflict(format!("the dump failed at the table {table:?}: {cause}"))
            })?;
            // This releases the table's lock, for which a migration would wait until the end of the dump.
            self.session.execute("ROLLBACK TO SAVEPOINT unlocked").await?;
        }
        Ok(self.session.execute("COMMIT").await?)
    }

    async fn write_sequence(&mut self, sequence: &str) -> Result<()> {
        let name = identifier(sequence);
        let shown = self.session.row(&format!("SHOW CREATE SEQUENCE {name}")).await?;
        let state = format!("SELECT next_not_cached_value, cycle_count FROM {name}");
        let state = self.session.row(&state).await?;
        let (definition, next, round) = (shown.at(1), state.at(0), state.at(1));
        self.write(format!(
            "\nDROP SEQUENCE IF EXISTS {name};\n{definition};\nDO SETVAL({name}, {next}, 0, {round});\n"
        ))
        .await
    }

    async fn write_table(&mut self, table: &str) -> Result<()> {
        let name = identifier(table);
        // Until the savepoint is restored, the lock of this read keeps the definition from changing.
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
        self.check_time_zones(table, &columns).await?;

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
            columns.extend(["row_start", "row_end"].map(Column::implicit_period));
        }
        columns.retain(|it| it.generation.is_empty() || (has_history && it.is_period()));
        let history = if has_history { "FOR SYSTEM_TIME ALL" } else { "" };
        // The constant is for a table that has only generated columns.
        let values: String = columns.iter().map(|column| column.selection() + ", ").collect();
        self.session.execute("SET character_set_results = binary").await?;
        self.session.start_rows(&format!("SELECT {values}1 FROM {name} {history}")).await?;
        self.write_rows(&name, &columns).await?;
        Ok(self.session.execute("SET character_set_results = utf8mb4").await?)
    }

    async fn write_rows(&mut self, table: &str, columns: &[Column]) -> Result<()> {
        let names: Vec<_> = columns.iter().map(|column| identifier(&column.name)).collect();
        let insert = format!("INSERT INTO {table} ({}) VALUES\n", names.join(", "));
        // The size of the unfinished statement.
        let mut size = 0;
        while let Some(row) = self.session.next_row().await? {
            let is_large = row.size() > PART;
            if size >= STATEMENT || (size > 0 && is_large) {
                self.write(";\n").await?;
                size = 0;
            }
            let tuple = self.tuple(&row, columns, is_large).await?;
            self.write(if size == 0 { &insert } else { ",\n" }).await?;
            size += tuple.len();
            self.write(tuple).await?;
        }
        self.write(if size > 0 { ";\nCOMMIT;\n" } else { "" }).await
    }

    /// The values of a row in parentheses. Long values of a large row are first written as variables.
    async fn tuple(&mut self, row: &RawRow, columns: &[Column], is_large: bool) -> Result<Vec<u8>> {
        let mut tuple = vec![b'('];
        for (index, (column, value)) in columns.iter().zip(row.values()).enumerate() {
            if index > 0 {
                tuple.push(b',');
            }
            match value? {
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

    /// Warns of stored columns that were computed from a TIMESTAMP in another time zone. No statement can set them.
    async fn check_time_zones(&mut self, table: &str, columns: &[Column]) -> Result<()> {
        for Column { name, generation, .. } in columns.iter().filter(|column| column.is_stored) {
            let is_used = |it: &Column| generation.contains(&identifier(&it.name));
            if !columns.iter().any(|it| it.data_type == "timestamp" && is_used(it)) {
                continue;
            }
            let (from, column) = (identifier(table), identifier(name));
            let query =
                format!("SELECT 1 FROM {from} WHERE NOT ({column} <=> ({generation})) LIMIT 1");
            let may_differ = match self.session.query(&query).await {
                Err(error) if is_permanent(&error) => true,
                rows => !rows?.is_empty(),
            };
            if may_differ {
                self.warnings.push(format!(
                    "a restore may change values of the generated column {name:?} of the table {table:?}: it computes them in UTC"
                ));
            }
        }
        Ok(())
    }
}
