//! The pause of a PostgreSQL move, beside a parallel dump and restore of the same database to a server of the same size.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, on_default_platform};

const SOURCE: &str = "source";
const BY_HAND: &str = "by-hand";
/// With their index entries.
const ROWS_PER_MEGABYTE: u64 = 3400;
const TABLE: &str = "CREATE TABLE orders AS SELECT n AS id, n * 7919 % 100003 AS customer, \
     md5(n::text) || '@example.com' AS email, timestamptz '2020-01-01' + n * interval '10 s' AS created_at, \
     concat_ws(' ', md5('a' || n), md5('b' || n), md5('c' || n)) AS note";
const INDEXES: &str = "ALTER TABLE orders ADD PRIMARY KEY (id); CREATE INDEX ON orders (customer); \
     CREATE INDEX ON orders (email); CREATE INDEX ON orders (created_at)";

pub(crate) fn measure(megabytes: u64) {
    on_default_platform("bench", async move |platform| {
        // The log and the files of a sort need space too, and no volume should grow during a measurement.
        let disk = format!("{}MB", 2048 + 4 * megabytes);
        for (app, options) in [(SOURCE, &[][..]), (BY_HAND, &["--dedicated"])] {
            platform.flynn(&["create", "--remote", "", app])?;
            let add = ["-a", app, "resource", "add", "postgres", "--disk", &disk];
            platform.flynn(&[&add[..], options].concat())?;
        }
        let rows = megabytes * ROWS_PER_MEGABYTE;
        platform.sql(SOURCE, &format!("{TABLE} FROM generate_series(1, {rows}::bigint) n"))?;
        platform.sql(SOURCE, INDEXES)?;
        // Otherwise the first reader would rewrite every page.
        platform.sql(SOURCE, "VACUUM ANALYZE orders")?;
        let size = "SELECT pg_size_pretty(pg_database_size(current_database()))";
        let size = platform.sql(SOURCE, size)?;

        let directory = platform.home().join("dump");
        let mut dump = client(&platform, SOURCE, "pg_dump")?;
        let dump = time(dump.args(["-Fd", "-j2", "-f"]).arg(&directory))?;
        let mut restore = client(&platform, BY_HAND, "pg_restore")?;
        let restore = time(restore.args(["-j2", "--no-owner", "--no-acl"]).arg(&directory))?;
        // Otherwise autovacuum would do this during the move.
        platform.sql(BY_HAND, "VACUUM ANALYZE orders")?;

        let pause = move_database(&platform, &disk)?;
        for app in [SOURCE, BY_HAND] {
            let count = platform.sql(app, "SELECT count(*) FROM orders")?;
            ensure!(count == rows.to_string(), "{app} has {count} of {rows} rows");
        }
        println!("move, {size}: {pause:.1} s, by hand: {dump:.1} s + {restore:.1} s");
        println!("move, {size}: {:.2} times", pause / (dump + restore));
        Ok(())
    });
}

/// A client program of the servers' version that runs on the host, and connects to an app's database.
fn client(platform: &Platform, app: &str, program: &str) -> anyhow::Result<Command> {
    let directory = std::env::var("BENCH_POSTGRES_BIN")
        .context("BENCH_POSTGRES_BIN is not set: run script/bench move")?;
    let mut command = platform.node.host.command(Path::new(&directory).join(program));
    command.env("PGHOST", platform.sql(app, "SELECT host(inet_server_addr())")?);
    for name in ["PGUSER", "PGPASSWORD"] {
        command.env(name, platform.flynn(&["-a", app, "env", "get", name])?.trim());
    }
    command.arg("--dbname").arg(platform.sql(app, "SELECT current_database()")?);
    Ok(command)
}

/// The seconds that a command takes.
fn time(command: &mut Command) -> anyhow::Result<f64> {
    let started = Instant::now();
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(started.elapsed().as_secs_f64())
}

/// Returns the seconds from the lock of the source until the target accepts connections, as the move reports them.
fn move_database(platform: &Platform, disk: &str) -> anyhow::Result<f64> {
    let args = ["-a", SOURCE, "pg", "move", "--dedicated", "--disk", disk, "--yes"];
    let output = platform.flynn_command(&args)?.output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{text}");
    let seconds = text.split_once("It was unavailable for ").and_then(|(_, it)| it.split_once(' '));
    Ok(seconds.with_context(|| format!("the move has reported no pause: {text}"))?.0.parse()?)
}
