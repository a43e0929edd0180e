//! The steps of a move between servers. A restore also warns of things that it has copied exactly, so the inventory
//! lists every object.

use std::collections::BTreeMap;

use appliance_api::provider::{Inventory, MoveStep, Setting, SettingScope};
use appliance_provider::{ApiError, Checksum, Database, Provisioned, Result};
use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::rotation::end_sessions;
use super::{Databases, Defaults, SIZE, console, events, find, objects, reader, swap};
use crate::accounts::DUMPER;
use crate::wire::{Connection, identifier, quoted};

/// Each index and constraint with its table.
const KEYS: &str = "SELECT 'index', index_name, table_name FROM information_schema.statistics \
     WHERE table_schema = DATABASE() UNION ALL SELECT 'constraint', constraint_name, table_name \
     FROM information_schema.table_constraints WHERE table_schema = DATABASE()";
/// The largest table is last.
const TABLES: &str = "SELECT table_name, table_type, auto_increment FROM information_schema.tables \
     WHERE table_schema = DATABASE() AND table_type <> 'VIEW' ORDER BY data_length";
/// How many tables are read at once.
const CHECKSUM_SESSIONS: usize = 3;

impl Databases {
    pub(super) async fn run_move_step(
        &self,
        resource: &Provisioned,
        step: &MoveStep,
    ) -> Result<Inventory> {
        let (id, database) = (&resource.id, Database::from_resource(resource, "MYSQL_PWD")?);
        match step {
            MoveStep::Inspect => return self.inspect(id, &database).await,
            MoveStep::Check(_) => return Ok(Inventory::default()),
            MoveStep::Checksum => {
                let inventory = self.inspect(id, &database).await?;
                // In a rehearsal, the app is not locked out.
                let contents =
                    self.yield_to_app(&database.user, self.contents(&database.name)).await?;
                return Ok(Inventory { contents, ..inventory });
            }
            MoveStep::Lock => self.lock_for_move(id, &database).await?,
            MoveStep::Unlock => {
                let Database { user, password, name } = &database;
                let mut server = self.connect_and_lock(name).await?;
                find(&mut server, id, "1").await?;
                swap::set_password(&mut server, user, name, password).await?;
                server.execute(format!("ALTER USER `{user}` ACCOUNT UNLOCK")).await?;
                reader::refresh(&mut server, &database).await?;
                events::resume(&mut server, name).await?;
            }
            MoveStep::Finish(_) => analyze(&mut self.reader(&database.name).await?).await?,
        }
        Ok(Inventory::default())
    }

    async fn inspect(&self, id: &str, Database { user, name, .. }: &Database) -> Result<Inventory> {
        let mut server = self.connect().await?;
        let bytes = find(&mut server, id, SIZE).await?.at(0).parse().unwrap_or(0);
        let grants = ["db", "tables_priv", "procs_priv"].map(|table| {
            format!(
                "SELECT User FROM mysql.{table} WHERE Db = '{name}' AND User <> '{user}' \
                 AND User REGEXP '^[0-9a-f]{{32}}$'"
            )
        });
        let guests = server.query(&grants.join(" UNION ")).await?;
        let obstacles = guests.iter().map(|guest| {
            format!(
                "the user {} of another database has access, which cannot be moved: rotate the password to revoke it",
                guest.at(0)
            )
        });
        let Defaults { collation, comment } = Defaults::read(&mut server, name).await?;
        let settings = [("collation", collation), ("comment", comment)].map(|(name, value)| {
            Setting { scope: SettingScope::Database, name: name.to_owned(), value }
        });
        let salt = reader::salt(&mut server, user).await?;
        Ok(Inventory {
            bytes,
            obstacles: obstacles.collect(),
            settings: settings.into(),
            lists_all_objects: true,
            has_read_only_login: salt.is_some(),
            read_only_salt: salt.unwrap_or_default(),
            ..Inventory::default()
        })
    }

    async fn lock_for_move(&self, id: &str, Database { user, name, .. }: &Database) -> Result<()> {
        // Finishing a restore unlocks the account, so that comes first.
        let mut server = self.connect_for_change(name).await?;
        find(&mut server, id, "1").await?;
        server.execute(format!("ALTER USER `{user}` ACCOUNT LOCK")).await?;
        console::remove(&mut server, user).await?;
        // Each replica closes its own sessions when it applies these locks.
        reader::lock(&mut server, user).await?;
        let sessions = format!("user = '{user}' OR (db = '{name}' AND user <> '{DUMPER}{name}')");
        end_sessions(&mut server, &sessions).await?;
        // A locked account still runs its events. Until now, a session could have enabled one.
        events::suspend(&mut server, name).await?;
        end_sessions(&mut server, &sessions).await?;
        // A prepared transaction is a promise to commit, and no dump contains it.
        let checked = self.check_prepared_transactions(name).await;
        checked.map_err(|error| ApiError::validation_plain(error.message))
    }

    async fn contents(&self, database: &str) -> Result<BTreeMap<String, String>> {
        let mut session = self.reader(database).await?;
        let mut contents = BTreeMap::new();
        for name in objects::list(&mut session).await? {
            contents.insert(name.to_string(), String::new());
        }
        for key in session.query(KEYS).await? {
            let name = format!("the {} {:?} of {:?}", key.at(0), key.at(1), key.at(2));
            contents.insert(name, String::new());
        }
        let tables = session.query(TABLES).await?;
        for table in tables.iter().filter(|table| !table.at(2).is_empty()) {
            let name = format!("the counter of {:?}", table.at(0));
            contents.insert(name, format!("the value {}", table.at(2)));
        }
        let queue = Mutex::new(tables);
        let next_table = || queue.lock().pop();
        let workers = (0..CHECKSUM_SESSIONS).map(|_| async {
            let mut session = self.reader(database).await?;
            session.execute("SET sql_mode = '', time_zone = '+00:00'").await?;
            let mut checksums = Vec::new();
            while let Some(table) = next_table() {
                let has_history = table.at(1) == "SYSTEM VERSIONED";
                let rows = checksum(&mut session, table.at(0), has_history).await?;
                checksums.push((format!("the table {:?}", table.at(0)), rows));
            }
            Ok::<_, ApiError>(checksums)
        });
        contents.extend(try_join_all(workers).await?.into_iter().flatten());
        Ok(contents)
    }
}

async fn analyze(session: &mut Connection) -> Result<()> {
    let tables = "SHOW FULL TABLES WHERE Table_type NOT IN ('VIEW', 'SEQUENCE')";
    for table in session.query(tables).await? {
        session.execute(format!("ANALYZE TABLE {}", identifier(table.at(0)))).await?;
    }
    Ok(())
}

/// It covers the stored columns. A sequence is a table with one row.
async fn checksum(session: &mut Connection, table: &str, has_history: bool) -> Result<String> {
    let query = format!(
        "SELECT column_name, data_type FROM information_schema.columns WHERE table_schema = DATABASE() \
         AND table_name = {0} AND BINARY table_name = {0} AND extra NOT LIKE '%VIRTUAL%' ORDER BY ordinal_position",
        quoted(table)
    );
    let columns = session.query(&query).await?;
    // The server prints only six digits of a FLOAT.
    let values = columns.iter().map(|column| match column.at(1) {
        "float" => format!("CAST({} AS DOUBLE), ", identifier(column.at(0))),
        _ => format!("{}, ", identifier(column.at(0))),
    });
    let (values, table): (String, _) = (values.collect(), identifier(table));
    let history = if has_history { "FOR SYSTEM_TIME ALL" } else { "" };
    session.execute("SET character_set_results = binary").await?;
    session.start_rows(&format!("SELECT {values}1 FROM {table} {history}")).await?;
    let mut checksum = Checksum::default();
    while let Some(row) = session.next_row().await? {
        checksum.add(row.bytes());
    }
    session.execute("SET character_set_results = utf8mb4").await?;
    Ok(checksum.to_string())
}
