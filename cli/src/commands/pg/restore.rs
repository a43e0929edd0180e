//! `flynn pg restore`: restores a dump of any format into the app's database in one transaction.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use controller_api::NewJob;

use super::Database;
use super::format::Dump;
use super::script;
use crate::attached::{self, Ends, InputWriter, Source};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::Progress;

/// Restores archives, which need pg_restore of the database's version.
const ARCHIVE: &str = include_str!("restore.sh");

/// Gives a database without settings those of an archive.
const SETTINGS: &str = include_str!("settings.sql");

/// Runs the script `$1` for the database of the variables `FROM_…`, and dumps it into the script `$2`.
const COPY: &str = "set -e -o pipefail; \
    from() { PGHOST=$FROM_PGHOST PGUSER=$FROM_PGUSER PGPASSWORD=$FROM_PGPASSWORD PGDATABASE=$FROM_PGDATABASE \"$@\"; }; \
    from bash -c \"$1\"; from pg_dump --format=custom --encoding=UTF8 --compress=1 | bash -c \"$2\" restore \"$3\"";

/// Overrides what the app may have set for its role or database, and a dump does not set.
const SESSION: &str = "SET array_nulls = on; SET exit_on_error = off;";

/// Drops all objects in the database.
const EMPTY: &str = "DO $flynn$ DECLARE name text; BEGIN \
    FOR name IN SELECT nspname FROM pg_catalog.pg_namespace \
        WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' LOOP \
    EXECUTE pg_catalog.format('DROP SCHEMA %I CASCADE', name); END LOOP; \
    PERFORM pg_catalog.lo_unlink(oid) FROM pg_catalog.pg_largeobject_metadata; \
    CREATE SCHEMA public; END $flynn$;";

/// Whether the database has no relations, functions or large objects besides those of extensions.
const IS_EMPTY: &str = "NOT EXISTS (SELECT FROM (\
      SELECT tableoid, oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'f', 'v', 'm', 'S') \
      UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_proc \
      UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_largeobject_metadata) o \
    WHERE o.oid >= 16384 AND NOT EXISTS (\
      SELECT FROM pg_catalog.pg_depend WHERE classid = o.tableoid AND objid = o.oid AND deptype = 'e'))";

/// Options for running plain SQL. The input itself begins and commits the transaction.
const PSQL: [&str; 4] = ["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--output=/dev/null"];

pub(super) struct Options {
    /// None for standard input.
    pub(super) file: Option<PathBuf>,
    pub(super) clean: bool,
    pub(super) quiet: bool,
}

pub(super) async fn run(
    Options { file, clean, quiet }: Options,
    (controller, app): (&Controller, &str),
    database: &Database,
    context: &mut Context<'_>,
) -> Result<()> {
    let file = file.filter(|file| file.as_os_str() != "-");
    let what = file.as_ref().map_or("standard input".to_owned(), |file| file.display().to_string());
    let file = file.map(|file| context.environment.directory.join(file));
    let owned = database.clone();
    // Reading standard input may block.
    let planned = tokio::task::spawn_blocking(move || plan(file.as_deref(), clean, &owned)).await;
    let planned = planned.unwrap_or_else(|error| Err(io::Error::other(error)));
    let (job, input) = planned.map_err(Error::io(format!("cannot read {what}")))?;
    let progress = Progress::new(quiet);
    let counter = progress.clone();
    let input: InputWriter = Box::new(move |job| input(&mut counter.counting(job)));
    let ends = Ends { input: Source::Made(input), output: None };
    let done = attached::run_with_progress(controller, app, &job, ends, &progress, context).await;
    if let Err(Error::Status(_)) = done {
        context.stderr("Nothing was restored.")?;
        // An archive drops its objects itself.
        if !clean && job.entrypoint == ["psql"] {
            context.stderr(
                "hint: if an object already exists, use --clean to empty the database first",
            )?;
        }
    }
    done
}

/// The job that restores a dump of this kind, and its input.
fn plan(
    file: Option<&Path>,
    clean: bool,
    database: &Database,
) -> io::Result<(NewJob, InputWriter)> {
    let empty = if clean { EMPTY } else { "" };
    let first = format!(
        "{SESSION} SELECT pg_catalog.set_config('flynn.was_empty', ({IS_EMPTY})::text, true);\n{empty}"
    );
    Ok(match open(file)? {
        Input::Directory(input) => (archive(database, &first), input),
        Input::Dump(Dump::Archive(mut input)) => {
            (archive(database, &first), Box::new(move |job| io::copy(&mut input, job).map(drop)))
        }
        Input::Dump(Dump::Script(input)) => {
            (database.job("psql", &PSQL), Box::new(move |job| transaction(&first, input, job)))
        }
    })
}

/// SQL that fails if the database had data, and the transaction has left it empty or changed nothing.
fn refuse_empty_dump() -> String {
    format!(
        "DO $flynn$ BEGIN IF pg_catalog.current_setting('flynn.was_empty', true) = 'false' \
           AND (pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR {IS_EMPTY}) THEN \
         RAISE 'the dump has no data' USING HINT = 'To erase the database, run: flynn pg reset'; \
         END IF; END $flynn$;"
    )
}

/// The job that copies one database into another, within the cluster.
pub(super) fn copy(from: &Database, to: &Database) -> NewJob {
    let mut job = archive_job(to, &["-c", COPY, "copy", super::CHECK_ROWS, ARCHIVE, SESSION]);
    job.env.extend(from.env.iter().map(|(name, value)| (format!("FROM_{name}"), value.clone())));
    job
}

fn archive(database: &Database, first: &str) -> NewJob {
    archive_job(database, &["-c", ARCHIVE, "restore", first])
}

/// A shell job with the variables and disk that [`ARCHIVE`] needs.
fn archive_job(database: &Database, arguments: &[&str]) -> NewJob {
    let mut job = database.job("bash", arguments);
    let scripts = [
        ("SUSPEND", script::SUSPEND),
        ("RESUME", script::RESUME),
        ("ATTEMPT", script::ATTEMPT),
        ("SETTINGS", SETTINGS),
        ("LAST", &refuse_empty_dump()),
    ];
    job.env.extend(scripts.map(|(name, sql)| (name.to_owned(), sql.to_owned())));
    // The archive is read several times, so it is stored on a temporary volume.
    NewJob { data: true, ..job }
}

enum Input {
    Dump(Dump),
    /// A dump of the directory format, as a tar.
    Directory(InputWriter),
}

fn open(file: Option<&Path>) -> io::Result<Input> {
    let input: Box<dyn Read + Send> = match file {
        Some(directory) if directory.join("toc.dat").is_file() => {
            let directory = directory.to_owned();
            return Ok(Input::Directory(Box::new(move |job| {
                tar::Builder::new(job).append_dir_all(".", directory).map(drop)
            })));
        }
        Some(file) => Box::new(File::open(file)?),
        None => Box::new(io::stdin()),
    };
    Dump::detect(input).map(Input::Dump)
}

/// Wraps the script in a transaction. After a broken connection or an invalid file, COMMIT is never sent and the
/// server rolls back.
fn transaction(first: &str, script: impl Read, job: &mut dyn Write) -> io::Result<()> {
    writeln!(job, "BEGIN;\n{first}")?;
    script::copy(BufReader::with_capacity(64 << 10, script), job)?;
    writeln!(job, "{}\nCOMMIT;", refuse_empty_dump())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::process::{Command, Output, Stdio};

    use controller_api::Release;
    use kit_pg::test_server::TestDatabase;

    use super::*;

    /// A database of an app's role, which is not a superuser.
    struct Shop {
        env: BTreeMap<String, String>,
    }

    impl Shop {
        async fn new(name: &str) -> Self {
            let server = TestDatabase::create().await;
            let client = server.pool().client().await.unwrap();
            for sql in [
                format!("CREATE ROLE \"{name}\" LOGIN"),
                format!("CREATE DATABASE \"{name}\" OWNER \"{name}\""),
            ] {
                client.batch_execute(&sql).await.unwrap();
            }
            let host = server.url().split_whitespace().find_map(|part| part.strip_prefix("host="));
            let env = [("PGHOST", host.unwrap()), ("PGUSER", name), ("PGDATABASE", name)];
            Self { env: env.map(|(key, value)| (key.to_owned(), value.to_owned())).into() }
        }

        /// Runs a job as a host would: its program with its arguments, variables and input.
        fn run(&self, job: &NewJob, input: InputWriter) -> Output {
            let mut command = Command::new(&job.args[0]);
            command.args(&job.args[1..]).envs(&job.env);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = command.spawn().unwrap();
            let mut stdin = child.stdin.take().unwrap();
            let writer = std::thread::spawn(move || input(&mut stdin));
            let output = child.wait_with_output().unwrap();
            drop(writer.join().unwrap());
            output
        }

        fn database(&self) -> Database {
            Database { release: Release::default(), env: self.env.clone() }
        }

        fn psql(&self, sql: &str) -> String {
            let args = ["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--command", sql];
            let output = self.run(&self.database().job("psql", &args), Box::new(|_| Ok(())));
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        }

        /// Runs a script of `tests/data/awkward`.
        fn awkward(&self, script: &str) -> String {
            let args = ["--no-psqlrc", "--file", &format!("../tests/data/awkward/{script}")];
            let output = self.run(&self.database().job("psql", &args), Box::new(|_| Ok(())));
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        }

        fn dump(&self, format: &str) -> Vec<u8> {
            let output =
                self.run(&super::super::dump(&self.database(), format), Box::new(|_| Ok(())));
            assert!(output.status.success(), "{output:?}");
            output.stdout
        }

        /// Restores a dump that must load, and returns its notes and warnings.
        fn notes_of_restore(&self, bytes: &[u8]) -> String {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            let (job, input) = plan(Some(file.path()), false, &self.database()).unwrap();
            let output = self.run(&job, input);
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stderr).unwrap()
        }

        /// Restores a file's bytes; returns stderr on failure.
        fn restore(&self, bytes: &[u8], clean: bool) -> Result<(), String> {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("dump");
            std::fs::write(&file, bytes).unwrap();
            self.restore_from(&file, clean)
        }

        fn restore_from(&self, file: &Path, clean: bool) -> Result<(), String> {
            let (job, input) =
                plan(Some(file), clean, &self.database()).map_err(|error| error.to_string())?;
            let output = self.run(&job, input);
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            if output.status.success() { Ok(()) } else { Err(stderr) }
        }
    }

    const FILL: &str = "CREATE EXTENSION citext; CREATE SCHEMA audit; CREATE TYPE kind AS ENUM ('a', 'b'); \
        CREATE TABLE users (id serial PRIMARY KEY, mail citext UNIQUE, kind kind); \
        CREATE TABLE audit.log (who int REFERENCES users (id), what text); \
        CREATE FUNCTION greet() RETURNS text LANGUAGE sql AS $$ SELECT 'GRANT;' $$; \
        INSERT INTO users (mail, kind) VALUES ('Ada@x.test', 'b'); \
        INSERT INTO audit.log VALUES (1, E'two\\nlines; \\\\.');";

    const QUERY: &str = "SELECT greet(), kind, what FROM users JOIN audit.log ON who = id WHERE mail = 'ada@X.test'";
    const EXPECTED: &str = "GRANT;|b|two\nlines; \\.";

    #[tokio::test]
    async fn both_formats_restore_into_the_same_and_another_database() {
        let shop = Shop::new("shop").await;
        shop.psql(FILL);
        for (format, other) in [("custom", "other_custom"), ("plain", "other_plain")] {
            let dump = shop.dump(format);
            shop.psql("DROP TABLE audit.log");
            assert_eq!(shop.restore(&dump, false), Ok(()), "{format}");
            assert_eq!(shop.psql(QUERY), EXPECTED, "{format}");
            let other = Shop::new(other).await;
            assert_eq!(other.restore(&dump, false), Ok(()), "{format}");
            assert_eq!(other.psql(QUERY), EXPECTED, "{format}");
        }
    }

    #[tokio::test]
    async fn an_empty_dump_restores_only_into_an_empty_database() {
        let (unused, full) = (Shop::new("unused").await, Shop::new("in_use").await);
        full.psql("CREATE TABLE users AS SELECT 7 AS id");
        for format in ["custom", "plain"] {
            let dump = unused.dump(format);
            assert_eq!(unused.restore(&dump, false), Ok(()), "{format}");
            for clean in [false, true] {
                let error = full.restore(&dump, clean).unwrap_err();
                assert!(error.contains("flynn pg reset"), "{format} {clean}: {error}");
            }
        }
        assert_eq!(full.psql("TABLE users"), "7");
    }

    #[tokio::test]
    async fn copy_includes_all_objects() {
        let (live, staging) = (Shop::new("live").await, Shop::new("staging").await);
        live.psql(FILL);
        let output =
            staging.run(&copy(&live.database(), &staging.database()), Box::new(|_| Ok(())));
        assert!(output.status.success(), "{output:?}");
        assert_eq!(staging.psql(QUERY), EXPECTED);
    }

    #[tokio::test]
    async fn all_pg_dump_formats_are_accepted() {
        let source = Shop::new("source").await;
        source.psql(FILL);
        let directory = tempfile::tempdir().unwrap();
        let files = directory.path().join("files");
        let pg_dump = |args: &[&str]| {
            let output = source.run(&source.database().job("pg_dump", args), Box::new(|_| Ok(())));
            assert!(output.status.success(), "{output:?}");
            output.stdout
        };
        pg_dump(&["--format=directory", &format!("--file={}", files.display())]);
        let mut tar_of_directory = tar::Builder::new(Vec::new());
        tar_of_directory.append_dir_all("backup", &files).unwrap();
        let plain = pg_dump(&["--format=plain"]);
        assert!(String::from_utf8_lossy(&plain).contains("OWNER TO source"));
        let dumps = [
            ("tar", pg_dump(&["--format=tar"])),
            ("directory", tar_of_directory.into_inner().unwrap()),
            ("plain", plain.clone()),
            ("inserts", pg_dump(&["--format=plain", "--inserts"])),
        ];
        for (kind, dump) in dumps {
            let target = Shop::new(&format!("from_{kind}")).await;
            assert_eq!(target.restore(&dump, false), Ok(()), "{kind}");
            assert_eq!(target.psql(QUERY), EXPECTED, "{kind}");
        }
        let target = Shop::new("from_files").await;
        assert_eq!(target.restore_from(&files, false), Ok(()));
        assert_eq!(target.psql(QUERY), EXPECTED);
    }

    #[tokio::test]
    async fn heroku_internals_are_skipped_with_a_note() {
        let heroku = Shop::new("heroku").await;
        let server = TestDatabase::create().await;
        let superuser = server.pool().client().await.unwrap();
        superuser.batch_execute("ALTER ROLE heroku SUPERUSER").await.unwrap();
        heroku.psql(
            "CREATE SCHEMA _heroku; CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext; \
             CREATE FUNCTION _heroku.create_ext() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; \
             CREATE TABLE users (email heroku_ext.citext, _heroku int); INSERT INTO users VALUES ('Ada', 1); \
             CREATE EVENT TRIGGER log_create_ext ON ddl_command_end EXECUTE FUNCTION _heroku.create_ext()",
        );
        let dump = |args: &[&str]| {
            heroku.run(&heroku.database().job("pg_dump", args), Box::new(|_| Ok(()))).stdout
        };
        let variants: [&[&str]; 4] = [
            &["--format=custom"],
            &["--format=custom", "--quote-all-identifiers"],
            &["--format=plain"],
            &["--format=plain", "--quote-all-identifiers", "--clean", "--if-exists"],
        ];
        for (number, args) in variants.into_iter().enumerate() {
            let target = Shop::new(&format!("from_heroku_{number}")).await;
            let notes = target.notes_of_restore(&dump(args));
            assert_eq!(notes.matches("skipping Heroku's schema").count(), 1, "{args:?}: {notes}");
            let found = target.psql("SELECT *, to_regnamespace('_heroku') IS NULL FROM users");
            assert_eq!(found, "Ada|1|t", "{args:?}");
        }
        heroku.psql(
            "CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; \
             CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()",
        );
        let target = Shop::new("own_trigger").await;
        for args in variants {
            let error = target.restore(&dump(args), false).unwrap_err();
            assert!(error.contains("event trigger \"audit\""), "{args:?}: {error}");
        }
    }

    #[tokio::test]
    async fn rows_that_violate_a_check_are_restored_with_a_warning() {
        let source = Shop::new("stale").await;
        source.psql(
            "CREATE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 9'; \
             CREATE TABLE t (n int CONSTRAINT small CHECK (n < most()) CONSTRAINT positive CHECK (n > 0), \
               word text) PARTITION BY RANGE (n); \
             CREATE TABLE part PARTITION OF t DEFAULT; CREATE TABLE words AS SELECT 'COMMIT;' AS word; \
             COMMENT ON CONSTRAINT positive ON t IS 'kept'; INSERT INTO t VALUES (1), (7); \
             CREATE OR REPLACE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 5'",
        );
        let checks = "SELECT conname, convalidated, obj_description(oid, 'pg_constraint') \
                      FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY 1";
        for format in ["custom", "plain"] {
            let target = Shop::new(&format!("stale_{format}")).await;
            let notes = target.notes_of_restore(&source.dump(format));
            assert!(notes.contains("ALTER TABLE public.t VALIDATE CONSTRAINT small"), "{notes}");
            assert!(!notes.contains("transaction"), "it commits once: {notes}");
            assert_eq!(target.psql("SELECT sum(n), (TABLE words) FROM t"), "8|COMMIT;", "{format}");
            assert_eq!(target.psql(checks), "positive|t|kept\nsmall|f|", "{format}");
        }
    }

    #[tokio::test]
    async fn awkward_data_survives_every_format_and_a_copy() {
        // The roles of apps have such names, which policies refer to.
        let app = async |digit: &str| Shop::new(&digit.repeat(32)).await;
        let (shop, forked) = (app("1").await, app("a").await);
        shop.awkward("postgres.sql");
        let fork = || forked.run(&copy(&shop.database(), &forked.database()), Box::new(|_| Ok(())));
        let refused =
            shop.run(&super::super::dump(&shop.database(), "custom"), Box::new(|_| Ok(())));
        for output in [refused, fork()] {
            assert_eq!((output.status.code(), output.stdout.len()), (Some(77), 0));
        }
        shop.psql("ALTER TABLE secrets NO FORCE ROW LEVEL SECURITY");
        let expected = shop.awkward("postgres-fingerprint.sql");
        let check = |database: &Shop, notes: &str, has_settings: bool| {
            let found = database.awkward("postgres-fingerprint.sql");
            let wanted = expected.lines().filter(|it| has_settings || !it.starts_with("setting|"));
            let differs = wanted.clone().zip(found.lines()).find(|(one, other)| one != other);
            assert!(wanted.eq(found.lines()), "{differs:#?}\n{notes}");
            let warnings: Vec<_> = notes.split("WARNING:").skip(1).collect();
            assert!(
                warnings.len() == 8 && warnings.iter().all(|it| it.contains("stale")),
                "{notes}"
            );
        };
        check(&forked, &String::from_utf8(fork().stderr).unwrap(), true);
        let dumps = [("b", shop.dump("custom"), true), ("c", shop.dump("plain"), false)];
        for (digit, dump, has_settings) in dumps {
            let other = app(digit).await;
            check(&other, &other.notes_of_restore(&dump), has_settings);
            check(&shop, &shop.notes_of_restore(&dump), true);
        }
        // A restored database has constraints that are NOT VALID, which a dump writes differently.
        for (digit, format) in [("d", "custom"), ("e", "plain")] {
            let other = app(digit).await;
            other.notes_of_restore(&forked.dump(format));
            assert_eq!(other.psql("SELECT count(*) FROM stale.rows"), "2");
        }
        assert_eq!(shop.restore(b"CREATE TABLE t (n int)", true), Ok(()));
        assert_eq!(shop.psql("SELECT count(*) FROM pg_largeobject_metadata"), "0");
    }

    #[tokio::test]
    async fn values_that_are_computed_from_other_tables_cost_no_rows() {
        let (shop, other) = (Shop::new("computing").await, Shop::new("computed").await);
        shop.psql(
            "CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
             CREATE TABLE rates (n int, rate int GENERATED ALWAYS AS (same(n)) STORED);
             CREATE FUNCTION rate() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT rate FROM rates); END';
             CREATE TABLE sales (n int, total int GENERATED ALWAYS AS (n * rate()) STORED);
             INSERT INTO rates VALUES (2);
             INSERT INTO sales VALUES (3);
             CREATE MATERIALIZED VIEW totals AS SELECT total FROM sales",
        );
        assert_eq!(other.notes_of_restore(&shop.dump("custom")), "");
        assert_eq!(other.psql("SELECT total FROM totals"), "6");

        // The app's role could not dump this table with row-level security.
        let refresh = "REFRESH MATERIALIZED VIEW";
        let force = "ALTER TABLE sales ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;";
        let dump = String::from_utf8(shop.dump("plain")).unwrap();
        let notes = other
            .notes_of_restore(dump.replace(refresh, &format!("{force}\n{refresh}")).as_bytes());
        assert!(notes.contains("not restored: REFRESH MATERIALIZED VIEW public.totals"), "{notes}");
    }

    #[tokio::test]
    async fn a_restore_that_fails_changes_nothing() {
        let shop = Shop::new("careful").await;
        shop.psql("CREATE TABLE users (id int); INSERT INTO users VALUES (7)");
        let refused =
            shop.restore(b"CREATE TABLE extra (a int);\nCREATE TABLE users (id int);\n", false);
        assert!(refused.unwrap_err().contains("already exists"));
        let half = b"-- PostgreSQL database dump\nDROP TABLE users;\n";
        assert!(shop.restore(half, false).is_ok(), "psql succeeds without committing");
        assert_eq!(shop.psql("SELECT id FROM users"), "7");
        assert_eq!(shop.psql("SELECT to_regclass('extra') IS NULL"), "t");
        let replacing = b"CREATE TABLE users (id int);\nINSERT INTO users VALUES (8)";
        assert_eq!(shop.restore(replacing, true), Ok(()));
        assert_eq!(shop.psql("SELECT id FROM users"), "8");
    }
}
