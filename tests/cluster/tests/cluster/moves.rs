//! Databases with the awkward schemas move between servers under a writer, and nothing is lost or changed.
#![expect(clippy::print_stdout, reason = "the log reports the pauses")]

mod replicas;
mod session;
mod stopped;
mod writer;

use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    DOMAIN, Platform, TIMEOUT, controller_client, on_host_with_disk_size, on_released_platform,
    until,
};
use controller_api::{OperationKind, OperationRequest, OperationStatus};

use self::writer::Writer;
use crate::exact::awkward;
use crate::update::update;

const APP: &str = "mover";
/// The writer's table, which fingerprints leave out.
const TABLE: &str = "acknowledged";
/// About 150 MB with its index.
const BALLAST: &str = "CREATE TABLE ballast AS SELECT n, md5(n::text) AS a, repeat(md5((-n)::text), 6) AS b \
     FROM generate_series(1, 500000) n; ALTER TABLE ballast ADD PRIMARY KEY (n);";

struct Engine {
    provider: &'static str,
    shared_server: &'static str,
    /// A console that prints bare values at once, and exits at the first error.
    console: &'static [&'static str],
    extension: &'static str,
    /// Drops the objects of its collection that cannot be copied, and creates the writer's table.
    prepare: &'static str,
    /// Stores and prints the number `#`.
    insert: &'static str,
    select: &'static str,
}

static POSTGRES: Engine = Engine {
    provider: "postgres",
    shared_server: "postgres",
    console: &["pg", "psql", "--", "-Atq", "-v", "ON_ERROR_STOP=1"],
    extension: "sql",
    prepare: "DROP SCHEMA stale CASCADE; CREATE TABLE acknowledged (n bigint);",
    insert: "INSERT INTO acknowledged VALUES (#); SELECT #;",
    select: "TABLE acknowledged;",
};
static MYSQL: Engine = Engine {
    provider: "mysql",
    shared_server: "mariadb",
    console: &["mysql", "console", "--", "-NB", "--unbuffered"],
    extension: "sql",
    prepare: "DROP TRIGGER stale_trigger; DROP VIEW stale_view, stale_dependent, stale_caller; \
              CREATE TABLE acknowledged (n bigint);",
    insert: "INSERT INTO acknowledged VALUES (#); SELECT #;",
    select: "SELECT n FROM acknowledged;",
};
static MONGODB: Engine = Engine {
    provider: "mongodb",
    shared_server: "mongodb",
    console: &["mongodb", "mongo"],
    extension: "js",
    prepare: "db.createCollection('acknowledged')",
    insert: "print(String(db.acknowledged.insertOne({_id: #}).insertedId))",
    select: "print(db.acknowledged.distinct('_id').join('\\n'))",
};

impl Engine {
    fn console(&self, platform: &Platform) -> anyhow::Result<Command> {
        platform.flynn_command(&[&["-a", APP], self.console].concat())
    }

    fn query(&self, platform: &Platform, script: &str) -> anyhow::Result<String> {
        let mut input = tempfile::tempfile()?;
        writeln!(input, "{script}")?;
        input.rewind()?;
        let done = self.console(platform)?.stdin(input).output()?;
        ensure!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8(done.stdout)?)
    }

    /// Runs one of the engine's scripts in `tests/data/awkward`.
    fn script(&self, platform: &Platform, suffix: &str) -> anyhow::Result<String> {
        let name = format!("{}{suffix}.{}", self.provider, self.extension);
        awkward::run(platform, APP, self.console, &name)
    }

    fn fingerprint(&self, platform: &Platform) -> anyhow::Result<String> {
        let all = self.script(platform, "-fingerprint")? + &self.privileges(platform)?;
        Ok(Vec::from_iter(all.lines().filter(|line| !line.contains(TABLE))).join("\n"))
    }

    fn privileges(&self, platform: &Platform) -> anyhow::Result<String> {
        if self.provider != POSTGRES.provider {
            return Ok(String::new());
        }
        self.script(platform, "-privileges-fingerprint")
    }

    /// Loads the collection into a new database. Its stale objects must fail a move, which then changes nothing.
    fn create(&self, platform: &Platform, options: &[&str], to: &[&str]) -> anyhow::Result<()> {
        platform.flynn(&[&["-a", APP, "resource", "add"], options, &[self.provider]].concat())?;
        self.script(platform, "")?;
        if self.provider == POSTGRES.provider {
            // The shared server has no read-only logins.
            if !options.contains(&self.shared_server) {
                platform.flynn(&["-a", APP, "pg", "read-only", "add"])?;
            }
            self.script(platform, "-privileges")?;
        }
        if self.provider != MONGODB.provider {
            let before = self.privileges(platform)?;
            let (has_moved, output) = run(platform, &[&["-a", APP, self.console[0], "move"], to])?;
            ensure!(!has_moved && output.contains("stale_"), "{output}");
            awkward::ensure_equal(&self.privileges(platform)?, &before)?;
        }
        self.query(platform, self.prepare).map(drop)
    }
}

/// Runs a command that moves databases, and prints its output, which has the pause.
fn run(platform: &Platform, args: &[&[&str]]) -> anyhow::Result<(bool, String)> {
    let done = platform.flynn_command(&args.concat())?.arg("--yes").output()?;
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    println!("{output}");
    Ok((done.status.success(), output))
}

/// Fails unless the app's credentials can write on its own server, and on no other.
fn ensure_one_copy(platform: &Platform, servers: &[String]) -> anyhow::Result<()> {
    let accepts = |server: &&String| {
        let (host, insert) =
            (format!("leader.{server}.discoverd"), "INSERT INTO acknowledged VALUES (0)");
        platform.flynn(&["-a", APP, "pg", "psql", "--", "-h", &host, "-c", insert]).is_ok()
    };
    let own = platform.flynn(&["-a", APP, "env", "get", "FLYNN_POSTGRES"])?;
    let writable = Vec::from_iter(servers.iter().filter(accepts).map(String::as_str));
    ensure!(writable == [own.trim()], "{writable:?} of {servers:?} accept writes, not only {own}");
    Ok(())
}

#[test]
fn postgres_is_upgraded_and_moves_despite_power_cuts() {
    // The volumes of five servers are reserved.
    on_host_with_disk_size("moves", "20G", async |node| {
        node.import_platform()?;
        node.import("postgres15").await?;
        let mut platform = Platform::bootstrap_with(node, &[]).await?;
        platform.flynn(&["create", "--remote", "", APP])?;
        POSTGRES.create(&platform, &["--version", "15"], &["--version", "17"])?;
        // Version 16 prints views differently, and version 17 lists a domain's NOT NULL as a constraint.
        let fingerprint = |platform: &Platform| {
            // A definition's lines are joined, so that it is left out as a whole.
            let all = POSTGRES.fingerprint(platform)?.replace("\\\n", " ");
            let is_stable = |line: &&str| !line.starts_with("rule|") && !line.contains("_not_null");
            anyhow::Ok(Vec::from_iter(all.lines().filter(is_stable)).join("\n"))
        };
        let before = fingerprint(&platform)?;
        let url = platform.flynn(&["-a", APP, "env", "get", "DATABASE_URL"])?;
        POSTGRES.query(&platform, BALLAST)?;
        // The text of an amount depends on the database's locale.
        let database = platform.sql(APP, "SELECT quote_ident(current_database())")?;
        platform.sql(APP, &format!("ALTER DATABASE {database} SET lc_monetary = 'de_DE.UTF-8'"))?;
        platform.sql(APP, "CREATE TABLE prices AS SELECT 1234.56::money AS price")?;

        let writer = Writer::start(&platform, &POSTGRES, 0).await?;
        let (has_moved, output) = run(&platform, &[&["-a", APP, "pg", "move", "--version", "17"]])?;
        ensure!(has_moved && output.contains("s per GB"), "{output}");
        writer.until_written().await?;
        writer.verify(&platform).await?;
        ensure!(platform.sql(APP, "SHOW server_version")?.starts_with("17."));
        ensure!(platform.flynn(&["-a", APP, "env", "get", "DATABASE_URL"])? == url);
        ensure!(platform.sql(APP, "SELECT price::numeric FROM prices")? == "1234.56");
        platform.sql(APP, &format!("ALTER DATABASE {database} RESET lc_monetary"))?;
        platform.sql(APP, "DROP TABLE ballast, prices")?;
        awkward::ensure_equal(&fingerprint(&platform)?, &before)?;

        for (number, step) in (1..).zip(["Locking", "Comparing", "is now on"]) {
            cut_power_at(&mut platform, number, step).await.context(step)?;
        }
        awkward::ensure_equal(
            &awkward::durable(&fingerprint(&platform)?),
            &awkward::durable(&before),
        )
    });
}

/// Starts a move to a new server, and cuts the power when it reports `step`. The move may fail, if a server is slow to return.
async fn cut_power_at(platform: &mut Platform, number: u64, step: &str) -> anyhow::Result<()> {
    let key = platform.key()?;
    let api = controller_client(&key)?;
    let id = api.app_resources(APP).await?.pop().and_then(|it| it.id).context("no resource")?;
    let mut request = OperationRequest::for_resource(OperationKind::Move, "postgres", &id);
    (request.options.dedicated, request.options.memory) = (true, Some((512 + number) << 20));
    let writer = Writer::start(platform, &POSTGRES, number * 1_000_000).await?;
    let mut operation = api.start_operation(APP, &request).await?;
    let reached = until(step, async || {
        operation = api.operation(APP, &operation.id).await.unwrap_or(operation.clone());
        operation.finished_at.is_some()
            || operation.messages.iter().any(|it| it.text.contains(step))
    });
    reached.await.with_context(|| format!("{operation:#?}"))?;
    ensure!(operation.status != OperationStatus::Failed, "{operation:#?}");

    platform.node.power_cut().await?;
    // The old client's connections are dead.
    let api = controller_client(&key)?;
    until("the controller responds", async || api.apps().await.is_ok()).await?;
    // The worker's claim must expire and both servers must recover, before the copy starts again.
    let followed = api.follow_operation(operation, |message| println!("{}", message.text));
    let operation =
        tokio::time::timeout(4 * TIMEOUT, followed).await.context("the move hangs")??;
    println!("after a power cut at {step:?}: {} {:?}", operation.status, operation.error);
    writer.until_written().await?;
    writer.verify(platform).await?;
    let servers = Vec::from_iter(api.team_servers().await?.into_iter().map(|it| it.name));
    ensure_one_copy(platform, &servers)
}

#[test]
fn databases_leave_the_shared_servers_of_1e8f4147() {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/1e8f4147/platform.tar.xz");
    on_released_platform(&archive, async |platform| {
        until("the controller responds", async || platform.flynn(&["apps"]).is_ok()).await?;
        update(&platform, &["--restart-database"])?;
        platform.flynn(&["create", "--remote", "", APP])?;
        let mut moving = Vec::new();
        for engine in [&POSTGRES, &MYSQL, &MONGODB] {
            engine.create(&platform, &["--server", engine.shared_server], &[])?;
            let before = engine.fingerprint(&platform)?;
            moving.push((engine, before, Writer::start(&platform, engine, 0).await?));
        }
        let doctor = || {
            let done = platform.node.operator(&["doctor"])?.output()?;
            anyhow::Ok(String::from_utf8(done.stdout)?)
        };
        let listed = "mover (mongodb), mover (mysql), mover (postgres), shop (postgres)";
        let findings = doctor()?;
        ensure!(findings.contains(listed), "{findings}");

        let (have_moved, output) = run(&platform, &[&["resource", "move-shared"]])?;
        ensure!(have_moved, "{output}");
        for (engine, before, writer) in moving {
            writer.until_written().await?;
            writer.verify(&platform).await?;
            awkward::ensure_equal(&engine.fingerprint(&platform)?, &before)
                .context(engine.provider)?;
        }
        let own = platform.flynn(&["-a", APP, "env", "get", "FLYNN_POSTGRES"])?;
        ensure_one_copy(&platform, &["postgres".to_owned(), own.trim().to_owned()])?;
        let findings = doctor()?;
        ensure!(!findings.contains("shared servers"), "{findings}");

        // The released version has created this database, and its app has a job.
        ensure!(platform.sql("shop", "SELECT count(*), sum(n) FROM orders")? == "1000|500500");
        let variables = platform.fetch(&format!("http://shop.{DOMAIN}/proc/self/environ"))?;
        ensure!(variables.contains("PGHOST=leader.db-") && !variables.contains("leader.postgres."));

        for engine in [&MYSQL, &MONGODB] {
            let undo = ["-a", APP, engine.console[0], "move", "--undo"];
            let (is_undone, output) = run(&platform, &[&undo])?;
            ensure!(is_undone && output.contains(TABLE), "{output}");
            Writer::start(&platform, engine, 1_000_000).await?.verify(&platform).await?;
        }
        Ok(())
    });
}
