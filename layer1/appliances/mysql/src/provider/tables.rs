//! Moves the tables of a staging database to the resource's database.
//!
//! A foreign key or a default may refer to a table or sequence that was dropped. Such a reference follows the move only
//! if its target does, so a placeholder is moved with the tables, and dropped afterwards.

use appliance_provider::Result;

use crate::wire::{Connection, identifier};

/// With these, changing a default succeeds for every table that exists.
const ALTER_SETTINGS: &str = "SET STATEMENT sql_mode = 'ALLOW_INVALID_DATES', check_constraint_checks = 0, \
                              system_versioning_alter_history = KEEP FOR";

/// The option that marks a table or sequence in `staging` as a placeholder.
pub(super) fn placeholder_option(staging: &str) -> String {
    format!("COMMENT '{staging}'")
}

/// The quoted names of a database's tables and sequences.
pub(super) async fn tables(server: &mut Connection, database: &str) -> Result<Vec<String>> {
    names(server, &format!("SHOW FULL TABLES FROM `{database}` WHERE Table_type <> 'VIEW'")).await
}

async fn names(server: &mut Connection, query: &str) -> Result<Vec<String>> {
    Ok(server.query(query).await?.iter().map(|row| identifier(row.at(0))).collect())
}

/// `server` must not check foreign keys, and `owner` is a session of the app's user. The call can be repeated after any step.
pub(super) async fn move_tables(
    server: &mut Connection,
    owner: &mut Connection,
    from: &str,
    to: &str,
) -> Result<()> {
    // A table with triggers cannot leave its database.
    for trigger in names(server, &format!("SHOW TRIGGERS FROM `{from}`")).await? {
        server.execute(format!("DROP TRIGGER `{from}`.{trigger}")).await?;
    }
    let parents = format!(
        "SELECT referenced_table_name FROM information_schema.referential_constraints \
         WHERE constraint_schema = '{from}' AND unique_constraint_schema = '{from}' AND unique_constraint_name IS NULL"
    );
    for parent in names(server, &parents).await? {
        let option = placeholder_option(from);
        server
            .execute(format!("CREATE TABLE IF NOT EXISTS `{from}`.{parent} (unused int) {option}"))
            .await?;
    }
    let tables = tables(server, from).await?;
    let moves: Vec<_> =
        tables.iter().map(|table| format!("`{from}`.{table} TO `{to}`.{table}")).collect();
    if !moves.is_empty() {
        server.execute(format!("RENAME TABLE {}", moves.join(", "))).await?;
    }
    correct_defaults(server, owner, from, to).await?;
    drop_placeholders(server, from, to).await
}

/// Drops what is marked as a placeholder of the staging database `from`, in the database `to`.
pub(super) async fn drop_placeholders(server: &mut Connection, from: &str, to: &str) -> Result<()> {
    let placeholders = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = '{to}' AND table_comment = '{from}'"
    );
    for placeholder in names(server, &placeholders).await? {
        server.execute(format!("DROP TABLE `{to}`.{placeholder}")).await?;
    }
    Ok(())
}

/// Column defaults name a sequence with its database. All of a table must be corrected at once.
async fn correct_defaults(
    server: &mut Connection,
    owner: &mut Connection,
    from: &str,
    to: &str,
) -> Result<()> {
    let columns = format!(
        "SELECT table_name, column_name, column_default FROM information_schema.columns \
         WHERE table_schema = '{to}' AND column_default LIKE '%val(`{from}`.%'"
    );
    // Listing the columns of a view can run the app's functions with the reader's privileges.
    for columns in owner.query(&columns).await?.chunk_by(|a, b| a.at(0) == b.at(0)) {
        let changes = columns.iter().map(|column| {
            let default = column.at(2).replace(&format!("`{from}`."), &format!("`{to}`."));
            format!("ALTER COLUMN {} SET DEFAULT ({default})", identifier(column.at(1)))
        });
        let (table, changes) =
            (identifier(columns[0].at(0)), changes.collect::<Vec<_>>().join(", "));
        server.execute(format!("{ALTER_SETTINGS} ALTER TABLE `{to}`.{table} {changes}")).await?;
    }
    Ok(())
}
