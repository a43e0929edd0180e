//! The steps of a move between servers.
//!
//! The superuser runs no query over an app's table, because planning one can call the app's functions. It reads rows
//! with `COPY`, as `pg_dump` does. Whatever the source's inventory says is applied in a session of the owner.

mod export;
mod import;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::{Duration, Instant};

use appliance_api::provider::{Inventory, MoveStep, Setting, SettingScope};
use appliance_api::transfer::REASON_YIELDED;
use appliance_provider::{ApiError, Checksum, Database, Result, failure};
use futures_util::TryStreamExt as _;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Row};

pub(crate) use self::export::export;
pub(crate) use self::import::import;
pub(crate) use self::stream::VERSION as STREAM_FORMAT;
use crate::databases::{TIMEOUT, connect, force, order, rows};
use crate::load::{Target, describe};
use crate::logins::{self, Change};
use crate::pool::{self, Pool};
use crate::retired;
use crate::revocation::{end_logins, end_sessions, terminate};
use crate::sql::{SqlError, literal};

/// The application name of the sessions that read an app's data.
const APPLICATION: &str = "flynn-move";
/// Has a row if an app's statement in the database `$1` waits for such a session, `$2`.
const BLOCKS_APP: &str = "SELECT FROM pg_stat_activity app, pg_stat_activity own \
     WHERE app.datname = $1 AND app.backend_type = 'client backend' AND app.usename <> current_user \
     AND own.application_name = $2 AND own.usename = current_user \
     AND CASE WHEN app.wait_event_type = 'Lock' THEN own.pid = ANY (pg_blocking_pids(app.pid)) END";
const BLOCKING_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The statements that collect the statistics of the user's tables, the largest first.
const ANALYZE: &str = "SELECT pg_catalog.format('ANALYZE %s.%I', relnamespace::pg_catalog.regnamespace, relname) \
     FROM pg_catalog.pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm') AND NOT relispartition \
     AND pg_catalog.pg_has_role(relowner, 'USAGE') ORDER BY relpages DESC";
const MAJOR_VERSION: &str = "current_setting('server_version_num')::int / 10000";
/// It omits what the disk guard has set because of this server's disk.
const SETTINGS: &str = "SELECT setrole = 0, setdatabase = 0, setting FROM pg_database d \
     JOIN pg_db_role_setting ON setdatabase IN (0, d.oid) AND setrole IN (0, datdba) \
       AND (setdatabase <> 0 OR setrole <> 0), unnest(setconfig) setting \
     WHERE datname = $1 AND setting NOT LIKE 'flynn.%' \
     AND NOT (setting LIKE 'default_transaction_read_only=%' AND 'flynn.disk_full=on' = ANY (setconfig))";
/// The settings whose stored value is a list of quoted names, which `SET` would read as one name.
const LISTS: [&str; 2] = ["search_path", "temp_tablespaces"];
/// The other roles that have privileges, policies or objects in the database `$1`, or a membership with one of its own
/// roles `$2`. The default privileges of the second, its read-only login, are not copied.
/// `pg_shdepend` omits predefined roles. On the database itself, `PUBLIC` means the other apps of this server.
const GUESTS: &str = "SELECT rolname::text FROM pg_roles r, pg_database d WHERE datname = $1 AND NOT rolsuper \
     AND rolname <> ALL ($2::text[]) AND NOT starts_with(rolname, $3) AND r.oid IN ( \
       SELECT refobjid FROM pg_shdepend WHERE (dbid = d.oid OR (classid, objid) = (d.tableoid, d.oid)) \
         AND (dbid, classid, objid) NOT IN (SELECT dbid, classid, objid FROM pg_shdepend WHERE deptype = 'o' \
           AND classid = 'pg_default_acl'::regclass AND pg_get_userbyid(refobjid) = ($2::text[])[2]) \
       UNION ALL SELECT unnest(ARRAY[roleid, member]) FROM pg_auth_members \
         WHERE ARRAY[pg_get_userbyid(roleid), pg_get_userbyid(member)]::text[] && $2::text[]) \
     UNION ALL SELECT 'PUBLIC' WHERE has_database_privilege('public', $1::text, 'CONNECT, CREATE, TEMP')";
const PRIVILEGES: &str = include_str!("moves/privileges.sql");
/// Overrides the database's settings that affect the text of values, or would end the session.
const FIXED_SETTINGS: &str = "SELECT set_config(name, value, false) FROM (VALUES ('DateStyle', 'ISO'), \
     ('IntervalStyle', 'postgres'), ('TimeZone', 'UTC'), ('extra_float_digits', '3'), ('bytea_output', 'hex'), \
     ('quote_all_identifiers', 'off'), ('lock_timeout', '0'), ('transaction_timeout', '0'), ('jit', 'off'), \
     ('idle_in_transaction_session_timeout', '0')) \
     wanted (name, value) WHERE current_setting(name, true) IS NOT NULL";
/// Each table and sequence with the statement that reads it. A partition counts towards its root, because the hash of
/// an enum differs between databases. An extension's table counts if the owner `$1` can change it, because a dump omits
/// the built-in rows. Those depend on the extension's version, and the copy has the default one.
const RELATIONS: &str = "SELECT relkind = 'S', coalesce(pg_partition_root(c.oid), c.oid::regclass)::text, \
     CASE relkind WHEN 'S' THEN format('SELECT last_value, is_called FROM %s', c.oid::regclass) \
     ELSE format('COPY %s %s TO STDOUT', c.oid::regclass, ( \
       SELECT '(' || string_agg(quote_ident(attname), ', ' ORDER BY attname) || ')' FROM pg_attribute \
       WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '')) END \
     FROM pg_class c WHERE c.oid >= 16384 AND relkind IN ('r', 'S') AND relpersistence <> 't' \
     AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_extension e ON e.oid = refobjid \
       WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e' AND NOT ( \
         has_table_privilege($1::name, c.oid, 'INSERT, UPDATE, DELETE') \
         AND (extname, extversion) IN (SELECT name, default_version FROM pg_available_extensions))) \
     ORDER BY relpages DESC";
/// The objects of the owner `$1` that it has added to an extension, which keeps them out of a dump. An extension's own
/// objects belong to the superuser.
const EXTENSION_MEMBERS: &str = "SELECT format('a dump omits %1$s %2$s: run ALTER EXTENSION %3$I DROP %1$s %2$s', \
       type, identity, extname) \
     FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid JOIN pg_shdepend s USING (classid, objid), \
       pg_identify_object(classid, objid, 0) \
     WHERE d.deptype = 'e' AND s.deptype = 'o' AND pg_get_userbyid(s.refobjid) = $1 \
     AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) LIMIT 20";
/// A row for each MiB, which is 512 pages. The pages themselves differ, because a restore fills holes with zeros.
const LARGE_OBJECTS: &str = "COPY (SELECT m.oid, part, hash FROM pg_largeobject_metadata m, \
     generate_series(0, coalesce((SELECT max(pageno) FROM pg_largeobject WHERE loid = m.oid), 0) / 512) part, \
     sha256(lo_get(m.oid, part * 1048576::bigint, 1048576)) hash \
     WHERE part = 0 OR hash <> sha256('')) TO STDOUT";

pub(crate) async fn run(
    target: Target<'_>,
    database: &Database,
    step: &MoveStep,
) -> Result<Inventory> {
    let server = Server::connect(target, database).await?;
    match step {
        MoveStep::Inspect => return server.inspect().await,
        MoveStep::Check(source) => return server.check(source).await,
        MoveStep::Checksum => {
            let inventory = server.inspect().await?;
            let pool = server.enter_pool().await?;
            let read = async {
                let contents = contents(&pool, &database.user).await;
                contents.map_err(|error| failed("cannot read the data", &error))
            };
            let contents = server.yield_to_apps(read).await?;
            pool.close();
            return Ok(Inventory { contents, ..inventory });
        }
        MoveStep::Lock => server.lock().await?,
        MoveStep::Unlock => server.unlock().await?,
        MoveStep::Finish(source) => server.finish(&source.settings).await?,
    }
    Ok(Inventory::default())
}

struct Server<'a> {
    target: Target<'a>,
    /// The superuser's session in the database `postgres`.
    client: Client,
    database: &'a Database,
}

impl<'a> Server<'a> {
    async fn connect(target: Target<'a>, database: &'a Database) -> Result<Self> {
        Ok(Self { target, client: connect(target.tasks, target.connection).await?, database })
    }

    /// The superuser's sessions that read the app's data.
    async fn enter_pool(&self) -> Result<Pool> {
        let size = pool::size(&self.client, &self.database.user).await?;
        let enter = || async {
            let session = self.enter().await?;
            order(&session, &format!("SET application_name = '{APPLICATION}'")).await?;
            Ok(session)
        };
        Pool::open(self.target.tasks, size, enter).await
    }

    /// Drops `read` if an app waits for its locks, because all queries of that table would queue up behind the app's.
    async fn yield_to_apps<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        let blocking = async {
            while rows(&self.client, BLOCKS_APP, &[&self.database.name, &APPLICATION])
                .await?
                .is_empty()
            {
                tokio::time::sleep(BLOCKING_CHECK_INTERVAL).await;
            }
            let cause = "the app changes or truncates a table, which had to wait for the copy";
            Err(ApiError::conflict(cause).with_reason(REASON_YIELDED))
        };
        tokio::select! {
            result = read => result,
            error = blocking => error,
        }
    }

    /// The superuser's session in the app's database.
    async fn enter(&self) -> Result<Client> {
        let session =
            self.target.connect_admin(&self.database.name).await.map_err(|it| unavailable(&it))?;
        order(&session, FIXED_SETTINGS).await?;
        Ok(session)
    }

    async fn inspect(&self) -> Result<Inventory> {
        let Database { user, name, .. } = self.database;
        let query = format!(
            "SELECT pg_database_size(oid), {MAJOR_VERSION}, \
             concat_ws(' ', pg_encoding_to_char(encoding), datcollate, datctype) FROM pg_database \
             WHERE datname = $1 AND datallowconn AND pg_get_userbyid(datdba) = $2"
        );
        let row = rows(&self.client, &query, &[name, user]).await?.pop().ok_or_else(missing)?;
        let own = vec![user.clone(), logins::reader(user), logins::console(user)];
        let guests = rows(&self.client, GUESTS, &[name, &own, &retired::PREFIX]).await?;
        let obstacles = guests.iter().map(|guest| match guest.get(0) {
            "PUBLIC" => format!(
                "other apps of the server have access, which cannot be moved: run REVOKE ALL ON DATABASE \"{name}\" FROM PUBLIC"
            ),
            role => format!(
                "the privileges, memberships, policies or objects of the role {role} cannot be moved: revoke or drop them"
            ),
        });
        let session = self.enter().await?;
        let members = rows(&session, EXTENSION_MEMBERS, &[user]).await?;
        let extensions = rows(&session, "SELECT extname::text FROM pg_extension", &[]).await?;
        let salt = logins::reader_salt(&self.client, self.database).await?;
        Ok(Inventory {
            bytes: row.get::<_, i64>(0).unsigned_abs(),
            minimum_version: row.get::<_, i32>(1).unsigned_abs(),
            obstacles: obstacles.chain(members.iter().map(|row| row.get(0))).collect(),
            extensions: extensions.iter().map(|row| row.get(0)).collect(),
            locale: row.get(2),
            settings: self.settings().await?,
            has_read_only_login: salt.is_some(),
            read_only_salt: salt.unwrap_or_default(),
            ..Inventory::default()
        })
    }

    async fn settings(&self) -> Result<BTreeSet<Setting>> {
        let found = rows(&self.client, SETTINGS, &[&self.database.name]).await?;
        let settings = found.iter().filter_map(|row| {
            let scope = match (row.get::<_, bool>(0), row.get::<_, bool>(1)) {
                (true, _) => SettingScope::Database,
                (false, true) => SettingScope::Role,
                (false, false) => SettingScope::RoleInDatabase,
            };
            let (name, value) = row.get::<_, &str>(2).split_once('=')?;
            Some(Setting { scope, name: name.to_owned(), value: value.to_owned() })
        });
        Ok(settings.collect())
    }

    async fn check(&self, source: &Inventory) -> Result<Inventory> {
        let query = format!(
            "SELECT {MAJOR_VERSION}, ARRAY( \
               SELECT name::text FROM pg_available_extension_versions WHERE trusted OR NOT superuser)"
        );
        let row = rows(&self.client, &query, &[]).await?.pop();
        let row = row.ok_or_else(missing)?;
        let (version, available): (i32, Vec<String>) = (row.get(0), row.get(1));
        let lacking = source.extensions.iter().filter(|name| !available.contains(*name));
        let mut obstacles = Vec::from_iter(lacking.map(|name| {
            format!(
                "apps cannot create the extension {name} on PostgreSQL {version}: drop it first"
            )
        }));
        if version.unsigned_abs() < source.minimum_version {
            obstacles.push(format!(
                "PostgreSQL {version} cannot load data of version {0}: choose {0} or newer",
                source.minimum_version
            ));
        }
        Ok(Inventory { obstacles, ..Inventory::default() })
    }

    /// The limit also keeps out other roles, but not the superuser. A session of the owner can lift it before it is
    /// terminated, and the lock is then repeated.
    async fn lock(&self) -> Result<()> {
        let Database { user, name, .. } = self.database;
        let sessions = format!("usename = '{user}' OR datname = '{name}'");
        let lock = format!(
            "{}; ALTER ROLE \"{user}\" NOLOGIN; ALTER DATABASE \"{name}\" CONNECTION LIMIT 0",
            terminate(&sessions)
        );
        // Every change of the database writes a new version of its row.
        let version = format!("SELECT xmin::text FROM pg_database WHERE datname = '{name}'");
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            let locked = force(self.target, &self.client, &format!("{lock}; {version}")).await?;
            end_logins(&self.client).await?;
            end_sessions(&self.client, &sessions).await?;
            let now = rows(&self.client, &version, &[]).await?;
            if now.first().map(|row| row.get::<_, String>(0)) == locked {
                return Ok(());
            }
        }
        Err(ApiError::service_unavailable("other sessions keep changing the database"))
    }

    /// A password is set only if it differs, because replicas close the sessions of a role whose hash has changed.
    async fn unlock(&self) -> Result<()> {
        let Database { user, password, name } = self.database;
        let mut unlock =
            format!("ALTER DATABASE \"{name}\" CONNECTION LIMIT -1; ALTER ROLE \"{user}\" LOGIN");
        let has_password = self.is_locked_with_password().await?;
        if !has_password {
            unlock += &format!(" PASSWORD {}", literal(&password.0));
        }
        force(self.target, &self.client, &unlock).await?;
        if !has_password {
            logins::refresh_reader(self.target, self.database, Change::Password).await;
        }
        Ok(())
    }

    /// The server checks a password first, and then whether its role may log in.
    async fn is_locked_with_password(&self) -> Result<bool> {
        let Database { user, password, name } = self.database;
        let locked = "SELECT FROM pg_roles WHERE rolname = $1 AND NOT rolcanlogin";
        if rows(&self.client, locked, &[user]).await?.is_empty() {
            return Ok(false);
        }
        let login = self.target.connect_owner(name, user, password).await;
        let refusal = Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
        Ok(matches!(login, Err(SqlError::Server(error)) if error.code() == refusal))
    }

    async fn finish(&self, settings: &BTreeSet<Setting>) -> Result<()> {
        let Database { user, password, name } = self.database;
        let size = pool::size(&self.client, user).await?;
        let connect = || self.target.connect_owner(name, user, password);
        let pool = Pool::open(self.target.tasks, size, connect).await;
        let pool = pool.map_err(|error| unavailable(&error))?;
        let present = self.settings().await?;
        // A restore continues without a refused setting, and still needs the others.
        let mut refused = Vec::new();
        for setting in settings.difference(&present) {
            refused.extend(
                apply(pool.first(), name, setting).await.err().map(|it| (&setting.name, it)),
            );
        }
        // The last error shows whether the connection was lost.
        if let Some((_, error)) = refused.last() {
            let names = Vec::from_iter(refused.iter().map(|(name, _)| name.as_str())).join(", ");
            return Err(failed(&format!("cannot copy the setting {names}"), error));
        }
        let analyzed = async { pool.map(pool.first().query(ANALYZE, &[]).await?, analyze).await };
        analyzed.await.map_err(|error| failed("cannot run ANALYZE", &error))?;
        pool.close();
        Ok(())
    }
}

/// An index expression that fails costs only its own table's statistics.
async fn analyze(owner: &Client, statement: Row) -> Result<(), tokio_postgres::Error> {
    match owner.batch_execute(statement.try_get(0)?).await {
        Err(error) if error.code().is_none() => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn apply(
    owner: &Client,
    database: &str,
    Setting { scope, name, value }: &Setting,
) -> Result<(), tokio_postgres::Error> {
    let subject = match scope {
        SettingScope::Database => format!("DATABASE \"{database}\""),
        SettingScope::Role => "ROLE CURRENT_USER".to_owned(),
        SettingScope::RoleInDatabase => format!("ROLE CURRENT_USER IN DATABASE \"{database}\""),
    };
    let mut template = format!("ALTER {subject} SET %I TO %L");
    if LISTS.contains(&name.as_str()) {
        owner.execute("SELECT pg_catalog.set_config($1, $2, false)", &[name, value]).await?;
        template = format!("ALTER {subject} SET %I FROM CURRENT");
    }
    let format = "SELECT pg_catalog.format($1::text, $2::text, $3::text)";
    let statement: String = owner.query_one(format, &[&template, name, value]).await?.try_get(0)?;
    owner.batch_execute(&statement).await
}

async fn contents(
    pool: &Pool,
    owner: &str,
) -> Result<BTreeMap<String, String>, tokio_postgres::Error> {
    let (mut contents, mut tables) = (BTreeMap::new(), BTreeMap::<String, Checksum>::new());
    let session = pool.first();
    let mut copies = Vec::new();
    for row in session.query(RELATIONS, &[&owner]).await? {
        let (name, statement): (&str, &str) = (row.get(1), row.get(2));
        if row.get::<_, bool>(0) {
            let state = session.query_one(statement, &[]).await?;
            let which = if state.try_get::<_, bool>(1)? { "last" } else { "next" };
            let value: i64 = state.try_get(0)?;
            contents.insert(format!("sequence {name}"), format!("the {which} value {value}"));
        } else {
            copies.push((format!("table {name}"), statement.to_owned()));
        }
    }
    copies.push(("the list of large objects".to_owned(), LARGE_OBJECTS.to_owned()));
    for (name, checksum) in pool.map(copies, read).await? {
        tables.entry(name).or_default().merge(checksum);
    }
    // The sum also reveals privileges that only the copy has. A newer extension may have more objects.
    let all = tables.entry("the list of privileges".to_owned()).or_default();
    let reader = logins::reader(owner);
    let mut objects = pin!(session.query_raw(PRIVILEGES, [owner, &reader, retired::PREFIX]).await?);
    while let Some(row) = objects.try_next().await? {
        let (name, privileges): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        if !row.try_get::<_, bool>(2)? {
            all.add(format!("{name}: {privileges}").as_bytes());
        }
        // There may be millions of these.
        if !name.starts_with("large object ") {
            contents.insert(format!("the access list of {name}"), privileges.to_owned());
        }
    }
    contents.extend(tables.into_iter().map(|(name, checksum)| (name, checksum.to_string())));
    Ok(contents)
}

/// The server sends each row of a `COPY` as one message.
async fn read(
    session: &Client,
    (name, copy): (String, String),
) -> Result<(String, Checksum), tokio_postgres::Error> {
    let mut checksum = Checksum::default();
    let mut output = pin!(session.copy_out(&copy).await?);
    while let Some(row) = output.try_next().await? {
        checksum.add(&row);
    }
    Ok((name, checksum))
}

fn missing() -> ApiError {
    ApiError::not_found("database not found")
}

fn unavailable(error: &SqlError) -> ApiError {
    ApiError::service_unavailable(failure("cannot connect to the database", error).message)
}

/// Only a statement that the server has refused would fail again.
fn failed(what: &str, error: &tokio_postgres::Error) -> ApiError {
    let message = format!("{what}: {}", describe(error));
    match error.code() {
        Some(_) => ApiError::validation_plain(message),
        None => ApiError::service_unavailable(message),
    }
}
