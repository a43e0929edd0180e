//! Replaces a password, and removes the access that its holders may have arranged.
//!
//! A session of the role can set another password and grant access to other roles. So can a session of another role,
//! through a `SECURITY DEFINER` function that the role owns. The role is therefore locked out and those sessions are
//! terminated, again and again until none of them has changed anything in between. Only then may the role log in.

use std::time::{Duration, Instant};

use appliance_provider::{ApiError, Database, Result};
use tokio_postgres::Client;

use crate::databases::{TIMEOUT, connect, connect_to, force, order, rows};
use crate::load::{DUMP_OPTIONS, Target};
use crate::retired;
use crate::sql::literal;

const REASSIGN: &str = include_str!("revocation/reassign.sql");
const REVOKE_DATABASES: &str = include_str!("revocation/databases.sql");
const REVOKE_OBJECTS: &str = include_str!("revocation/objects.sql");
/// How long the logins of all roles get to finish.
const LOGIN_GRACE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The rows of `pg_shdepend` that record the owner of an object inside a database.
const IS_OWNERSHIP: &str = "deptype = 'o' AND dbid <> 0 \
     AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)";

struct Rotation<'a> {
    target: Target<'a>,
    client: Client,
    database: &'a Database,
    role: u32,
}

/// Gives the database's owner its new password. After an error, the owner may be locked out until a call succeeds.
pub(crate) async fn rotate(target: Target<'_>, database: &Database) -> Result<()> {
    let Database { user, password, name } = database;
    let client = connect(target.tasks, target.connection).await?;
    if !crate::dumps::try_lock(&client, name).await? {
        return Err(ApiError::conflict(
            "a restore or rotation of this database is running: try again when it has finished",
        ));
    }
    let owner =
        "SELECT datdba FROM pg_database WHERE datname = $1 AND pg_get_userbyid(datdba) = $2";
    let role = rows(&client, owner, &[name, user]).await?.first().map(|row| row.get(0));
    let role = role.ok_or_else(|| ApiError::not_found("database not found"))?;
    crate::logins::close_console(target, &client, user).await?;
    let (rotation, started) = (Rotation { target, client, database, role }, Instant::now());
    while !rotation.lock_out().await? {
        if started.elapsed() > TIMEOUT {
            return Err(ApiError::service_unavailable("other sessions keep changing the role"));
        }
    }
    // Nobody else can connect now, so what is left gives no access and must not prevent the rotation.
    if let Err(error) = rotation.clean_objects().await {
        tracing::warn!(database = name, error = %error.message, "cannot revoke the privileges on a database's objects");
    }
    // The server logs statements that fail, so the password is sent only when no session can cause a conflict.
    let open = format!("ALTER ROLE \"{user}\" LOGIN PASSWORD {}", literal(&password.0));
    force(target, &rotation.client, &open).await.map(drop)
}

impl Rotation<'_> {
    /// Returns false if it has to be repeated.
    async fn lock_out(&self) -> Result<bool> {
        let (user, role) = (&self.database.user, self.role);
        let sessions = format!(
            "usesysid = {role} OR datid IN (SELECT oid FROM pg_database WHERE datdba = {role})"
        );
        // Every change of the role or of its databases' privileges writes a new version of a row.
        let versions = format!(
            "SELECT concat(xmin, ARRAY(SELECT xmin FROM pg_database WHERE datdba = {role} ORDER BY oid)) \
             FROM pg_authid WHERE oid = {role}"
        );
        let lock = format!(
            "{}; ALTER ROLE \"{user}\" NOLOGIN PASSWORD NULL; {}; {versions}",
            terminate(&sessions),
            REVOKE_DATABASES.replace("@role@", &role.to_string()),
        );
        let locked = force(self.target, &self.client, &lock).await?;
        end_logins(&self.client).await?;
        end_sessions(&self.client, &sessions).await?;
        let had_objects = self.disown_foreign_objects().await?;
        let now = rows(&self.client, &versions, &[]).await?;
        Ok(!had_objects && now.first().map(|row| row.get(0)) == locked)
    }

    /// Gives the role's objects in the databases of others to a role without privileges, so that nobody loses data or
    /// gains rights. Returns whether there were any.
    async fn disown_foreign_objects(&self) -> Result<bool> {
        let hosts = format!(
            "SELECT datname::text, oid FROM pg_database WHERE datdba <> $1 \
             AND oid IN (SELECT dbid FROM pg_shdepend WHERE refobjid = $1 AND {IS_OWNERSHIP})"
        );
        let hosts = rows(&self.client, &hosts, &[&self.role]).await?;
        for host in &hosts {
            let (name, oid, heir): (&str, u32, _) = (host.get(0), host.get(1), retired::new_name());
            // A function that is running keeps the rights of its former owner.
            let sessions = format!("datid = {oid}");
            let disowned = async {
                let (end, reassign) = (terminate(&sessions), reassign(self.role, &heir));
                let statements = format!("CREATE ROLE {heir}; {reassign}; {end}");
                force(self.target, &self.enter(name).await?, &statements).await?;
                end_sessions(&self.client, &sessions).await
            };
            disowned.await.map_err(|error| {
                ApiError::service_unavailable(format!(
                    "cannot reassign the role's objects in the database {name}: {}",
                    error.message
                ))
            })?;
        }
        Ok(!hosts.is_empty())
    }

    /// Gives the objects of other apps' roles in the database to its owner, and revokes the privileges of others.
    async fn clean_objects(&self) -> Result<()> {
        let Database { user, name, .. } = self.database;
        let session = self.enter(name).await?;
        let owners = format!(
            "SELECT DISTINCT refobjid FROM pg_shdepend JOIN pg_database ON oid = dbid \
             WHERE datname = $1 AND refobjid <> datdba AND {IS_OWNERSHIP} \
             AND pg_get_userbyid(refobjid) ~ '^({})?[0-9a-f]{{32}}$'",
            retired::PREFIX
        );
        for owner in rows(&self.client, &owners, &[name]).await? {
            force(self.target, &session, &reassign(owner.get(0), user)).await?;
        }
        let revoke = REVOKE_OBJECTS.replace("@role@", &self.role.to_string());
        order(&session, &revoke.replace("@reader@", &crate::logins::reader(user))).await
    }

    /// Connects to an app's database, whatever its settings are. A closed one is opened for a moment.
    async fn enter(&self, name: &str) -> Result<Client> {
        let state = "SELECT quote_ident(datname), datallowconn, \
             current_setting('transaction_timeout', true) IS NOT NULL FROM pg_database WHERE datname = $1";
        let state = rows(&self.client, state, &[&name]).await?.pop();
        let state = state.ok_or_else(|| ApiError::conflict("the database was just deleted"))?;
        let (quoted, is_open): (&str, bool) = (state.get(0), state.get(1));
        let options = format!(
            "{DUMP_OPTIONS} -c statement_timeout={} -c lock_timeout=0 -c synchronous_commit=on \
             -c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed{}",
            TIMEOUT.as_millis(),
            if state.get(2) { " -c transaction_timeout=0" } else { "" }
        );
        let allow = async |value: bool| {
            if is_open {
                return Ok(());
            }
            let alter = format!("ALTER DATABASE {quoted} ALLOW_CONNECTIONS {value}");
            force(self.target, &self.client, &alter).await.map(drop)
        };
        allow(true).await?;
        let session = connect_to(self.target.tasks, self.target.connection, name, &options).await;
        allow(false).await.and(session)
    }
}

/// The server reads a password at the start of a login, and the client can delay the rest. Until the login is
/// complete, its process is listed only in `pg_locks`, without its role.
pub(crate) async fn end_logins(client: &Client) -> Result<()> {
    let logins = "SELECT pid FROM pg_locks WHERE locktype = 'virtualxid' AND pid IS NOT NULL \
         AND ($1::int[] IS NULL OR pid = ANY ($1)) EXCEPT SELECT pid FROM pg_stat_activity";
    let (mut waiting, started) = (None::<Vec<i32>>, Instant::now());
    loop {
        let found = rows(client, logins, &[&waiting]).await?;
        if found.is_empty() {
            return Ok(());
        }
        waiting = Some(found.iter().map(|row| row.get(0)).collect());
        if started.elapsed() > LOGIN_GRACE {
            let end = "SELECT pg_terminate_backend(unnest($1::int[]))";
            rows(client, end, &[&waiting]).await?;
        }
        pause(started).await?;
    }
}

/// Terminates the sessions that match a condition now, and waits until they are gone.
pub(crate) async fn end_sessions(client: &Client, condition: &str) -> Result<()> {
    let ended = rows(client, &terminate(condition), &[]).await?;
    let pids: Vec<i32> = ended.iter().map(|row| row.get(0)).collect();
    let (left, started) = ("SELECT FROM pg_stat_activity WHERE pid = ANY ($1)", Instant::now());
    while !rows(client, left, &[&pids]).await?.is_empty() {
        pause(started).await?;
    }
    Ok(())
}

/// A query that terminates the sessions of apps that match a condition, and returns their process IDs.
pub(crate) fn terminate(condition: &str) -> String {
    format!(
        "SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity \
         WHERE ({condition}) AND usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper)"
    )
}

fn reassign(from: u32, to: &str) -> String {
    REASSIGN.replace("@from@", &from.to_string()).replace("@to@", to)
}

async fn pause(started: Instant) -> Result<()> {
    if started.elapsed() > TIMEOUT {
        return Err(ApiError::service_unavailable("terminated sessions did not exit in time"));
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}
