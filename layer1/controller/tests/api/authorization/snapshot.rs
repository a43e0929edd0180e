//! Saves the database, restores it after a request has changed it, and detects changes.
//!
//! Triggers record which tables were written, so that the others are neither compared nor restored.

use std::collections::BTreeMap;

use crate::support::Server;

/// These tables only record requests, changes, and how far those were forwarded. They keep their rows, which are searched
/// at the end.
const LOGS: &str = "'app_changes', 'events', 'audit_entries', 'audit_chain', 'forwarded_activity'";

const SETUP: &str = "CREATE SCHEMA saved;
    CREATE TABLE saved.written_tables (name text);
    CREATE FUNCTION saved.note_write() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN INSERT INTO saved.written_tables VALUES (TG_TABLE_NAME); RETURN NULL; END';";

pub(super) struct Snapshot {
    /// The list of columns of each table.
    columns: BTreeMap<String, String>,
}

impl Snapshot {
    pub(super) async fn take(server: &Server) -> Self {
        let client = server.database.pool().client().await.unwrap();
        let tables = format!(
            "SELECT table_name::text, string_agg(quote_ident(column_name), ', ')
             FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
             WHERE table_schema = 'public' AND table_type = 'BASE TABLE' AND is_generated = 'NEVER'
                AND table_name NOT IN ({LOGS}) GROUP BY 1"
        );
        let rows = client.query(&tables, &[]).await.unwrap();
        let columns: BTreeMap<String, String> =
            rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        client.batch_execute(SETUP).await.unwrap();
        // One transaction per table, which cannot deadlock with the controller's background tasks.
        for (table, columns) in &columns {
            let save = format!(
                "CREATE TRIGGER note_write AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
                    FOR EACH STATEMENT EXECUTE FUNCTION saved.note_write();
                 CREATE TABLE saved.{table} AS SELECT {columns} FROM {table};"
            );
            client.batch_execute(&save).await.unwrap();
        }
        Self { columns }
    }

    pub(super) async fn restore(&self, server: &Server) {
        let client = server.database.pool().client().await.unwrap();
        let written = "WITH noted AS (DELETE FROM saved.written_tables RETURNING name) \
                       SELECT DISTINCT name FROM noted";
        // Triggers and foreign keys are off for the transaction.
        let mut restore = "SET LOCAL session_replication_role = replica;".to_owned();
        for row in client.query(written, &[]).await.unwrap() {
            let table: &str = row.get(0);
            let columns = &self.columns[table];
            restore += &format!(
                "DELETE FROM {table};
                 INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE SELECT * FROM saved.{table};"
            );
        }
        // The controller's background tasks can cause a deadlock.
        while let Err(error) = client.batch_execute(&restore).await {
            assert_eq!(error.code().map(|code| code.code()), Some("40P01"), "{error:?}");
        }
    }

    /// The rows that were added to or removed from the saved state, as text, and the ID of the last event.
    pub(super) async fn rows(&self, server: &Server) -> Vec<String> {
        let client = server.database.pool().client().await.unwrap();
        let mut query = "SELECT 'events ' || max(id) FROM events".to_owned();
        for row in
            client.query("SELECT DISTINCT name FROM saved.written_tables", &[]).await.unwrap()
        {
            let table: &str = row.get(0);
            let columns = &self.columns[table];
            let [now, saved] = ["public", "saved"].map(|schema| {
                format!(
                    "SELECT '{table} ' || (to_jsonb(t) - 'last_used_at')::text \
                     FROM (SELECT {columns} FROM {schema}.{table}) t"
                )
            });
            query += &format!(
                " UNION ALL ({now} EXCEPT ALL {saved}) UNION ALL ({saved} EXCEPT ALL {now})"
            );
        }
        let rows = client.query(&format!("{query} ORDER BY 1"), &[]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }
}

#[tokio::test]
async fn changes_are_detected_and_undone() {
    let server = Server::start().await;
    server.team("old").await;
    let snapshot = Snapshot::take(&server).await;
    let differences = async || {
        let client = server.database.pool().client().await.unwrap();
        let teams =
            client.query_one("SELECT string_agg(name, ' ' ORDER BY name) FROM teams", &[]).await;
        let rows = snapshot.rows(&server).await;
        (
            teams.unwrap().get::<_, String>(0),
            rows.iter().filter(|row| row.starts_with("teams ")).count(),
        )
    };
    server.team_app("new", "shop").await;
    server.sql("DELETE FROM teams WHERE name = 'old'").await;
    assert_eq!(differences().await, ("default new".to_owned(), 2));
    snapshot.restore(&server).await;
    assert_eq!(differences().await, ("default old".to_owned(), 0));
}
