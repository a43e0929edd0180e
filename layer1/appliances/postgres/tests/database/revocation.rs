//! A rotation removes all access that the old password gave, and no other role can prevent a deletion.

use std::time::{Duration, Instant};

use appliance_api::provider::ProviderClient;
use appliance_driver::Engine as _;
use appliance_driver::conformance::Subject as _;
use appliance_provider::{MoveStep, Provisioned};
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls};

use crate::engine::Subject;
use crate::replicas::{start_primary, until_following};
use crate::single_server::provisioner;
use crate::support::{TIMEOUT, query, superuser};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Server {
    api: kit_http::Client,
    port: u16,
    tasks: Tasks,
}

struct App {
    resource: Provisioned,
    url: String,
    /// The quoted names of its role and its database.
    role: String,
    database: String,
}

impl App {
    fn new(resource: Provisioned) -> Self {
        let quoted = |name: &str| format!("\"{}\"", resource.env[name]);
        let (role, database) = (quoted("PGUSER"), quoted("PGDATABASE"));
        Self { url: resource.env["DATABASE_URL"].clone(), role, database, resource }
    }

    /// The URL of another app's database, with this app's credentials.
    fn visiting(&self, other: &Self) -> String {
        self.url.replace(&self.resource.env["PGDATABASE"], &other.resource.env["PGDATABASE"])
    }

    async fn run(&self, sql: &str) -> Vec<String> {
        query(&self.url, sql).await.unwrap()
    }

    async fn invite(&self, guest: &Self) {
        let (database, role) = (&self.database, &guest.role);
        self.run(&format!(
            "GRANT ALL ON DATABASE {database} TO {role} WITH GRANT OPTION; GRANT ALL ON SCHEMA public TO {role}"
        ))
        .await;
    }
}

impl Server {
    async fn new(port: u16, tasks: &Tasks) -> Self {
        Self { api: provisioner(port, tasks).await, port, tasks: tasks.clone() }
    }

    async fn admin(&self, sql: &str) -> Vec<String> {
        query(&superuser(self.port), sql).await.unwrap()
    }

    async fn create(&self) -> App {
        let app = App::new(self.api.post_json("/databases", &Value::Null).await.unwrap());
        self.admin(&format!("ALTER ROLE {} CONNECTION LIMIT 50", app.role)).await;
        app
    }

    async fn rotate(&self, app: &App) -> App {
        let path = format!("/databases/credentials?id={}", app.resource.id);
        App::new(self.api.post_json(&path, &Value::Null).await.unwrap())
    }

    async fn delete(&self, app: &App, now: bool) {
        self.api.delete(&format!("/databases?id={}&now={now}", app.resource.id)).await.unwrap();
    }

    async fn open(&self, url: &str) -> Result<Client, tokio_postgres::Error> {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
        self.tasks.spawn_until_stop("connection", async { drop(connection.await) });
        Ok(client)
    }

    /// Opens a session, runs `sql` in it, and keeps it open.
    async fn hold(&self, url: &str, sql: &str) -> Client {
        let client = self.open(url).await.unwrap();
        client.batch_execute(sql).await.unwrap();
        client
    }
}

async fn has_ended(session: &Client) -> bool {
    session.batch_execute("SELECT 1").await.is_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_and_a_rotation_end_sessions_on_all_servers() {
    let subject = Subject::new();
    let (mut primary, following) = start_primary(&subject).await;
    let server = Server::new(following.upstream.port, &subject.tasks).await;
    let (red, blue, green) = (server.create().await, server.create().await, server.create().await);
    red.invite(&blue).await;
    blue.invite(&red).await;
    let (mut replica, replica_at) = subject.server("two");
    replica.follow(&following).await.unwrap();
    until_following(&mut replica, true).await;
    let started = Instant::now();
    let on_replica =
        |url: &str| url.replace(&format!(":{}/", server.port), &format!(":{}/", replica_at.port));
    // A replica also ends the sessions of a role that it sees for the first time, which must be over before the test.
    let probe = loop {
        if let Ok(probe) = server.open(&on_replica(&green.url)).await {
            break probe;
        }
        assert!(started.elapsed() < TIMEOUT, "cannot connect to the replica");
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    server.rotate(&green).await;
    until_ended(&probe).await;

    let provider = ProviderClient::new(server.api.clone(), "/databases");
    let hash = format!("SELECT rolpassword FROM pg_authid WHERE oid = '{}'::regrole", red.role);
    let password = server.admin(&hash).await;
    let stale = server.hold(&on_replica(&red.url), "").await;
    let neighbour = server.hold(&on_replica(&blue.url), "").await;
    provider.move_step(&red.resource, &MoveStep::Lock).await.unwrap();
    until_ended(&stale).await;
    assert!(server.open(&on_replica(&red.url)).await.is_err());
    assert!(server.open(&on_replica(&blue.visiting(&red))).await.is_err());
    assert!(!has_ended(&neighbour).await);
    drop(neighbour);
    provider.move_step(&red.resource, &MoveStep::Unlock).await.unwrap();
    while query(&on_replica(&red.url), "SELECT 1").await.is_err() {
        assert!(started.elapsed() < TIMEOUT, "the replica stays locked");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert_eq!(server.admin(&hash).await, password, "the replica would close the new sessions");

    let unrelated = server.hold(&blue.url, "").await;
    let reading = [
        server.hold(&on_replica(&red.url), "").await,
        server.hold(&on_replica(&blue.visiting(&red)), "").await,
    ];
    // These transactions lock the rows that a rotation changes.
    let grant = format!("BEGIN; GRANT CONNECT ON DATABASE {} TO PUBLIC", red.database);
    let writing = [
        server.hold(&red.visiting(&blue), "BEGIN; ALTER ROLE CURRENT_USER PASSWORD 'mine'").await,
        server.hold(&blue.visiting(&red), &grant).await,
        server.hold(&red.url, "").await,
    ];
    let login = begin_login(&red.url, server.port).await;
    let rotated = server.rotate(&red).await;
    for session in &writing {
        assert!(has_ended(session).await);
    }
    assert!(!login.await, "a login that began before the rotation was completed after it");
    for session in &reading {
        until_ended(session).await;
    }
    assert!(!has_ended(&unrelated).await);

    // A rotation that was interrupted leaves the role without logins.
    server.admin(&format!("ALTER ROLE {} NOLOGIN", red.role)).await;
    let rotated = server.rotate(&rotated).await;
    let changing = server.hold(&rotated.url, "").await;
    let change = "DO $$ BEGIN LOOP BEGIN ALTER ROLE CURRENT_USER PASSWORD 'mine'; \
                  EXCEPTION WHEN internal_error THEN END; COMMIT; END LOOP; END $$";
    let (_, last) = tokio::join!(changing.batch_execute(change), server.rotate(&rotated));
    assert_eq!(last.run("SELECT 1").await, ["1"]);
    replica.stop().await;
    primary.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;
}

async fn until_ended(session: &Client) {
    let started = Instant::now();
    while !has_ended(session).await {
        assert!(started.elapsed() < TIMEOUT, "the session is still open");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Stops a login when the server has read the role's password. The result continues it, and is true if it succeeds.
async fn begin_login(url: &str, port: u16) -> impl Future<Output = bool> + use<> {
    let (config, (near, mut far)) = (url.parse::<Config>().unwrap(), tokio::io::duplex(4096));
    let mut login = Box::pin(async move { config.connect_raw(near, NoTls).await.is_ok() });
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let begin = async {
        let mut buffer = [0; 1024];
        let length = far.read(&mut buffer).await.unwrap();
        server.write_all(&buffer[..length]).await.unwrap();
        server.peek(&mut buffer).await.unwrap();
    };
    tokio::select! {
        _ = &mut login => panic!("the login ended without a response"),
        () = begin => {}
    }
    let relay = async move { drop(tokio::io::copy_bidirectional(&mut far, &mut server).await) };
    async move { tokio::join!(login, relay).0 }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_revokes_grants_and_ownership() {
    let subject = Subject::new();
    let (mut primary, following) = start_primary(&subject).await;
    let server = Server::new(following.upstream.port, &subject.tasks).await;
    let (red, blue, green) = (server.create().await, server.create().await, server.create().await);
    let (role, guest, database) = (&red.role, &blue.role, &red.database);
    for sql in ["CREATE ROLE another", &format!("GRANT {role} TO {guest}")] {
        let error = query(&red.url, sql).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{sql}");
    }
    red.invite(&blue).await;
    red.run(&format!(
        r#"CREATE EXTENSION citext; CREATE SCHEMA "odd; ""name"; CREATE TABLE t (id serial, v citext);
        INSERT INTO t (v) VALUES ('Kept'); CREATE TABLE c (v int); CREATE TYPE mood AS ENUM ();
        CREATE PROCEDURE p(int) LANGUAGE sql AS ''; SELECT lo_create(7); GRANT CONNECT ON DATABASE {database} TO PUBLIC;
        GRANT ALL ON t, t_id_seq TO {guest}, PUBLIC; GRANT SELECT (v) ON c TO {guest}, PUBLIC;
        GRANT ALL ON SCHEMA "odd; ""name" TO {guest}, PUBLIC; GRANT ALL ON TYPE mood TO {guest};
        GRANT ALL ON PROCEDURE p TO {guest}; GRANT ALL ON LARGE OBJECT 7 TO {guest};
        ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {guest}, PUBLIC;
        ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO {guest}"#
    ))
    .await;
    let pass_on =
        format!("CREATE TABLE theirs (); GRANT CONNECT ON DATABASE {database} TO {}", green.role);
    query(&blue.visiting(&red), &pass_on).await.unwrap();
    // A function in another database would run as the role, even if that database is restored only later.
    let function = "CREATE FUNCTION back() RETURNS void SECURITY DEFINER LANGUAGE sql \
                    AS $$ ALTER ROLE CURRENT_USER PASSWORD 'mine' $$";
    for host in [&blue, &green] {
        host.invite(&red).await;
        query(&red.visiting(host), function).await.unwrap();
    }
    server.delete(&green, false).await;
    // The settings of a database must not affect the platform's sessions in it.
    for app in [&red, &blue] {
        let set = format!("ALTER DATABASE {} SET", app.database);
        app.run(&format!("{set} role = {}; {set} default_transaction_read_only = on", app.role))
            .await;
    }

    let rotated = server.rotate(&red).await;
    let error = query(&blue.visiting(&red), "SELECT 1").await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
    let left = "SELECT pg_describe_object(classid, objid, objsubid) FROM pg_shdepend, pg_database d \
         WHERE datname = current_database() AND d.oid IN (dbid, objid) AND refobjid <> datdba \
         UNION ALL SELECT 'PUBLIC' WHERE has_table_privilege('public', 't', 'SELECT') \
         OR has_any_column_privilege('public', 'c', 'SELECT') \
         OR has_database_privilege('public', current_database(), 'CONNECT') \
         OR has_schema_privilege('public', 'odd; \"name', 'CREATE') OR EXISTS (TABLE pg_default_acl)";
    assert_eq!(rotated.run(left).await, [""; 0]);
    assert_eq!(rotated.run("TABLE theirs; SELECT v FROM t WHERE v = 'kept'").await, ["Kept"]);
    let restore = json!({ "restore": green.resource.id });
    let green = App::new(server.api.post_json("/databases", &restore).await.unwrap());
    for host in [&blue, &green] {
        host.run("BEGIN READ WRITE; SELECT back(); COMMIT").await;
        let owner =
            "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database()";
        let owner = host.run(owner).await;
        assert_eq!(owner, [host.resource.env["PGUSER"].clone()]);
    }
    assert_eq!(rotated.run("SELECT 1").await, ["1"]);
    primary.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_of_others_do_not_prevent_a_deletion() {
    let subject = Subject::new();
    let (mut primary, following) = start_primary(&subject).await;
    let server = Server::new(following.upstream.port, &subject.tasks).await;
    let (red, blue, green) = (server.create().await, server.create().await, server.create().await);
    red.invite(&blue).await;
    query(&blue.visiting(&red), "CREATE TABLE theirs (); GRANT SELECT ON theirs TO PUBLIC")
        .await
        .unwrap();
    let visitor = server.hold(&blue.visiting(&red), "").await;
    blue.run(&format!("ALTER DATABASE {} IS_TEMPLATE true", blue.database)).await;
    server.delete(&blue, true).await;
    until_ended(&visitor).await;
    query(&blue.visiting(&red), "SELECT 1").await.unwrap_err();
    red.run("TABLE theirs").await;

    let recreate = json!({"resource": blue.resource, "servers": 1});
    server.api.post_json::<_, kit_http::Ignored>("/databases/recreate", &recreate).await.unwrap();
    assert_eq!(blue.run("SELECT 1").await, ["1"]);
    server.delete(&blue, true).await;

    // A grant that is not committed locks the role.
    let grant = format!("BEGIN; GRANT USAGE ON SCHEMA public TO {}", green.role);
    let _granting = server.hold(&red.url, &grant).await;
    server.delete(&green, true).await;
    server.delete(&red, true).await;
    // A provider does its maintenance when it starts.
    provisioner(server.port, &subject.tasks).await;
    let started = Instant::now();
    while !server.admin("SELECT 1 FROM pg_roles WHERE length(rolname) >= 32").await.is_empty() {
        assert!(started.elapsed() < TIMEOUT, "roles are left");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    primary.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;
}
