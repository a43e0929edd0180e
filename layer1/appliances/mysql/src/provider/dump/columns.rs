//! How the values of each type of column are read and written without a change.

use appliance_provider::Result;

use super::Dump;
use crate::provider::rewrite::count_strings;
use crate::wire::{Row, identifier, push_quoted, quoted};

const INTEGERS: [&str; 7] =
    ["tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year"];
/// Types without a character set whose values are read as text.
const FORMATTED: [&str; 7] = ["date", "time", "datetime", "timestamp", "uuid", "inet4", "inet6"];
const GEOMETRIES: [&str; 8] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geometrycollection",
];

#[derive(Debug, Default)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) data_type: String,
    /// The type with its length or its members.
    full_type: String,
    charset: String,
    /// The digits in all and after the point, as in `FLOAT(10,2)`.
    digits: Option<(u8, u8)>,
    /// Empty if it has none, not even NULL.
    pub(super) default: String,
    /// The expression of a generated column, `ROW START` or `ROW END`.
    pub(super) generation: String,
    pub(super) is_stored: bool,
    pub(super) is_auto_increment: bool,
}

impl Column {
    fn from_row(row: &Row) -> Self {
        let text = |index| row.at(index).to_owned();
        Self {
            name: text(0),
            data_type: text(1),
            full_type: text(2),
            charset: text(3),
            digits: row.at(4).parse().ok().zip(row.at(5).parse().ok()),
            default: text(6),
            generation: text(7),
            is_stored: row.at(8).contains("STORED"),
            is_auto_increment: row.at(8).contains("auto_increment"),
        }
    }

    /// The columns that system versioning adds, and that the catalog does not list.
    pub(super) fn implicit_period() -> [Self; 2] {
        [("row_start", "ROW START"), ("row_end", "ROW END")].map(|(name, generation)| Self {
            name: name.to_owned(),
            data_type: "timestamp".to_owned(),
            generation: generation.to_owned(),
            ..Self::default()
        })
    }

    pub(super) fn is_period(&self) -> bool {
        matches!(self.generation.as_str(), "ROW START" | "ROW END")
    }

    /// Whether an INSERT can store a value only by leaving the column out. Existing rows get an empty value, which is
    /// not a valid geometry, when a NOT NULL column is added.
    pub(super) fn must_omit(&self, value: Option<&[u8]>) -> bool {
        value.is_some_and(<[u8]>::is_empty) && GEOMETRIES.contains(&self.data_type.as_str())
    }

    /// The expression that selects its exact value.
    pub(super) fn selection(&self) -> String {
        let name = identifier(&self.name);
        match (self.data_type.as_str(), self.digits) {
            // The nearest float to the largest value may be above it, and would be out of range.
            ("float" | "double", Some((all, fraction))) => {
                let max = format!("(1e{} - 1e-{fraction})", all.saturating_sub(fraction));
                format!("CAST(LEAST(GREATEST(CAST({name} AS DOUBLE), -{max}), {max}) AS DOUBLE)")
            }
            // The server prints only six digits of a FLOAT, but all of a DOUBLE.
            ("float", None) => format!("CAST({name} AS DOUBLE)"),
            ("bit", _) => format!("CAST({name} AS UNSIGNED)"),
            // The empty value that an invalid one became differs from a member that is empty.
            ("enum" | "set", _) if self.has_empty_member() => format!("CAST({name} AS UNSIGNED)"),
            _ => name,
        }
    }

    fn has_empty_member(&self) -> bool {
        ["('',", ",'',", ",'')", "('')"].iter().any(|member| self.full_type.contains(member))
    }

    /// Appends the literal for a value of [`selection`](Self::selection), which has the column's own character set.
    pub(super) fn push_literal(&self, sql: &mut Vec<u8>, value: &[u8]) {
        match self.data_type.as_str() {
            "float" | "double" | "bit" => sql.extend_from_slice(value),
            "enum" | "set" if self.has_empty_member() => sql.extend_from_slice(value),
            other if INTEGERS.contains(&other) => sql.extend_from_slice(value),
            other if FORMATTED.contains(&other) => push_quoted(sql, value),
            _ if self.is_plain_text(value) => push_quoted(sql, value),
            _ if self.charset.is_empty() => sql.extend_from_slice(hexadecimal(value).as_bytes()),
            _ => sql.extend(format!("_{} {}", self.charset, hexadecimal(value)).bytes()),
        }
    }

    /// Whether a value has the same bytes in UTF-8.
    fn is_plain_text(&self, value: &[u8]) -> bool {
        match self.charset.as_str() {
            "utf8mb4" | "utf8mb3" => std::str::from_utf8(value).is_ok(),
            "latin1" | "ascii" => value.is_ascii(),
            _ => value.is_empty(),
        }
    }

    /// The literal for a member or a default, where no introducer is allowed.
    fn definition_literal(&self, value: &[u8]) -> String {
        if self.is_plain_text(value) {
            quoted(&String::from_utf8_lossy(value))
        } else {
            hexadecimal(value)
        }
    }
}

pub(super) fn hexadecimal(value: &[u8]) -> String {
    format!("X'{}'", hex::encode(value))
}

impl Dump<'_> {
    pub(super) async fn columns(&mut self, table: &str) -> Result<Vec<Column>> {
        let query = format!(
            "SELECT column_name, data_type, column_type, character_set_name, numeric_precision, numeric_scale, \
             column_default, generation_expression, extra FROM information_schema.columns \
             WHERE table_schema = DATABASE() AND table_name = {} ORDER BY ordinal_position",
            quoted(table)
        );
        Ok(self.session.query(&query).await?.iter().map(Column::from_row).collect())
    }

    /// Corrects a column in its table's `definition`. The server prints the members of an ENUM or SET and most defaults
    /// in a character set without emoji, which become question marks, and the default of a FLOAT with six digits.
    pub(super) async fn correct_definition(
        &mut self,
        definition: &mut String,
        table: &str,
        column: &Column,
    ) -> Result<()> {
        let Column { data_type, full_type, default, .. } = column;
        let start = format!("\n  {} ", identifier(&column.name));
        let Some(at) = definition.find(&format!("{start}{full_type}")) else { return Ok(()) };
        let (at, has_members) = (at + start.len(), matches!(data_type.as_str(), "enum" | "set"));
        let is_text = (has_members || data_type.ends_with("char")) && default.starts_with('\'');
        let rounded = default.parse::<f32>().ok().filter(|it| data_type == "float" && *it != 0.0);
        if (rounded.is_some() || (is_text && default.contains('?')))
            && let Some(line) = definition[at + full_type.len()..].lines().next()
            && let Some(offset) = line.find(&format!(" DEFAULT {default}"))
        {
            let from = at + full_type.len() + offset + " DEFAULT ".len();
            let exact = self.stored_literals(table, column, "(DEFAULT)").await?;
            if rounded.is_none() || exact.parse().ok() != rounded {
                definition.replace_range(from..from + default.len(), &exact);
            }
        }
        if has_members && full_type.contains('?') {
            let numbers = (0..count_strings(full_type.as_bytes())).map(|index| {
                if data_type == "set" {
                    format!("(1 << {index})")
                } else {
                    format!("({index} + 1)")
                }
            });
            let numbers = numbers.collect::<Vec<_>>().join(",");
            let exact = self.stored_literals(table, column, &numbers).await?;
            definition.replace_range(at..at + full_type.len(), &format!("{data_type}({exact})"));
        }
        Ok(())
    }

    /// Inserts `rows` into a temporary copy of a column, and returns the list of the values that it stored.
    async fn stored_literals(
        &mut self,
        table: &str,
        column: &Column,
        rows: &str,
    ) -> Result<String> {
        // No table of the app has the database's random name.
        let (copy, name) = (identifier(self.database), identifier(&column.name));
        let table = identifier(table);
        let create = format!("CREATE TEMPORARY TABLE {copy} SELECT {name} FROM {table} LIMIT 0");
        self.session.execute(create).await?;
        self.session.execute(format!("INSERT INTO {copy} ({name}) VALUES {rows}")).await?;
        let is_float = column.data_type == "float";
        let value = if is_float { column.selection() } else { format!("HEX({name})") };
        let values = self.session.query(&format!("SELECT {value} FROM {copy}")).await?;
        self.session.execute(format!("DROP TEMPORARY TABLE {copy}")).await?;
        let literals = values.iter().map(|value| match is_float {
            true => value.at(0).to_owned(),
            false => column.definition_literal(&hex::decode(value.at(0)).unwrap_or_default()),
        });
        Ok(literals.collect::<Vec<_>>().join(","))
    }
}
