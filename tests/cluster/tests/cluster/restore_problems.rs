//! Problems in apps' databases block neither a backup nor its restore, and both name the app.

use anyhow::ensure;
use cluster_tests::{on_bare_host, on_platform};

const STALE: &str = "CREATE EXTENSION postgis; CREATE TABLE offers (until timestamptz CHECK (until >= now()), \
     place geometry); INSERT INTO offers VALUES (now(), 'POINT(1 2)')";

#[test]
fn a_restore_reports_problems_by_app() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup.tar");
    on_platform("problems", async |platform| {
        let shared = ["--server", "postgres"];
        for (app, options) in
            [("stale", &shared[..]), ("unreachable", &shared[..]), ("own", &[][..])]
        {
            platform.flynn(&["create", "--remote", "", app])?;
            platform.flynn(&[&["-a", app, "resource", "add", "postgres"], options].concat())?;
        }
        platform.sql("own", STALE)?;
        platform.sql("stale", STALE)?;
        // Nobody can connect to the database after this, so it cannot be dumped.
        let name = platform.sql("unreachable", "SELECT quote_ident(current_database())")?;
        platform.sql(
            "postgres",
            &format!("ALTER DATABASE {name} SET session_preload_libraries = missing"),
        )?;
        let result = platform.flynn(&["cluster", "backup", "--file", &file.to_string_lossy()]);
        ensure!(file.exists(), "an incomplete backup is kept: {result:?}");
        Ok(())
    });
    on_bare_host("recovered", async |node| {
        node.import_platform()?;
        let mut command = node.flynn_host(&["bootstrap", "--job-timeout", "120", "--data-dir"])?;
        command.arg(node.data_dir()).arg("--from-backup").arg(&file);
        let done = tokio::task::spawn_blocking(move || command.output()).await??;
        let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        for expected in [
            "bootstrapping complete",
            "warning: the database of app stale: restored as NOT VALID: ALTER TABLE public.offers",
            "warning: the database of app own (postgres): restored as NOT VALID",
            "the database of app unreachable is empty, because its backup failed",
        ] {
            ensure!(output.contains(expected), "{expected:?} is missing: {output}");
        }
        ensure!(output.matches("the database of app stale").count() == 1, "{output}");
        ensure!(!done.status.success(), "{output}");
        Ok(())
    });
}
