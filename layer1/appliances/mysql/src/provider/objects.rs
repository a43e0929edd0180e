//! Reads and creates routines, views, triggers and events.

use std::fmt;

use appliance_provider::Result;
use serde::{Deserialize, Serialize};

use super::load::is_permanent;
use super::rewrite::{remove_database, remove_definer};
use super::warnings::{Warnings, excerpt};
use crate::wire::{Connection, SqlError, identifier, quoted};

/// The server's errors for a view, routine, trigger and event that exists.
const EXISTS: [u16; 4] = [1050, 1304, 1359, 1537];

/// The kind and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Name {
    /// The keyword after CREATE.
    pub(super) kind: String,
    pub(super) name: String,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} {:?}", self.kind.to_lowercase(), self.name)
    }
}

/// An object without the names of its database and its definer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Object {
    #[serde(flatten)]
    pub(super) name: Name,
    /// A SET statement for the session that creates it.
    pub(super) settings: String,
    pub(super) definition: String,
    /// The database's collation at its creation, which its parameters and variables inherit. Empty if it does not matter.
    #[serde(default)]
    database_collation: String,
}

/// The objects of the current database. Routines precede the views that call them, and triggers are in the order in
/// which they fire.
pub(super) async fn list(session: &mut Connection) -> Result<Vec<Name>, SqlError> {
    let mut names = Vec::new();
    for list in [
        "routine_type, routine_name FROM information_schema.routines WHERE routine_schema = DATABASE() ORDER BY 1, 2",
        "'VIEW', table_name FROM information_schema.views WHERE table_schema = DATABASE() ORDER BY 2",
        "'TRIGGER', trigger_name FROM information_schema.triggers WHERE trigger_schema = DATABASE() \
         ORDER BY action_order, 2",
        "'EVENT', event_name FROM information_schema.events WHERE event_schema = DATABASE() ORDER BY 2",
    ] {
        let rows = session.query(&format!("SELECT {list}")).await?;
        names.extend(
            rows.iter().map(|row| Name { kind: row.at(0).to_owned(), name: row.at(1).to_owned() }),
        );
    }
    Ok(names)
}

impl Object {
    /// Reads an object of `database`, which must be the current one. A broken view leaves the session with a warning.
    pub(super) async fn read(
        session: &mut Connection,
        database: &str,
        name: &Name,
    ) -> Result<Self, SqlError> {
        let show = format!("SHOW CREATE {} {}", name.kind, identifier(&name.name));
        let shown = session.row(&show).await?;
        let text = shown
            .find(|column| column.starts_with("Create ") || column == "SQL Original Statement");
        let mut definition = remove_database(text, database).into_bytes();
        remove_definer(&mut definition);
        let variables: &[&str] = match name.kind.as_str() {
            "EVENT" => &["sql_mode", "collation_connection", "time_zone"],
            _ => &["sql_mode", "collation_connection"],
        };
        let settings = variables.iter().map(|name| format!("{name} = {}", quoted(shown.get(name))));
        Ok(Self {
            name: name.clone(),
            settings: format!("SET {}", settings.collect::<Vec<_>>().join(", ")),
            definition: String::from_utf8_lossy(&definition).into_owned(),
            database_collation: shown.get("Database Collation").to_owned(),
        })
    }

    /// The statements to run before and after the definition, in a database whose default is `collation`.
    pub(super) fn surroundings(&self, collation: &str) -> (Vec<String>, Vec<String>) {
        // Its SQL mode could change the meaning of the statements that follow.
        let (mut before, mut after) =
            (vec![self.settings.clone()], vec!["SET sql_mode = DEFAULT".to_owned()]);
        if !["", collation].contains(&self.database_collation.as_str()) {
            before.insert(0, format!("ALTER DATABASE COLLATE {}", self.database_collation));
            after.push(format!("ALTER DATABASE COLLATE {collation}"));
        }
        (before, after)
    }

    async fn create(&self, session: &mut Connection, collation: &str) -> Result<(), SqlError> {
        let (before, after) = self.surroundings(collation);
        let mut created = Ok(());
        for statement in before.iter().chain([&self.definition]) {
            created = session.execute(statement).await;
            if created.is_err() {
                break;
            }
        }
        for statement in after {
            created = created.and(session.execute(statement).await);
        }
        created
    }
}

/// Creates the objects that are missing, and warns of those that cannot be created. Views may use each other in any order.
pub(super) async fn create_all(
    session: &mut Connection,
    objects: &[Object],
    collation: &str,
) -> Result<Warnings> {
    let mut missing: Vec<_> = objects.iter().collect();
    loop {
        let (mut failed, mut warnings) = (Vec::new(), Warnings::default());
        for object in &missing {
            match object.create(session, collation).await {
                Err(SqlError::Server { code, .. }) if EXISTS.contains(&code) => {}
                Err(error) if is_permanent(&error) => {
                    warnings.push(not_restored(&object.name, &excerpt(&error)));
                    failed.push(*object);
                }
                created => created?,
            }
        }
        if failed.is_empty() || failed.len() == missing.len() {
            return Ok(warnings);
        }
        missing = failed;
    }
}

pub(super) fn not_restored(name: &Name, cause: &str) -> String {
    format!("{name} was not restored: {cause}; its definition is in the dump")
}
