//! Keeps generated columns from rejecting rows. No statement can set their values, so a restore computes them again.

use std::collections::BTreeSet;

use appliance_provider::Result;

use super::Dump;
use super::columns::Column;
use crate::provider::load::is_permanent;
use crate::provider::rewrite::table_element;
use crate::wire::{identifier, quoted};

impl Dump<'_> {
    /// Writes the statements that must precede the rows of a table, and returns those that must follow them.
    pub(super) async fn suspend_generated(
        &mut self,
        table: &str,
        definition: &str,
        columns: &[Column],
    ) -> Result<String> {
        let (name, mut resume) = (identifier(table), String::new());
        for key in self.keys_in_other_time_zones(table, columns).await? {
            let Some(parts) = table_element(definition, &format!("UNIQUE KEY {key}")) else {
                continue;
            };
            self.write(format!("DROP INDEX {key} ON {name};\n")).await?;
            resume += &format!("CREATE UNIQUE INDEX {key} ON {name} {parts};\n");
        }
        // A virtual column is added or changed without being computed, but an INSERT computes it.
        for column in self.failing_columns(&name, columns).await? {
            let Some(original) = table_element(definition, &column) else { continue };
            let (start, end) =
                (original.split_once(" GENERATED "), original.rsplit_once(") VIRTUAL"));
            let Some(((start, _), (_, end))) = start.zip(end) else { continue };
            let modify = format!("ALTER TABLE {name} MODIFY {column}");
            self.write(format!("{modify} {start} AS (NULL) VIRTUAL{end};\n")).await?;
            resume += &format!("{modify} {original};\n");
        }
        Ok(resume)
    }

    /// The quoted names of the virtual columns whose expression fails for some row. Reading such a column only warns.
    async fn failing_columns(&mut self, table: &str, columns: &[Column]) -> Result<Vec<String>> {
        let is_virtual =
            |it: &&Column| !it.generation.is_empty() && !it.is_stored && !it.is_period();
        let candidates: Vec<_> = columns.iter().filter(is_virtual).collect();
        let mut failing = Vec::new();
        if !candidates.is_empty() && self.fails(table, &candidates).await? {
            for column in candidates {
                if self.fails(table, &[column]).await? {
                    failing.push(identifier(&column.name));
                }
            }
        }
        Ok(failing)
    }

    async fn fails(&mut self, table: &str, columns: &[&Column]) -> Result<bool> {
        let counts: Vec<_> =
            columns.iter().map(|it| format!("COUNT(CRC32({}))", it.generation)).collect();
        match self.session.execute(format!("SELECT {} FROM {table}", counts.join(", "))).await {
            Err(error) if is_permanent(&error) => Ok(true),
            counted => Ok(counted.map(|()| false)?),
        }
    }

    /// Warns of stored columns that were computed from a TIMESTAMP in another time zone. Returns the quoted names of the
    /// unique keys that may have duplicates in UTC. The time zone of a virtual column's key cannot be known.
    async fn keys_in_other_time_zones(
        &mut self,
        table: &str,
        columns: &[Column],
    ) -> Result<BTreeSet<String>> {
        let mut keys = BTreeSet::new();
        for Column { name, generation, is_stored, .. } in columns {
            let is_used = |it: &Column| generation.contains(&identifier(&it.name));
            if !columns.iter().any(|it| it.data_type == "timestamp" && is_used(it)) {
                continue;
            }
            if *is_stored {
                let (from, column) = (identifier(table), identifier(name));
                let query =
                    format!("SELECT 1 FROM {from} WHERE NOT ({column} <=> ({generation})) LIMIT 1");
                let may_differ = match self.session.query(&query).await {
                    Err(error) if is_permanent(&error) => true,
                    rows => !rows?.is_empty(),
                };
                if !may_differ {
                    continue;
                }
                self.warnings.push(format!(
                    "a restore may change values of the generated column {name:?} of the table {table:?}: it computes them in UTC"
                ));
            }
            // An AUTO_INCREMENT column cannot be without its key.
            let counter = columns.iter().find(|it| it.is_auto_increment).map_or("", |it| &it.name);
            let query = format!(
                "SELECT index_name FROM information_schema.statistics \
                 WHERE table_schema = DATABASE() AND table_name = {} AND NOT non_unique \
                 GROUP BY index_name HAVING MAX(column_name = {}) AND NOT MAX(column_name = {})",
                quoted(table),
                quoted(name),
                quoted(counter)
            );
            keys.extend(self.session.query(&query).await?.iter().map(|key| identifier(key.at(0))));
        }
        Ok(keys)
    }
}
