//! The commands that move databases between servers.

use fixture::{Call, TestCluster};
use kit_http::ApiError;

use crate::invocation::TestUser;

#[tokio::test]
async fn all_databases_leave_the_shared_server_and_one_is_upgraded() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    for app in ["blog", "shop"] {
        cluster.app(app).await;
        assert_eq!(user.flynn(&format!("-a {app} resource add postgres")).await.status, 0);
    }
    let server_of = async |app: &str| cluster.env(app).await["FLYNN_POSTGRES"].clone();
    let (old, _) = cluster.team_server("default", "17").await;
    let output = user.flynn("resource move-shared --dry-run").await;
    assert!(output.status == 0 && output.out.lines().count() == 3, "{output:?}");

    cluster.provider("postgres").fail_next(Call::Export, ApiError::validation_plain("damaged"));
    let output = user.flynn("resource move-shared").await;
    assert!(output.status == 1 && output.err.contains("1 of 2 moves failed: blog"), "{output:?}");
    assert_eq!(server_of("blog").await, "postgres");
    assert_eq!(server_of("shop").await, old);
    let output = user.flynn("resource move-shared").await;
    assert!(output.status == 0 && output.err.contains("Moved 1 database"), "{output:?}");

    let (new, _) = cluster.team_server("default", "18").await;
    let output = user.flynn("-a shop pg move --version 18").await;
    assert!(output.status == 0 && output.err.contains("It was unavailable for"), "{output:?}");
    assert_eq!([server_of("blog").await, server_of("shop").await], [old, new]);
}

#[tokio::test]
async fn a_move_is_rehearsed_canceled_and_undone() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.app("shop").await;
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let server = async || cluster.env("shop").await["FLYNN_POSTGRES"].clone();
    let (name, target) = cluster.team_server("default", "17").await;
    let output = user.flynn("-a shop pg move --dry-run --max-pause 1m").await;
    assert!(output.status == 0 && output.err.contains("Expect a pause of about"), "{output:?}");
    let listed = user.flynn("-a shop resource operations").await;
    assert!(listed.out.contains(" move-dry-run "), "{listed:?}");

    let loading = target.pause_before(Call::Import);
    let cancel = async {
        loading.reached().await;
        let id = cluster.api().operations("shop").await.unwrap().remove(0).id;
        user.flynn(&format!("-a shop resource operations cancel {id}")).await
    };
    let (moved, canceled) = tokio::join!(user.flynn("-a shop pg move"), cancel);
    assert_eq!((moved.status, canceled.status), (1, 0), "{moved:?} {canceled:?}");
    assert_eq!(server().await, "postgres");

    assert_eq!(user.flynn("-a shop pg move").await.status, 0);
    target.set_data(&target.databases()[0].id, b"2 rows");
    let output = user.flynn_answering("-a shop pg move --undo", "no\n").await;
    assert!(output.status == 1 && output.err.contains("  table data has changed"), "{output:?}");
    assert_eq!(user.flynn("-a shop pg move --undo").await.status, 1);
    assert_eq!(server().await, name);
    let output = user.flynn_answering("-a shop pg move --undo", "yes\n").await;
    assert!(output.status == 0 && output.err.contains("has left behind"), "{output:?}");
    assert_eq!(server().await, "postgres");
}
