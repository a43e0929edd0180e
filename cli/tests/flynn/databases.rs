//! `flynn pg status` and `flynn pg failover`.

use crate::controller::Controller;
use crate::invocation::TestUser;

const CLUSTER: &str = "GET /databases/postgres";

/// A chain with these two hosts in this order.
fn chain(primary: &str, sync: &str) -> String {
    format!(
        r#"{{"generation":1,"servers":[
            {{"id":"{primary}-id","host":"{primary}","role":"primary","read_write":true,"behind":0}},
            {{"id":"{sync}-id","host":"{sync}","role":"sync","behind":1024}}]}}"#
    )
}

#[tokio::test]
async fn the_servers_are_listed_without_an_app() {
    let controller = Controller::start().await;
    controller.answer(CLUSTER, &chain("host1", "host2"));
    let output = TestUser::with(&controller).flynn("pg status").await;
    let lines = [
        "1| ID     HOST   ROLE     BEHIND  STATUS",
        "1| host1  host1  primary  -       accepts writes",
        "1| host2  host2  sync     1kB     replicates",
    ];
    TestUser::check(&output, 0, &lines);
}

#[tokio::test]
async fn failover_waits_for_the_new_primary() {
    let controller = Controller::start().await;
    controller
        .answer(CLUSTER, &chain("host1", "host2"))
        .answer(CLUSTER, &chain("host2", "host1"))
        .answer("POST /databases/postgres/failover", "null");
    let user = TestUser::with(&controller);
    let output = user.flynn("pg failover --to host2").await;
    TestUser::check(&output, 0, &["1| host2 is the primary and accepts writes."]);
    let request = r#"POST /databases/postgres/failover {"to":"host2-id"}"#;
    assert!(controller.changes()[0].ends_with(request), "{:?}", controller.changes());
}

#[tokio::test]
async fn controller_errors_are_printed() {
    let controller = Controller::start().await;
    let refusal = r#"{"code":"conflict","message":"the cluster has other peers: use a failover"}"#;
    controller.answer(CLUSTER, &chain("host1", "host2")).answer_status(
        "POST /databases/postgres/alone",
        409,
        refusal,
    );
    let output = TestUser::with(&controller).flynn("pg failover --alone").await;
    assert_eq!(output.status, 1);
    assert!(output.err.contains("the cluster has other peers: use a failover"), "{output:?}");
}

#[tokio::test]
async fn an_app_selects_its_own_server_unless_the_platforms_database_is_unavailable() {
    for (platform, host) in [
        (chain("host1", "host2"), "host3"),
        (chain("host1", "host2").replace("true", "false"), "host1"),
    ] {
        let controller = Controller::start().await;
        controller
            .answer(CLUSTER, &platform)
            .answer("GET /apps/shop/release", r#"{"env":{"FLYNN_POSTGRES":"postgres-1"}}"#)
            .answer("GET /databases/postgres-1", &chain("host3", "host2"));
        let output = TestUser::with(&controller).flynn("-a shop pg status").await;
        assert!(output.out.lines().nth(1).is_some_and(|line| line.starts_with(host)), "{output:?}");
    }
}
