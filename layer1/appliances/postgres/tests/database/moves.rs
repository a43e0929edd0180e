//! The steps of a move: the lock, and a comparison that accepts an exact copy and no other.

use appliance_api::provider::{MoveStep, Provisioned};

use crate::awkward::psql;
use crate::server::Server;
use crate::support::{TIMEOUT, query};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_database_is_copied_and_compared() {
    let server = Server::start().await;
    let provider = &server.provider;
    let (shop, copy) = (server.create().await, server.create().await);
    let run = async |on: &Provisioned, sql: &str| query(&on.env["DATABASE_URL"], sql).await;
    let step =
        async |on: &Provisioned, step: MoveStep| provider.move_step(on, &step).await.unwrap();
    psql(&shop, "postgres.sql").await;
    let changes = "DROP SCHEMA stale CASCADE; ALTER ROLE CURRENT_USER SET lock_timeout = '60s'; \
                   ALTER ROLE CURRENT_USER SET search_path = public, \"a, b\"";
    run(&shop, changes).await.unwrap();

    let mut inventory = step(&shop, MoveStep::Inspect).await;
    assert_eq!(inventory.obstacles, [""; 0]);
    assert_eq!(step(&copy, MoveStep::Check(inventory.clone())).await.obstacles, [""; 0]);
    inventory.extensions.insert("dblink".to_owned());
    inventory.minimum_version += 1;
    assert_eq!(step(&copy, MoveStep::Check(inventory.clone())).await.obstacles.len(), 2);

    let url = &shop.env["DATABASE_URL"];
    let (_session, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
    step(&shop, MoveStep::Lock).await;
    assert!(tokio::time::timeout(TIMEOUT, connection).await.is_ok(), "a session has survived");
    assert!(run(&shop, "SELECT 1").await.is_err());

    let warnings = provider.copy(&copy, &shop).await.unwrap().finish(|_| {}).await.unwrap();
    assert_eq!(warnings, [""; 0]);
    let original = step(&shop, MoveStep::Checksum).await;
    let differences = async || original.differences(&step(&copy, MoveStep::Checksum).await);
    assert_eq!(
        differences().await,
        ["setting lock_timeout differs", "setting search_path differs"]
    );
    let mut invalid = inventory.clone();
    for name in ["allow_system_table_mods", "log_duration"] {
        let mut setting = inventory.settings.first().unwrap().clone();
        (setting.name, setting.value) = (name.to_owned(), "on".to_owned());
        invalid.settings.insert(setting);
    }
    let error = provider.move_step(&copy, &MoveStep::Finish(invalid)).await.unwrap_err();
    assert!(error.to_string().contains("allow_system_table_mods"), "{error}");
    assert_eq!(differences().await, [""; 0], "a refused setting has stopped the others");
    step(&copy, MoveStep::Finish(inventory)).await;
    assert_eq!(differences().await, [""; 0]);
    let analyzed = "SELECT reltuples FROM pg_class WHERE relname = 'person'";
    assert_eq!(run(&copy, analyzed).await.unwrap(), ["2"]);

    let changes = "SET app.tenant = 'all'; UPDATE secrets SET secret = 'One' WHERE tenant = 'a'; \
                   SELECT nextval('unused'), lo_put(424243, 5, 'x'); DELETE FROM moods WHERE mood = 'sad'";
    run(&copy, changes).await.unwrap();
    let found = differences().await;
    for name in ["public.secrets", "public.unused", "large objects", "public.moods"] {
        assert!(found.len() == 4 && found.iter().any(|it| it.contains(name)), "{found:#?}");
    }

    step(&shop, MoveStep::Unlock).await;
    run(&shop, "INSERT INTO audit VALUES ('open again')").await.unwrap();

    let objects = "CREATE EXTENSION tcn; CREATE TABLE t (); CREATE VIEW v AS SELECT; \
                   CREATE FUNCTION f() RETURNS int RETURN 1";
    run(&shop, objects).await.unwrap();
    for object in ["TABLE t", "VIEW v", "FUNCTION f"] {
        run(&shop, &format!("ALTER EXTENSION tcn ADD {object}")).await.unwrap();
        let obstacles = step(&shop, MoveStep::Inspect).await.obstacles.concat();
        run(&shop, obstacles.split_once(": run ").expect(object).1).await.unwrap();
    }
    assert_eq!(step(&shop, MoveStep::Inspect).await.obstacles, [""; 0]);
    server.stop().await;
}
