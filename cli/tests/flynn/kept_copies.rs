//! The commands that list and purge kept copies.

use fixture::TestCluster;
use serde_json::Value;

use crate::invocation::TestUser;

#[tokio::test]
async fn the_old_copies_of_a_database_are_listed_and_purged() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.app("shop").await;
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let mut servers = vec![cluster.provider("postgres").clone()];
    for version in ["17", "18"] {
        servers.push(cluster.team_server("default", version).await.1);
        let output = user.flynn(&format!("-a shop pg move --version {version}")).await;
        assert_eq!(output.status, 0, "{output:?}");
    }
    let counts = || Vec::from_iter(servers.iter().map(|server| server.databases().len()));
    let id = servers[0].databases().remove(0).id;
    let listed = user.flynn("resource removed postgres").await.out;
    assert_eq!(listed.lines().filter(|line| line.starts_with(&id)).count(), 2, "{listed}");
    let listed = user.flynn("resource removed postgres --json").await.out;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert!(listed[1]["reason"] == "moved" && listed[1]["server"] == "postgres", "{listed}");

    for (arguments, expected) in [
        (id.clone(), "use --server default-postgres-17 or --server postgres"),
        (format!("{id} --server default-postgres-18"), "keeps no copy with this ID"),
        ("nope".to_owned(), "`flynn resource removed postgres` lists the copies"),
        ("5f1c0c1e-8a54-4d0b-9d3e-2b7a6c4f9e10".to_owned(), "not the resources' UUIDs"),
    ] {
        let output = user.flynn(&format!("resource purge -y postgres {arguments}")).await;
        assert!(output.status == 1 && output.err.contains(expected), "{output:?}");
    }
    let purge = format!("resource purge postgres {id} --server default-postgres-17");
    let declined = user.flynn_answering(&purge, "no\n").await;
    assert!(declined.out.contains("The move can then no longer be undone"), "{declined:?}");
    assert_eq!(counts(), [1, 1, 1]);
    assert_eq!(user.flynn_answering(&purge, "yes\n").await.status, 0);
    assert_eq!(counts(), [1, 0, 1]);
    let output = user.flynn(&format!("resource purge -y postgres {id}")).await;
    assert!(output.err.contains("of shop on server postgres"), "{output:?}");
    assert_eq!(counts(), [0, 0, 1]);
}
