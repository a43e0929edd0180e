//! A temporary PostgreSQL server for tests: one server per test program, a database per test. For
//! `[dev-dependencies]` only.
//!
//! The server listens on a unix socket in a temporary directory. A guardian process waits for the
//! end of a pipe from the test process. When the tests end in any way, including SIGKILL, the
//! guardian stops the server and removes the directory.

use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::{Migrations, Pool, Settings};

/// Time limit for the start of the server, long enough for a busy machine.
const START: Duration = Duration::from_secs(120);

/// The databases of finished tests, which are dropped early to free their space.
static UNUSED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Adds its database to [`UNUSED`] when it is dropped.
struct InUse(String);

impl Drop for InUse {
    fn drop(&mut self) {
        UNUSED.lock().push(std::mem::take(&mut self.0));
    }
}

/// A database on the test server.
#[derive(Debug)]
pub struct TestDatabase {
    settings: Settings,
    pool: Pool,
    url: String,
    name: String,
}

impl TestDatabase {
    /// Creates a database. The first call in a process starts the server.
    ///
    /// # Panics If PostgreSQL is not installed or does not start.
    pub async fn create() -> Self {
        Self::create_with("").await
    }

    /// Creates a database that has these migrations, as a copy of one that is migrated once per process.
    pub async fn migrated(migrations: Migrations) -> Self {
        static TEMPLATES: tokio::sync::Mutex<Vec<(Migrations, Template)>> =
            tokio::sync::Mutex::const_new(Vec::new());
        let template = {
            let mut templates = TEMPLATES.lock().await;
            if let Some((_, template)) = templates.iter().find(|(known, _)| *known == migrations) {
                template.clone()
            } else {
                let database = Self::create().await;
                crate::migrate(&database.settings, migrations).await.expect("the migrations run");
                let template = Template::new(database).await;
                templates.push((migrations, template.clone()));
                template
            }
        };
        template.copy().await
    }

    async fn create_with(options: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let server = tokio::task::spawn_blocking(Server::shared).await.expect("the server starts");
        let name = format!("test_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let admin = Pool::new(&server.settings("postgres"), 1).expect("a pool");
        let client = admin.client().await.expect("a connection to the test server");
        let unused = std::mem::take(&mut *UNUSED.lock());
        for name in unused {
            // A database that stays only takes space until the process ends.
            drop(client.batch_execute(&format!("DROP DATABASE {name} WITH (FORCE)")).await);
        }
        let create = format!("CREATE DATABASE {name} {options}");
        client.batch_execute(&create).await.expect("a database");
        let settings = server.settings(&name);
        let pool = Pool::new(&settings, 8).expect("a pool");
        Self { settings, pool, url: server.url(&name), name }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// A pool of connections, with which tests can check the database directly.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The connection string for other programs.
    pub fn url(&self) -> &str {
        &self.url
    }
}

/// A database that is prepared once, and that tests copy. Nothing can connect to it, so no test can change it.
#[derive(Clone, Debug)]
pub struct Template {
    name: String,
}

impl Template {
    /// Turns a database from [`TestDatabase::create`] into a template.
    pub async fn new(database: TestDatabase) -> Self {
        let TestDatabase { settings, pool, name, .. } = database;
        // Otherwise each copy would mark the catalogs' rows as committed, and build the cache file that speeds up
        // connections. Other tables are left out, because plans depend on whether a table has been vacuumed.
        let client = pool.client().await.expect("a connection to the template");
        let catalogs = "SELECT string_agg(oid::regclass::text, ', ') FROM pg_class \
             WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND NOT relisshared";
        let catalogs: String = client.query_one(catalogs, &[]).await.expect("the catalogs").get(0);
        client.batch_execute(&format!("VACUUM (FULL, FREEZE) {catalogs}")).await.expect("a vacuum");
        Pool::new(&settings, 1).expect("a pool").check().await.expect("a new connection");

        let admin = Pool::new(&settings.database("postgres"), 1).expect("a pool");
        let admin = admin.client().await.expect("a connection to the test server");
        let close = format!("ALTER DATABASE {name} ALLOW_CONNECTIONS false");
        admin.batch_execute(&close).await.expect("the template is closed");
        let disconnect =
            "SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_activity WHERE datname = $1";
        admin.execute(disconnect, &[&name]).await.expect("its connections are closed");
        Self { name }
    }

    /// Creates a copy, which is dropped some time after the test's runtime has ended.
    pub async fn copy(&self) -> TestDatabase {
        let options = format!("TEMPLATE {} STRATEGY file_copy", self.name);
        let database = TestDatabase::create_with(&options).await;
        let in_use = InUse(database.name.clone());
        #[expect(clippy::disallowed_methods, reason = "the task marks the end of the runtime")]
        tokio::spawn(async move {
            let _in_use = in_use;
            std::future::pending::<()>().await;
        });
        database
    }
}

/// The server of this process.
struct Server {
    dir: PathBuf,
    /// The guardian with the pipe. It ends after this process.
    _guardian: Child,
}

impl Server {
    fn shared() -> &'static Self {
        static SERVER: OnceLock<Server> = OnceLock::new();
        SERVER.get_or_init(Self::start)
    }

    fn start() -> Self {
        let bin = programs();
        let owner = owner();
        // On a disk, creating and dropping a database take longer than most tests.
        let parent =
            std::env::var_os("FLYNN_SANDBOX_MEMORY").map_or_else(std::env::temp_dir, PathBuf::from);
        let dir = parent.join(format!("flynn-test-pg-{}", std::process::id()));
        std::fs::create_dir(&dir).expect("a directory for the test server");
        std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o700)).expect("its mode");
        if let Some((uid, gid)) = owner {
            chown(&dir, Some(uid), Some(gid)).expect("its owner");
        }
        let guardian = guardian(&bin, &dir, owner);
        let server = Self { dir, _guardian: guardian };
        server.wait_until_ready();
        server
    }

    /// Waits until the pid file says that the server is ready, which is later than its first
    /// connections.
    fn wait_until_ready(&self) {
        let deadline = Instant::now() + START;
        let read = |name: &str| std::fs::read_to_string(self.dir.join(name)).unwrap_or_default();
        while !read("data/postmaster.pid").lines().any(|line| line.trim() == "ready") {
            assert!(Instant::now() < deadline, "PostgreSQL did not start: {}", read("log"));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn settings(&self, database: &str) -> Settings {
        Settings::from_url(&self.url(database)).expect("a connection string")
    }

    fn url(&self, database: &str) -> String {
        format!("host={} user=postgres dbname={database}", self.dir.display())
    }
}

/// Starts the process that starts the server, and stops it when the pipe is closed.
fn guardian(bin: &Path, dir: &Path, owner: Option<(u32, u32)>) -> Child {
    const SCRIPT: &str = r#"
        cd "$2" && exec 3<&0 >log 2>&1 </dev/null
        "$1/initdb" -D data -U postgres -A trust -E UTF8 --locale=C --no-sync >/dev/null
        "$1/postgres" -D data -k "$2" -c listen_addresses= -c max_connections=400 -c autovacuum=off \
            -c fsync=off -c synchronous_commit=off -c full_page_writes=off -c shared_buffers=32MB \
            -c shared_preload_libraries=plpgsql &
        server=$!
        read -r _ <&3
        kill -QUIT $server; wait $server; rm -rf "$2"
    "#;
    let mut command = Command::new("/bin/sh");
    command.args(["-c", SCRIPT, "guardian"]).arg(bin).arg(dir).stdin(Stdio::piped());
    // Planning a query allocates and frees megabytes, which would otherwise be returned and faulted in each time.
    command.env("GLIBC_TUNABLES", "glibc.malloc.top_pad=4194304:glibc.malloc.hugetlb=1");
    // Ctrl-C ends only the tests. The guardian ends with the pipe.
    command.process_group(0);
    if let Some((uid, gid)) = owner {
        command.uid(uid).gid(gid);
    }
    command.spawn().expect("a shell")
}

/// The directory of PostgreSQL's programs: `FLYNN_TEST_POSTGRES_BIN`, or else the newest installed package.
pub fn programs() -> PathBuf {
    if let Some(dir) = std::env::var_os("FLYNN_TEST_POSTGRES_BIN").filter(|dir| !dir.is_empty()) {
        return dir.into();
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").map(|entries| {
        entries
            .flatten()
            .map(|entry| entry.path().join("bin"))
            .filter(|bin| bin.join("initdb").exists())
    });
    let newest = versions.ok().and_then(|versions| {
        versions.max_by_key(|bin| {
            let version = bin.parent().and_then(Path::file_name).and_then(|name| name.to_str());
            version.and_then(|version| version.parse::<u32>().ok())
        })
    });
    newest.expect(
        "PostgreSQL's server programs: install package postgresql or set FLYNN_TEST_POSTGRES_BIN",
    )
}

/// The user for the server, which refuses to run as root.
fn owner() -> Option<(u32, u32)> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let uid =
        status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().nth(1)?;
    if uid != "0" {
        return None;
    }
    let passwd = std::fs::read_to_string("/etc/passwd").expect("/etc/passwd");
    let mut entry = passwd
        .lines()
        .find_map(|line| line.strip_prefix("postgres:"))
        .expect("user postgres")
        .split(':');
    let mut number = || entry.next()?.parse().ok();
    // The fields are password, uid, gid.
    let _: Option<u32> = number();
    number().zip(number())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn databases_are_separate_and_errors_have_their_kinds() {
        let (one, two) = (TestDatabase::create().await, TestDatabase::create().await);
        let client = one.pool().client().await.unwrap();
        client.batch_execute("CREATE TABLE t (n int PRIMARY KEY CHECK (n > 0))").await.unwrap();
        let sorted =
            async |sql: &str| crate::PgError::from(client.batch_execute(sql).await.unwrap_err());
        client.batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
        let unique = sorted("INSERT INTO t VALUES (1)").await;
        assert!(matches!(&unique, crate::PgError::Unique { constraint } if constraint == "t_pkey"));
        assert!(matches!(sorted("INSERT INTO t VALUES (0)").await, crate::PgError::Check { .. }));
        assert!(matches!(sorted("SELECT 'x'::int").await, crate::PgError::Data { .. }));
        assert!(matches!(sorted("SELEC").await, crate::PgError::Query(_)));
        let other = two.pool().client().await.unwrap();
        assert!(other.batch_execute("SELECT * FROM t").await.is_err());
        one.pool().check().await.unwrap();
    }

    #[tokio::test]
    async fn migrated_databases_are_separate_copies() {
        const MIGRATIONS: Migrations = &[("V1__t", "CREATE TABLE t (n int PRIMARY KEY)")];
        for _ in 0..2 {
            let database = TestDatabase::migrated(MIGRATIONS).await;
            crate::migrate(database.settings(), MIGRATIONS).await.unwrap();
            let client = database.pool().client().await.unwrap();
            client.batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_template_cannot_be_changed() {
        let database = TestDatabase::create().await;
        let pool = database.pool().clone();
        let open = pool.client().await.unwrap();
        open.batch_execute("CREATE TABLE t AS SELECT 1 AS n").await.unwrap();
        let template = Template::new(database).await;

        assert!(open.batch_execute("DELETE FROM t").await.is_err());
        assert!(pool.check().await.is_err());
        let copy = template.copy().await.pool().client().await.unwrap();
        assert_eq!(copy.query("SELECT n FROM t", &[]).await.unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_missing_database_is_unavailable_and_the_pool_comes_back() {
        let database = TestDatabase::create().await;
        let client = database.pool().client().await.unwrap();
        let later = Pool::new(&database.settings().database("later"), 1).unwrap();
        assert!(later.check().await.unwrap_err().is_transient());
        client.batch_execute("CREATE DATABASE later").await.unwrap();
        later.check().await.unwrap();
    }
}
