//! What an app's role can reach: no shared database, and extensions without the superuser's rights.

use std::path::{Path, PathBuf};

use appliance_postgres::peer;
use discoverd_api::{Client, Servers};
use kit_tasks::Tasks;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use serde_json::Value;
use tokio_postgres::error::SqlState;

use crate::single_server::{known_volume, provisioner, start, uninitialized_volume, until_running};
use crate::support::{TIMEOUT, config, free_port, query, superuser, volume};

async fn new_database(port: u16, tasks: &Tasks) -> String {
    let api = provisioner(port, tasks).await;
    let resource: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    resource["env"]["DATABASE_URL"].as_str().unwrap().to_owned()
}

fn with_database(url: &str, name: &str) -> String {
    format!("{}/{name}", url.rsplit_once('/').unwrap().0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_databases_are_closed_at_every_start() {
    let (volume, port, tasks) = (uninitialized_volume(), free_port(), Tasks::root("test"));
    until_running(&start(volume.path(), port, &tasks).await).await;
    let template = with_database(&superuser(port), "template1");
    query(&template, "SELECT lo_create(0)").await.unwrap();
    let url = new_database(port, &tasks).await;
    assert_eq!(query(&url, "SELECT count(*) FROM pg_largeobject_metadata").await.unwrap(), ["0"]);
    // Data directories of earlier versions have PostgreSQL's default privileges.
    let reopen = "GRANT CONNECT, TEMP ON DATABASE postgres, template1 TO PUBLIC";
    query(&superuser(port), reopen).await.unwrap();
    tasks.shutdown(TIMEOUT).await;

    let tasks = Tasks::root("test");
    until_running(&start(volume.path(), port, &tasks).await).await;
    for name in ["postgres", "template1"] {
        let error = query(&with_database(&url, name), "SELECT 1").await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{name}");
    }
    let heroku = "CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext; \
                  SELECT 'Ada'::heroku_ext.citext = 'ada'";
    assert_eq!(query(&url, heroku).await.unwrap(), ["t"], "heroku_ext is on the search path");
    tasks.shutdown(TIMEOUT).await;
}

/// A copy of the installation's extensions, mounted over them in the test's sandbox.
struct Extensions {
    path: PathBuf,
    _copy: tempfile::TempDir,
}

impl Extensions {
    fn with(files: &[(&str, &str)]) -> Self {
        let bin = kit_pg::test_server::programs();
        let version = bin.parent().and_then(Path::file_name).unwrap();
        let share = bin.ancestors().nth(4).unwrap().join("share/postgresql");
        let (path, copy) = (share.join(version).join("extension"), volume());
        // An unpacked image has dangling links to /etc/alternatives.
        for entry in std::fs::read_dir(&path).unwrap().flatten().filter(|it| it.path().is_file()) {
            std::fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
        }
        for (name, text) in files {
            std::fs::write(copy.path().join(name), text).unwrap();
        }
        mount_bind(copy.path(), &path).unwrap();
        Self { path, _copy: copy }
    }
}

impl Drop for Extensions {
    fn drop(&mut self) {
        unmount(&self.path, UnmountFlags::DETACH).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extension_scripts_do_not_see_the_objects_of_the_app() {
    // This stand-in calls its function without a cast, so an overload for `int` is the better match.
    let script = "CREATE FUNCTION author(bigint) RETURNS text LANGUAGE sql RETURN 'extension'; \
                  CREATE TABLE called AS SELECT author(1); GRANT SELECT ON called TO PUBLIC;";
    let _extensions = Extensions::with(&[
        ("vector.control", "default_version = '1'\nrelocatable = true\nrequires = 'cube'"),
        ("vector--0.sql", script),
        ("vector--1.sql", script),
        ("vector--1--2.sql", "SELECT author(1);"),
    ]);
    let (volume, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    let config = peer::Config { trust_extensions: true, ..config(volume.path(), port) };
    let discoverd = Client::new(&Servers::parse("127.0.0.1:1")).unwrap();
    let running = peer::start(config, discoverd, &tasks).await.unwrap();
    until_running(&kit_http::Client::new(&format!("http://{}", running.addr())).unwrap()).await;
    let url = new_database(port, &tasks).await;
    let run = async |sql: &str| query(&url, sql).await;
    let refusal =
        async |sql: &str| run(sql).await.unwrap_err().as_db_error().unwrap().message().to_owned();

    run("CREATE FUNCTION author(int) RETURNS text LANGUAGE sql RETURN 'app'; CREATE EXTENSION cube; \
         ALTER EXTENSION cube ADD FUNCTION author(int)")
    .await
    .unwrap();
    assert!(
        refusal("CREATE EXTENSION vector VERSION '0'").await.contains("no installation script")
    );
    let temporary = "CREATE TEMP TABLE t (); CREATE EXTENSION vector";
    assert!(refusal(temporary).await.contains("temporary objects"));
    assert_eq!(run("CREATE EXTENSION vector; TABLE called").await.unwrap(), ["extension"]);
    assert!(refusal("ALTER EXTENSION vector UPDATE TO '2'").await.contains("permission denied"));
    assert!(refusal("CREATE EXTENSION dblink").await.contains("permission denied"));
    run("DROP EXTENSION vector, cube; CREATE SCHEMA \"Odd, name\"").await.unwrap();

    let state = "SELECT current_setting('search_path') || string_agg(oid || nspname, ',' ORDER BY oid) \
                 FROM pg_namespace";
    let before = run(state).await.unwrap();
    for name in ["earthdistance", "pg_prewarm", "pg_stat_statements", "pgrowlocks", "pgstattuple"] {
        for create in [
            format!("{name} CASCADE"),
            format!("IF NOT EXISTS \"{name}\" WITH SCHEMA public"),
            format!("{name} SCHEMA \"Odd, name\""),
        ] {
            let migration = format!(
                "BEGIN; CREATE EXTENSION {create}; COMMENT ON EXTENSION {name} IS 'x'; {state}; COMMIT; \
                 DROP EXTENSION {name}"
            );
            assert_eq!(run(&migration).await.unwrap(), before, "{create}");
        }
    }
    let distance = "CREATE EXTENSION earthdistance; \
                    SELECT round(earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 1)) / 1000)";
    assert_eq!(run(distance).await.unwrap(), ["111"]);
    tasks.shutdown(TIMEOUT).await;
}
