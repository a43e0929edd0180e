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

    cluster.provider("postgres").fail_next(Call::Dump, ApiError::validation_plain("damaged"));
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
