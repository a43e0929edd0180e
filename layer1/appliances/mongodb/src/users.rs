//! The users of apps and their privileges, shared by the provider and the servers' guard.

use serde_json::{Value, json};

use crate::extjson::items;
use crate::wire::{self, Connection, code, ignore};

/// The administrator, defined in the database `admin`.
pub(crate) const ADMIN: &str = "flynn";
/// What the name of a resource's read-only login adds to that of its owner.
pub(crate) const READER: &str = "_read";
/// The database from which consoles load the shell. It is the only service of the platform that they can reach.
pub(crate) const CONSOLE_DATABASE: &str = "flynn_console";
pub(crate) const CONSOLE_COLLECTION: &str = "packages";
/// A role in the app's database that can only free space.
const CLEANUP_ROLE: &str = "flynn_cleanup";
/// The restriction that the guard imposes and lifts because of the disk.
pub(crate) const DISK_FULL: &str =
    "read-only, because it kept growing while a server's disk is nearly full";
/// The restriction of a user whose collections are being replaced. Only the provider lifts it.
pub(crate) const LOCKED_OUT: &str = "unavailable while a restore replaces its collections";
/// The restriction of a user whose database is being moved. Only the move lifts it.
pub(crate) const MOVING: &str = "unavailable while it is moved to another server";

/// The roles of an app's user. `dbOwner` would let it create users that outlive a rotation or removal.
pub(crate) fn roles() -> Value {
    json!(["readWrite", "dbAdmin", {"role": "read", "db": CONSOLE_DATABASE}])
}

/// Why a user from `usersInfo` lacks its usual roles.
pub(crate) fn restriction(user: &Value) -> Option<&str> {
    user["customData"]["restricted"].as_str()
}

/// Why a user lacks its usual roles now.
pub(crate) async fn current_restriction(
    connection: &mut Connection,
    database: &str,
    user: &str,
) -> Result<Option<String>, wire::Error> {
    let found = connection.run(database, json!({"usersInfo": user})).await?;
    Ok(items(&found["users"]).first().and_then(restriction).map(str::to_owned))
}

/// Takes all roles from a user, and aborts its operations and transactions: a commit needs no role.
pub(crate) async fn lock_out(
    connection: &mut Connection,
    database: &str,
    user: &str,
) -> Result<(), wire::Error> {
    let update = json!({"updateUser": user, "roles": [], "customData": {"restricted": LOCKED_OUT}});
    ignore(code::USER_NOT_FOUND, connection.run(database, update).await)?;
    let kill = json!({"killAllSessions": [{"user": user, "db": database}]});
    ignore(code::USER_NOT_FOUND, connection.admin(kill).await)
}

/// Restricts a user for a reason, or lifts the restriction. Open connections are affected at once.
pub(crate) async fn restrict(
    connection: &mut Connection,
    database: &str,
    user: &str,
    reason: Option<&str>,
) -> Result<(), wire::Error> {
    let mut roles = roles();
    if reason.is_some() {
        let actions = ["remove", "dropCollection", "dropIndex", "dropDatabase", "compact"];
        let privilege = json!({"resource": {"db": database, "collection": ""}, "actions": actions});
        let create =
            json!({"createRole": CLEANUP_ROLE, "privileges": [privilege], "roles": ["read"]});
        ignore(code::ROLE_EXISTS, connection.run(database, create).await)?;
        roles = json!([CLEANUP_ROLE, {"role": "read", "db": CONSOLE_DATABASE}]);
    }
    let update = json!({"updateUser": user, "roles": roles, "customData": {"restricted": reason}});
    ignore(code::USER_NOT_FOUND, connection.run(database, update).await)
}
