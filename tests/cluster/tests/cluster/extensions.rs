//! Extensions on the PostgreSQL version that the platform ships, created and restored as an app's role.

use anyhow::{Context as _, ensure};
use cluster_tests::on_platform;

const MANUAL: &str = include_str!("../../../../docs/guide/postgres.md");

const HEROKU_DUMP: &str = "CREATE SCHEMA _heroku;\nCREATE SCHEMA heroku_ext;\n\
    CREATE EXTENSION IF NOT EXISTS citext WITH SCHEMA heroku_ext;\n\
    CREATE FUNCTION _heroku.create_ext() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN END $$;\n\
    CREATE TABLE public.users (email heroku_ext.citext);\n\
    INSERT INTO public.users VALUES ('User@example.com');\n\
    CREATE EVENT TRIGGER log_create_ext ON ddl_command_end EXECUTE FUNCTION _heroku.create_ext();\n";

#[test]
fn documented_extensions_are_created_and_copied() {
    on_platform("extensio1", async |platform| {
        let (app, copy) = ("extended", "extended-copy");
        for name in [app, copy] {
            platform.flynn(&["create", "--remote", "", name])?;
        }
        platform.flynn(&["-a", app, "resource", "add", "postgres"])?;
        let dump = platform.home().join("heroku.sql");
        std::fs::write(&dump, HEROKU_DUMP)?;
        platform.flynn(&["-a", app, "pg", "restore", "-f", &dump.to_string_lossy()])?;

        let list = MANUAL.split("\n\n").find(|text| text.starts_with("btree_gin,"));
        let names = list.context("the manual lists extensions")?.split([',', '.']).map(str::trim);
        let mut migration: Vec<String> = names
            .filter(|name| !name.is_empty())
            .map(|name| format!("CREATE EXTENSION IF NOT EXISTS \"{name}\" CASCADE"))
            .collect();
        let extensions = migration.len();
        migration.push(
            "CREATE TABLE places AS SELECT ST_Point(1, 2) AS place, '[3,4]'::vector AS embedding; \
             SELECT CreateTopology('roads'); \
             CREATE TABLE events (day date NOT NULL) PARTITION BY RANGE (day); \
             SELECT create_parent('public.events', 'day', '1 day'); \
             CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw; \
             CREATE FOREIGN TABLE far (n int) SERVER remote"
                .to_owned(),
        );
        platform.sql(app, &migration.join("; "))?;

        platform.flynn(&["-a", copy, "pg", "fork", app])?;
        platform.flynn(&["-a", copy, "pg", "credentials", "rotate"])?;

        // No dump has PostGIS's built-in rows, so a move would undo the first change.
        let relocate = || platform.flynn(&["-a", app, "pg", "move", "--dedicated", "-y"]);
        platform.sql(app, "UPDATE spatial_ref_sys SET auth_srid = 0 WHERE srid = 27700")?;
        let refusal = relocate().err().context("a move has undone a change")?;
        ensure!(format!("{refusal:#}").contains("spatial_ref_sys"), "{refusal:#}");
        let repair = "UPDATE spatial_ref_sys SET auth_srid = srid WHERE srid = 27700; \
                      INSERT INTO spatial_ref_sys (srid) VALUES (990001)";
        platform.sql(app, repair)?;
        relocate()?;

        let query = "SELECT (SELECT count(*) FROM pg_extension WHERE extname <> 'plpgsql'), \
                     ST_AsText(place), vector_norm(embedding), name \
                     FROM places, topology, users WHERE email = 'user@example.com'";
        for name in [app, copy] {
            let found = platform.sql(name, query)?;
            ensure!(found.trim() == format!("{extensions}|POINT(1 2)|5|roads"), "{name}: {found}");
            let query = "SELECT parent_table, ftrelid::regclass FROM part_config, pg_foreign_table";
            let found = platform.sql(name, query)?;
            ensure!(found.trim() == "public.events|far", "{name}: {found}");
            platform.flynn(&["-a", name, "delete", "-y"])?;
        }
        Ok(())
    });
}
