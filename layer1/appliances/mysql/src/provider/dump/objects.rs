//! Dumps routines, views, triggers and events, and warns of those that a restore cannot create.

use std::collections::BTreeSet;

use appliance_provider::Result;

use super::Dump;
use crate::provider::load::is_permanent;
use crate::provider::objects::{self, Name, Object};
use crate::provider::rewrite::{qualified_tables, trigger_columns};
use crate::provider::warnings::excerpt;
use crate::wire::quoted;

impl Dump<'_> {
    /// `collation` is the database's default.
    pub(super) async fn write_objects(&mut self, collation: &str) -> Result<()> {
        // Each object, with the tables and views that it reads if it is a view.
        let mut pending = Vec::new();
        for name in objects::list(&mut self.session).await? {
            let sources = self.view_sources(&name).await?;
            pending.push((name, sources));
        }
        while !pending.is_empty() {
            let views = pending.iter().filter(|(name, _)| name.kind == "VIEW");
            let views: BTreeSet<_> = views.map(|(view, _)| view.name.clone()).collect();
            let (mut ready, mut waiting): (Vec<_>, Vec<_>) =
                pending.into_iter().partition(|(_, sources)| sources.is_disjoint(&views));
            // Renaming views can make them read each other.
            if ready.is_empty() {
                ready.append(&mut waiting);
            }
            for (name, _) in ready {
                self.write_object(&name, collation).await?;
            }
            pending = waiting;
        }
        Ok(())
    }

    async fn view_sources(&mut self, Name { kind, name }: &Name) -> Result<BTreeSet<String>> {
        if kind != "VIEW" {
            return Ok(BTreeSet::new());
        }
        let query = format!(
            "SELECT view_definition FROM information_schema.views WHERE table_schema = DATABASE() AND table_name = {}",
            quoted(name)
        );
        Ok(qualified_tables(self.session.row(&query).await?.at(0).as_bytes(), self.database))
    }

    async fn write_object(&mut self, name: &Name, collation: &str) -> Result<()> {
        let object = match Object::read(&mut self.session, self.database, name).await {
            Err(error) if is_permanent(&error) => {
                self.warnings.push(format!("{name} is not in the dump: {}", excerpt(&error)));
                return Ok(());
            }
            object => object?,
        };
        if let Some(defect) = self.find_defect(&object).await? {
            self.warnings.push(format!(
                "{name} {defect}: its definition is in the dump, but a restore will skip it"
            ));
        }
        if object.definition.contains(char::REPLACEMENT_CHARACTER) {
            self.warnings.push(format!(
                "{name} contains bytes that are not valid text, which the dump replaces: write them as X'…'"
            ));
        }
        let (before, after) = object.surroundings(collation);
        let (before, after, definition) =
            (before.join(";\n"), after.join(";\n"), object.definition);
        // The definition may end with a comment.
        self.write(format!("\n{before};\nDELIMITER ;;\n{definition}\n;;\nDELIMITER ;\n{after};\n"))
            .await
    }

    /// Why the object that was just read cannot be created again.
    async fn find_defect(&mut self, object: &Object) -> Result<Option<String>> {
        let Name { kind, name } = &object.name;
        if kind == "VIEW" && self.session.warning_count() > 0 {
            let warnings = self.session.query("SHOW WARNINGS").await?;
            let is_broken = warnings.iter().any(|warning| warning.at(1) == "1356");
            return Ok(is_broken.then(|| "uses a missing table, column or function".to_owned()));
        }
        if kind != "TRIGGER" {
            return Ok(None);
        }
        let query = format!(
            "SELECT event_object_table FROM information_schema.triggers \
             WHERE trigger_schema = DATABASE() AND BINARY trigger_name = {}",
            quoted(name)
        );
        let table = self.session.row(&query).await?;
        let columns = self.columns(table.at(0)).await?;
        let exists = |used: &String| {
            columns.iter().any(|column| column.name.to_lowercase() == used.to_lowercase())
        };
        let missing = trigger_columns(object.definition.as_bytes()).find(|used| !exists(used));
        Ok(missing.map(|column| format!("uses the missing column {:?}", excerpt(&column))))
    }
}
