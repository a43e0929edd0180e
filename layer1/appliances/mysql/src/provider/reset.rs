//! Empties a database by dropping and creating it. Its user and the grants are stored elsewhere, and stay. Its character set,
//! collation and comment, which a dump may have set, become those of a new database.

use appliance_provider::{Database, Result};

use super::{Databases, SLOW, console, find, reader, swap};
use crate::accounts::DUMPER;

impl Databases {
    /// A crash of the server may leave some tables, or no database. Repeating the call repairs both.
    ///
    /// An unfinished restore is discarded, so this is the way out of one that cannot be finished.
    pub(super) async fn delete_data(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        let mut server = self.connect_and_lock(&name).await?;
        find(&mut server, id, "1").await?;
        // A dump that overlaps either end of the reset fails when it sees that this count has changed.
        let count =
            format!("UPDATE flynn.resources SET restores = restores + 1 WHERE name = '{name}'");
        server.execute(&count).await?;
        server.execute("SET lock_wait_timeout = 60").await?;
        // Open transactions of the app or of a dump would block the statement.
        server.execute(format!("KILL USER `{user}`")).await?;
        server.execute(format!("KILL USER `{DUMPER}{name}`")).await?;
        console::remove(&mut server, &user).await?;
        reader::disconnect(&mut server, &user).await?;
        self.check_prepared_transactions(&name).await?;
        server.timeout = SLOW;
        server.execute(format!("CREATE OR REPLACE DATABASE `{name}`")).await?;
        swap::discard(&mut server, &user, &name).await?;
        Ok(server.execute(count).await?)
    }
}
