//! Saves the database, restores it after a request has changed it, and detects changes.

use crate::support::Server;

/// These tables only record requests. They keep their rows, which are searched at the end.
const LOGS: &str = "'events', 'audit_entries', 'audit_chain'";

pub(super) struct Snapshot {
    restore: String,
    /// Selects every row of the other tables as text.
    rows: String,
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
        let mut save = "CREATE SCHEMA saved;".to_owned();
        // Triggers and foreign keys are off for the transaction.
        let mut restore = "SET LOCAL session_replication_role = replica;".to_owned();
        let mut rows = Vec::new();
        for row in client.query(&tables, &[]).await.unwrap() {
            let (table, columns): (String, String) = (row.get(0), row.get(1));
            save += &format!("CREATE TABLE saved.{table} AS SELECT {columns} FROM {table};");
            restore += &format!(
                "DELETE FROM {table};
                 INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE SELECT * FROM saved.{table};"
            );
            rows.push(format!(
                "SELECT '{table} ' || (to_jsonb(t) - 'last_used_at')::text AS row FROM {table} t"
            ));
        }
        client.batch_execute(&save).await.unwrap();
        rows.push("SELECT 'events ' || max(id) FROM events".to_owned());
        Self { restore, rows: rows.join(" UNION ALL ") + " ORDER BY 1" }
    }

    pub(super) async fn restore(&self, server: &Server) {
        let client = server.database.pool().client().await.unwrap();
        // The controller's background tasks can cause a deadlock.
        while let Err(error) = client.batch_execute(&self.restore).await {
            assert_eq!(error.code().map(|code| code.code()), Some("40P01"), "{error:?}");
        }
    }

    pub(super) async fn rows(&self, server: &Server) -> Vec<String> {
        let client = server.database.pool().client().await.unwrap();
        client.query(&self.rows, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
    }
}
