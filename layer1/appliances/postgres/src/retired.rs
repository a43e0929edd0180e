//! Roles without a database, which cannot log in.
//!
//! PostgreSQL does not drop a role that has objects or privileges in any database, and a grant needs no consent. Such
//! a role is renamed and kept until nothing refers to it.

use appliance_provider::{ApiError, Result, Secret};
use tokio_postgres::Client;

use crate::databases::{force, order, rows};
use crate::load::Target;

pub(crate) const PREFIX: &str = "retired_";

pub(crate) fn new_name() -> String {
    format!("{PREFIX}{}", Secret::random().0)
}

/// Frees the name of a role whose database was dropped, if it exists, and terminates its sessions.
pub(crate) async fn retire(target: Target<'_>, client: &Client, user: &str) -> Result<()> {
    let role = "SELECT oid IN (SELECT datdba FROM pg_database) FROM pg_roles WHERE rolname = $1";
    if let Some(role) = rows(client, role, &[&user]).await?.first() {
        if role.get(0) {
            return Err(ApiError::conflict(
                "the database's owner has another database: try again when its restore has finished",
            ));
        }
        let name = new_name();
        let rename = format!(
            "ALTER ROLE \"{user}\" NOLOGIN PASSWORD NULL; ALTER ROLE \"{user}\" RENAME TO {name}"
        );
        force(target, client, &rename).await?;
    }
    drop_unused(client).await
}

/// Terminates the sessions of retired roles, and drops the roles that nothing refers to.
pub(crate) async fn drop_unused(client: &Client) -> Result<()> {
    let is_retired = format!("~ '^{PREFIX}[0-9a-f]{{32}}$'");
    let terminate = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename {is_retired}"
    );
    order(client, &terminate).await?;
    // A grant that is not committed yet has a lock on the role.
    let unused = format!(
        "SELECT rolname::text FROM pg_roles WHERE rolname {is_retired} \
         AND NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = oid) \
         AND NOT EXISTS (SELECT FROM pg_locks WHERE classid = 'pg_authid'::regclass AND objid = oid)"
    );
    for row in rows(client, &unused, &[]).await? {
        let role: &str = row.get(0);
        let drop = format!("SET LOCAL lock_timeout = '1s'; DROP ROLE IF EXISTS {role}");
        if let Err(error) = order(client, &drop).await {
            tracing::info!(role, error = %error.message, "cannot drop a role, retrying later");
        }
    }
    Ok(())
}
