//! The awkward schemas and values of `tests/data` survive every kind of copy that the appliance makes.

use std::io::Cursor;

use appliance_api::provider::Provisioned;
use appliance_postgres::load::load_cluster;
use tokio::process::Command;

use crate::privileges::privileges;
use crate::server::Server;
use crate::support::{PASSWORD, connection, query, superuser};

pub(crate) const BACKUP: &str =
    include_str!("../../../../controller/src/integrations/backup/dump.sh");
/// What the schema `stale` has that cannot be recreated. The comment of the index is one more warning.
const STALE: [&str; 7] = [
    "stale_check",
    "stale_column",
    "stale_domain",
    "stale_index",
    "stale_key",
    "stale_view",
    "required_not_null",
];

async fn output(command: &mut Command) -> Vec<u8> {
    command.env("PATH", format!("{}:/usr/bin:/bin", kit_pg::test_server::programs().display()));
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

pub(crate) async fn psql(resource: &Provisioned, script: &str) -> String {
    let (url, file) =
        (&resource.env["DATABASE_URL"], format!("../../../tests/data/awkward/{script}"));
    String::from_utf8(output(Command::new("psql").args(["-X", "-f", &file, url])).await).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn awkward_data_survives_restore_reset_copy_and_cluster_restore() {
    let server = Server::start().await;
    let provider = &server.provider;
    let (shop, copy) = (server.create().await, server.create().await);
    psql(&shop, "postgres.sql").await;
    psql(&shop, "postgres-privileges.sql").await;
    let granted = privileges(&shop).await;
    let expected = psql(&shop, "postgres-fingerprint.sql").await;
    let check = async |resource: &Provisioned, warnings: &[String]| {
        let found = psql(resource, "postgres-fingerprint.sql").await;
        let differs = expected.lines().zip(found.lines()).find(|(one, other)| one != other);
        assert!(found == expected, "{differs:#?} {warnings:#?}");
        assert_eq!(privileges(resource).await, granted);
        assert_eq!(warnings.len(), STALE.len() + 1, "{warnings:#?}");
        for name in STALE {
            assert!(warnings.iter().any(|it| it.contains(name)), "{name}: {warnings:#?}");
        }
    };

    // The role's own settings apply to the session that loads its database.
    let settings = "ALTER ROLE CURRENT_USER SET exit_on_error = on; \
                    ALTER ROLE CURRENT_USER SET array_nulls = off";
    query(&shop.env["DATABASE_URL"], settings).await.unwrap();
    let name = &shop.env["PGDATABASE"];
    let mut backup = Command::new("bash");
    backup.args(["-c", BACKUP, "backup", "database", name]).env("PGPORT", server.port.to_string());
    backup.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "flynn"), ("PGPASSWORD", PASSWORD)]);
    let backup = Cursor::new(output(&mut backup).await);
    let dump = server.dump(&shop).await;

    let copied = provider.copy(&copy, &shop).await.unwrap().finish(|_| {}).await;
    let copied = copied.map_err(|error| error.to_string());
    query(&superuser(server.port), &format!("DROP DATABASE \"{name}\" WITH (FORCE)"))
        .await
        .unwrap();
    let reports = load_cluster(&server.tasks, &connection(server.port), &[], backup).await.unwrap();
    assert_eq!((&reports[0].errors, copied.as_ref().err()), (&Vec::new(), None));
    check(&shop, &reports[0].warnings).await;
    check(&copy, &copied.unwrap()).await;

    provider.reset(&shop).await.unwrap().finish(|_| {}).await.unwrap();
    let left = psql(&shop, "postgres-fingerprint.sql").await;
    assert!(left.lines().all(|line| line.starts_with("setting|")), "{left}");
    for resource in [&shop, &copy] {
        let transfer = provider.restore(resource, |request| request.body(dump.clone()));
        check(resource, &transfer.await.unwrap().finish(|_| {}).await.unwrap()).await;
    }
    server.stop().await;
}
