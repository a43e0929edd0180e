//! Privileges and the roles of policies survive moves, restores and forks.

use std::collections::BTreeSet;

use appliance_api::provider::{LoginRequest, MoveStep, Provisioned, RecreateRequest};

use crate::awkward::psql;
use crate::server::Mode::{Clean, Merge, Replace};
use crate::server::{Server, run};
use crate::support::{query, superuser};

pub(crate) async fn privileges(of: &Provisioned) -> BTreeSet<String> {
    psql(of, "postgres-privileges-fingerprint.sql").await.lines().map(str::to_owned).collect()
}

/// The privileges that a database has gained or lost.
async fn changes(of: &Provisioned, expected: &BTreeSet<String>) -> Vec<String> {
    privileges(of).await.symmetric_difference(expected).cloned().collect()
}

async fn create_with_privileges(server: &Server) -> Provisioned {
    let shop = server.create().await;
    server.login(&shop, LoginRequest::AddReadOnly).await;
    psql(&shop, "postgres-privileges.sql").await;
    shop
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_keeps_and_compares_privileges() {
    let server = Server::start().await;
    let shop = create_with_privileges(&server).await;
    let expected = privileges(&shop).await;
    let step = async |step| server.provider.move_step(&shop, &step).await.unwrap();
    step(MoveStep::Lock).await;
    let (original, dump) = (step(MoveStep::Checksum).await, server.dump(&shop).await);
    assert_eq!(original.obstacles, [""; 0]);
    step(MoveStep::Unlock).await;
    assert_eq!(changes(&shop, &expected).await, [""; 0], "after a failed move");

    // A cluster restore takes the same steps, but ends with a second `recreate`.
    server.api.delete(&format!("/databases?id={}&now=true", shop.id)).await.unwrap();
    let request = RecreateRequest { resource: shop.clone(), servers: 1 };
    server.provider.recreate(&request).await.unwrap();
    server.alter_role(&shop, "CONNECTION LIMIT 50").await;
    let reader = server.login(&shop, LoginRequest::AddReadOnly).await.unwrap();
    assert_eq!(server.restore(&shop, &dump, Replace).await.unwrap(), "");
    step(MoveStep::Unlock).await;
    server.provider.recreate(&request).await.unwrap();
    assert_eq!(changes(&shop, &expected).await, [""; 0]);
    assert_eq!(query(&reader, "TABLE private.ledger").await.unwrap(), ["1"]);

    let mut before = step(MoveStep::Checksum).await;
    assert_eq!(original.differences(&before), [""; 0]);
    for change in [
        "GRANT SELECT ON private.cards TO PUBLIC",
        "GRANT SELECT (number) ON private.cards TO PUBLIC",
        "REVOKE MAINTAIN ON private.ledger FROM CURRENT_USER",
        "GRANT UPDATE ON private.cards_id_seq TO PUBLIC",
        "GRANT EXECUTE ON FUNCTION private.closed TO PUBLIC",
        "GRANT USAGE ON SCHEMA public TO PUBLIC",
        "GRANT USAGE ON TYPE private.pin TO PUBLIC",
        "GRANT SELECT ON LARGE OBJECT 515151 TO PUBLIC",
        "ALTER DEFAULT PRIVILEGES GRANT USAGE ON TYPES TO PUBLIC",
        "ALTER POLICY \"not TO 2\" ON private.ledger TO CURRENT_USER",
    ] {
        run(&shop, change).await;
        let after = step(MoveStep::Checksum).await;
        assert_ne!(before.differences(&after), [""; 0], "{change}");
        before = after;
    }

    // The owner cannot repeat what an operator has revoked on an extension's function.
    let admin =
        superuser(server.port).replace("/postgres?", &format!("/{}?", shop.env["PGDATABASE"]));
    run(&shop, "CREATE EXTENSION citext").await;
    query(&admin, "REVOKE EXECUTE ON FUNCTION citext_hash FROM PUBLIC").await.unwrap();
    let original = step(MoveStep::Checksum).await;
    server.restore(&shop, &server.dump(&shop).await, Replace).await.unwrap();
    let found = original.differences(&step(MoveStep::Checksum).await);
    assert!(found.len() == 1 && found[0].contains("citext_hash"), "{found:?}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restores_forks_and_rotations_do_not_widen_access() {
    let server = Server::start().await;
    let (shop, fork) = (create_with_privileges(&server).await, server.create().await);
    let (expected, dump) = (privileges(&shop).await, server.dump(&shop).await);
    let reader = server.login(&shop, LoginRequest::GetReadOnly).await.unwrap();
    run(&shop, "CREATE TABLE later ()").await;
    run(&shop, &format!("GRANT USAGE ON SCHEMA hidden TO \"{}_read\"", shop.env["PGUSER"])).await;
    for mode in [Merge, Clean, Replace] {
        assert_eq!(server.restore(&shop, &dump, mode).await.unwrap(), "", "{mode:?}");
        assert_eq!(changes(&shop, &expected).await, [""; 0], "{mode:?}");
        assert_eq!(query(&reader, "TABLE later").await.is_ok(), matches!(mode, Merge));
    }

    let warning = server.restore(&fork, &dump, Replace).await.unwrap();
    assert!(warning.contains("not TO 2") && warning.lines().count() == 1, "{warning}");
    assert!(warning.starts_with("restored without this role"), "{warning}");
    let lost = changes(&fork, &expected).await;
    // Default privileges that equal PostgreSQL's own are not stored.
    assert!(
        lost.iter().all(|it| it.contains("|owner_read|") || it.starts_with("default - ")),
        "{lost:#?}"
    );
    // The login may read all of a dump that was made without it.
    let without_reader = server.dump(&fork).await;
    let reader = server.login(&fork, LoginRequest::AddReadOnly).await.unwrap();
    for mode in [Replace, Clean] {
        assert_eq!(server.restore(&fork, &without_reader, mode).await.unwrap(), "");
        query(&reader, "TABLE private.cards").await.unwrap();
        query(&reader, "SELECT private.open()").await.unwrap_err();
    }
    assert_eq!(server.restore(&fork, &dump, Replace).await.unwrap(), "");
    assert_eq!(changes(&fork, &expected).await, [""; 0]);
    let warning = server.restore(&fork, &without_reader, Clean).await.unwrap();
    assert!(warning.contains("repeat your REVOKE"), "{warning}");

    let shop = server.provider.rotate(&shop).await.unwrap();
    let rotated = privileges(&shop).await;
    assert!(rotated.is_subset(&expected), "{:?}", rotated.difference(&expected));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_restore_does_not_expose_a_hidden_table() {
    let mut server = Server::start().await;
    server.provider = server.provider.clone().requiring_complete_restores();
    let shop = server.create().await;
    run(&shop, "CREATE TABLE cards (n int)").await;
    let without_reader = server.dump(&shop).await;
    let reader = server.login(&shop, LoginRequest::AddReadOnly).await.unwrap();
    assert_eq!(server.restore(&shop, &without_reader, Clean).await.unwrap(), "");

    run(&shop, &format!("REVOKE ALL ON cards FROM \"{}_read\"", shop.env["PGUSER"])).await;
    let reset = server.provider.reset(&shop).await.unwrap().finish(|_| {}).await.unwrap_err();
    assert!(reset.to_string().contains("`flynn pg read-only remove`"), "{reset}");
    let started = server.provider.restore(&shop, |request| request.body(without_reader.clone()));
    let refused = started.await.unwrap().finish(|_| {}).await.unwrap_err();
    let detail = refused.api().unwrap().detail.as_ref().unwrap();
    assert!(detail["fix"].as_str().unwrap().contains("`flynn pg read-only remove`"), "{detail}");
    for mode in [Merge, Clean, Replace] {
        let error = server.restore(&shop, &without_reader, mode).await.unwrap_err();
        assert!(error.contains("completely: the dump has no privileges"), "{mode:?}: {error}");
        query(&reader, "TABLE cards").await.unwrap_err();
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn privileges_of_other_roles_are_reported_and_those_of_foreign_dumps_ignored() {
    let server = Server::start().await;
    let (shop, other) = (server.create().await, server.create().await);
    let (guest, name) = (&other.env["PGUSER"], &shop.env["PGDATABASE"]);
    let obstacles =
        async || server.provider.move_step(&shop, &MoveStep::Inspect).await.unwrap().obstacles;
    for access in [
        format!("CREATE TABLE t (n int); GRANT SELECT (n) ON t TO \"{guest}\""),
        format!("CREATE POLICY p ON t TO \"{guest}\""),
        format!("GRANT CONNECT ON DATABASE \"{name}\" TO \"{guest}\""),
    ] {
        run(&shop, &access).await;
        assert!(obstacles().await.concat().contains(guest), "{access}");
        let warning = server.restore(&shop, &server.dump(&shop).await, Replace).await.unwrap();
        assert!(warning.contains(guest), "{access}: {warning}");
        assert_eq!(obstacles().await, [""; 0]);
    }
    run(&shop, &format!("GRANT CONNECT ON DATABASE \"{name}\" TO PUBLIC")).await;
    let membership = format!("GRANT pg_monitor TO \"{}\"", shop.env["PGUSER"]);
    query(&superuser(server.port), &membership).await.unwrap();
    server.login(&shop, LoginRequest::Console).await;
    assert_eq!(obstacles().await.len(), 2);

    for (owner, expected) in [("u5heroku", ""), (guest, "{owner=rm/owner,=arwdDxt/owner}")] {
        let dump = format!(
            "-- Dumped from database version 15.1\nALTER DATABASE old OWNER TO \"{owner}\"; CREATE TABLE t (); \
             REVOKE ALL ON TABLE t FROM \"{owner}\"; GRANT SELECT ON TABLE t TO \"{owner}\"; GRANT ALL ON TABLE t TO PUBLIC;"
        );
        assert_eq!(server.restore(&shop, dump.as_bytes(), Clean).await.unwrap(), "");
        let list = "SELECT replace(relacl::text, user, 'owner') FROM pg_class WHERE relname = 't'";
        assert_eq!(run(&shop, list).await, expected);
    }
    server.stop().await;
}
