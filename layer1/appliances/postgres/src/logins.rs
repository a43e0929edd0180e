//! A database's logins besides its owner: a read-only one, and one for consoles while the owner is at its limit.
//!
//! Their names and passwords are derived from the owner's. So nothing is stored outside the server, and a rotation
//! changes them too. The read-only password also depends on a salt in the role's comment, which is removed with it.

use appliance_provider::{
    ApiError, Database, DatabaseLogin, LoginRequest, Progress, Result, failure, random_salt,
};
use tokio_postgres::Client;

use crate::databases::{connect, force, order, rows};
use crate::load::Target;
use crate::retired::retire;
use crate::sql::literal;

const READER: &str = "read";
const CONSOLE: &str = "console";
const SALT_PREFIX: &str = "flynn: salt ";
const GRANT_READING: &str = include_str!("logins/read.sql");
pub(crate) const CLOSE_FUNCTIONS: &str = include_str!("logins/functions.sql");
const CLOSE_LARGE_OBJECTS: &str = include_str!("logins/large_objects.sql");
const ADOPT_LARGE_OBJECTS: &str = include_str!("logins/adopt.sql");
/// Has a row if the role `$1` has a privilege on or in the database `$2`.
const HAS_PRIVILEGES: &str = "SELECT FROM pg_shdepend, pg_database d WHERE datname = $2 AND deptype = 'a' \
     AND refobjid = (SELECT oid FROM pg_roles WHERE rolname = $1) \
     AND (dbid = d.oid OR (classid, objid) = (d.tableoid, d.oid)) LIMIT 1";
/// Whether the role `$1` is denied a table or view of the database's owner.
pub(crate) const HIDES_TABLES: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_class \
     WHERE relkind IN ('r', 'p', 'v', 'm') AND relpersistence <> 't' \
     AND relowner = (SELECT datdba FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()) \
     AND NOT (pg_catalog.has_table_privilege($1::name, pg_class.oid, 'SELECT') \
     AND pg_catalog.has_schema_privilege($1::name, relnamespace, 'USAGE')))";
const EXPOSED_TABLES: &str = "the dump has no privileges for the read-only login, which gets access to all restored \
     tables, including hidden ones: repeat your REVOKE and GRANT statements after the restore";
const AVOID_EXPOSURE: &str = "To keep them hidden meanwhile, run `flynn pg read-only remove` first, and add the login \
     again when you are ready to repeat them";
/// Some of the policies that name the role `$1`.
const POLICIES: &str = "SELECT format('%I on %s', polname, polrelid::regclass) FROM pg_policy \
     JOIN pg_roles r ON r.oid = ANY (polroles) WHERE rolname = $1 ORDER BY 1 LIMIT 10";
const READER_CONNECTIONS: u16 = 20;
const CONSOLE_CONNECTIONS: u16 = 5;
/// How long a console's password is accepted. Its job may have to fetch an image first.
const CONSOLE_LIFETIME: &str = "10 minutes";

pub(crate) async fn run(
    target: Target<'_>,
    database: &Database,
    request: LoginRequest,
) -> Result<Option<DatabaseLogin>> {
    let client = connect(target.tasks, target.connection).await?;
    match request {
        LoginRequest::GetReadOnly => {
            Ok(reader_salt(&client, database).await?.map(|salt| reader_login(database, salt)))
        }
        LoginRequest::AddReadOnly => {
            let salt = reader_salt(&client, database).await?.unwrap_or_else(random_salt);
            add_reader(target, &client, database, salt).await.map(Some)
        }
        LoginRequest::RestoreReadOnly { salt } => {
            add_reader(target, &client, database, salt).await.map(Some)
        }
        LoginRequest::RemoveReadOnly => {
            remove_reader(target, &client, database).await.map(|()| None)
        }
        LoginRequest::Console => open_console(target, &client, database).await.map(Some),
    }
}

fn role(owner: &str, purpose: &str) -> String {
    format!("{owner}_{purpose}")
}

pub(crate) fn reader(owner: &str) -> String {
    role(owner, READER)
}

pub(crate) fn console(owner: &str) -> String {
    role(owner, CONSOLE)
}

fn reader_login(database: &Database, salt: u64) -> DatabaseLogin {
    DatabaseLogin {
        user: reader(&database.user),
        password: database.password.derive_salted(READER, salt).0,
    }
}

async fn exists(client: &Client, role: &str) -> Result<bool> {
    Ok(!rows(client, "SELECT FROM pg_roles WHERE rolname = $1", &[&role]).await?.is_empty())
}

/// `None` if the database has no read-only login.
pub(crate) async fn reader_salt(client: &Client, database: &Database) -> Result<Option<u64>> {
    let query = "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = $1";
    let found = rows(client, query, &[&reader(&database.user)]).await?;
    let parse = |comment: &str| comment.strip_prefix(SALT_PREFIX)?.parse().ok();
    Ok(found.first().map(|row| row.get::<_, Option<&str>>(0).and_then(parse).unwrap_or(0)))
}

/// The statement that creates the role if it is missing, and sets its password.
async fn role_statement(client: &Client, login: &DatabaseLogin, limit: u16) -> Result<String> {
    let verb = if exists(client, &login.user).await? { "ALTER" } else { "CREATE" };
    let password = literal(&login.password);
    Ok(format!("{verb} ROLE \"{}\" LOGIN CONNECTION LIMIT {limit} PASSWORD {password}", login.user))
}

/// Sets the password and the salt in one transaction.
async fn ensure_reader(
    target: Target<'_>,
    client: &Client,
    database: &Database,
    salt: u64,
) -> Result<DatabaseLogin> {
    let reader = reader_login(database, salt);
    let role = role_statement(client, &reader, READER_CONNECTIONS).await?;
    let comment = format!("COMMENT ON ROLE \"{}\" IS '{SALT_PREFIX}{salt}'", reader.user);
    force(target, client, &format!("{role}; {comment}")).await?;
    Ok(reader)
}

/// Its privileges keep it from changing tables. It can turn the setting off, which only makes the errors clearer.
async fn add_reader(
    target: Target<'_>,
    client: &Client,
    database: &Database,
    salt: u64,
) -> Result<DatabaseLogin> {
    let reader = ensure_reader(target, client, database, salt).await?;
    let user = &reader.user;
    force(target, client, &format!("ALTER ROLE \"{user}\" SET default_transaction_read_only = on"))
        .await?;
    let grants = format!("{}; {CLOSE_FUNCTIONS}", GRANT_READING.replace("@reader@", user));
    confine_reader(target, &database.name, &database.user).await?;
    force(target, &enter(target, database).await?, &grants).await?;
    Ok(reader)
}

/// Keeps the read-only login from storing large objects, and gives the owner those that it has stored.
async fn confine_reader(target: Target<'_>, name: &str, owner: &str) -> Result<()> {
    let session = target.connect_admin(name).await;
    let session = session.map_err(|error| failure("cannot connect to the database", &error))?;
    force(target, &session, CLOSE_LARGE_OBJECTS).await?;
    let adopt = ADOPT_LARGE_OBJECTS.replace("@reader@", &reader(owner));
    force(target, &session, &adopt).await.map(drop)
}

/// Confines the read-only logins that version 0.5.0 has created. One database's failure does not stop the others.
pub(crate) async fn confine_readers(target: Target<'_>, client: &Client) -> Result<()> {
    let query = "SELECT datname::text, owner.rolname::text FROM pg_database JOIN pg_roles owner ON owner.oid = datdba \
         WHERE datallowconn AND datname ~ '^[0-9a-f]{32}$' AND owner.rolname ~ '^[0-9a-f]{32}$' \
         AND EXISTS (SELECT FROM pg_roles WHERE rolname = owner.rolname || $1::text)";
    for row in rows(client, query, &[&reader("")]).await? {
        let name: &str = row.get(0);
        if let Err(error) = confine_reader(target, name, row.get(1)).await {
            tracing::warn!(database = name, error = %error.message, "cannot confine a read-only login, retrying later");
        }
    }
    Ok(())
}

async fn remove_reader(target: Target<'_>, client: &Client, database: &Database) -> Result<()> {
    let user = reader(&database.user);
    if exists(client, &user).await? {
        // `DROP OWNED` would drop them, and a later login could read the rows that they hide.
        let session = enter(target, database).await?;
        let policies = rows(&session, POLICIES, &[&user]).await?;
        if !policies.is_empty() {
            let names = Vec::from_iter(policies.iter().map(|row| row.get::<_, &str>(0))).join(", ");
            return Err(ApiError::validation_plain(format!(
                "cannot remove the read-only login: drop or alter the policies that name it first ({names}). To lock its \
                 users out now, run `flynn pg credentials rotate`"
            )));
        }
        order(&session, &format!("DROP OWNED BY \"{user}\"")).await?;
    }
    retire(target, client, &user).await
}

/// Whether the database has a read-only login that is denied one of its tables.
pub(crate) async fn hides_tables(
    target: Target<'_>,
    client: &Client,
    database: &Database,
) -> Result<bool> {
    let user = reader(&database.user);
    if !exists(client, &user).await? {
        return Ok(false);
    }
    let found = rows(&enter(target, database).await?, HIDES_TABLES, &[&user]).await?;
    Ok(found.first().is_some_and(|row| row.get::<_, bool>(0)))
}

/// Whether the read-only login has a privilege on or in the database.
pub(crate) async fn has_privileges(client: &Client, database: &Database) -> Result<bool> {
    Ok(!rows(client, HAS_PRIVILEGES, &[&reader(&database.user), &database.name]).await?.is_empty())
}

/// Refuses a load that exposes hidden tables, or returns the warning for a client that has consented. The controller shows
/// the detail `fix` in place of its advice on objects that cannot be created.
pub(crate) fn check_exposure(progress: &Progress) -> Result<&'static str> {
    progress.check_omissions(&[EXPOSED_TABLES.to_owned()]).map_err(|mut refusal| {
        refusal.detail.get_or_insert_default()[appliance_api::transfer::DETAIL_FIX] =
            AVOID_EXPOSURE.into();
        refusal
    })?;
    Ok(EXPOSED_TABLES)
}

/// What the read-only login has to follow.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    /// The owner's password was set.
    Password,
    /// A rotation has also closed the database to all other roles.
    Rotation,
    /// The database was replaced. Unless its dump had privileges for the login, that may read everything.
    Database,
}

/// Updates an existing read-only login. The change is complete, so a failure here must not be reported as its own.
pub(crate) async fn refresh_reader(target: Target<'_>, database: &Database, change: Change) {
    let refreshed: Result<()> = async {
        let client = connect(target.tasks, target.connection).await?;
        let Some(salt) = reader_salt(&client, database).await? else { return Ok(()) };
        let reader = ensure_reader(target, &client, database, salt).await?;
        let (user, name) = (&reader.user, &database.name);
        match change {
            Change::Password => {}
            Change::Rotation => {
                let open = format!(
                    "SET LOCAL synchronous_commit = on; GRANT CONNECT ON DATABASE \"{name}\" TO \"{user}\"; \
                     {CLOSE_FUNCTIONS}"
                );
                force(target, &enter(target, database).await?, &open).await?;
            }
            Change::Database => {
                confine_reader(target, name, &database.user).await?;
                if !has_privileges(&client, database).await? {
                    add_reader(target, &client, database, salt).await?;
                }
            }
        }
        Ok(())
    }
    .await;
    if let Err(error) = refreshed {
        tracing::warn!(database = database.name, error = %error.message, "cannot update the read-only login: add it again");
    }
}

/// It acts as the owner, so what it creates belongs to the owner. It cannot extend its own validity.
async fn open_console(
    target: Target<'_>,
    client: &Client,
    database: &Database,
) -> Result<DatabaseLogin> {
    let owner = &database.user;
    let console =
        DatabaseLogin { user: console(owner), password: database.password.derive(CONSOLE).0 };
    force(target, client, &role_statement(client, &console, CONSOLE_CONNECTIONS).await?).await?;
    let user = &console.user;
    let statements = format!(
        "GRANT \"{owner}\" TO \"{user}\"; ALTER ROLE \"{user}\" SET role = '{owner}'; DO $$BEGIN \
         EXECUTE format('ALTER ROLE \"{user}\" VALID UNTIL %L', now() + interval '{CONSOLE_LIFETIME}'); END$$"
    );
    force(target, client, &statements).await?;
    crate::disk_guard::admit_console(client, &database.name).await?;
    Ok(console)
}

/// Ends the consoles of an owner whose password is about to be replaced.
pub(crate) async fn close_console(target: Target<'_>, client: &Client, owner: &str) -> Result<()> {
    let user = console(owner);
    if exists(client, &user).await? { retire(target, client, &user).await } else { Ok(()) }
}

/// Removes both logins of a database that was dropped.
pub(crate) async fn retire_all(target: Target<'_>, client: &Client, owner: &str) -> Result<()> {
    close_console(target, client, owner).await?;
    retire(target, client, &reader(owner)).await
}

async fn enter(target: Target<'_>, database: &Database) -> Result<Client> {
    let session = target.connect_admin(&database.name).await;
    session.map_err(|error| failure("cannot connect to the database", &error))
}
