//! Tests what only a terminal gets: short names that commands accept. Errors have one form everywhere.

use serde_json::json;

use crate::demo::{Demo, uuid};

#[tokio::test]
async fn errors_have_one_form() {
    let demo = Demo::start().await;
    for (words, start) in [
        ("-a demo scale --all web=3", "error: --all cannot"),
        ("create demo", "error: application"),
        ("-a demo deployment timeout x", "error: invalid timeout"),
        ("-a demo kill nope-1", "error: could not kill"),
        ("-a demo env get X", "error: var \"X\" not found"),
        ("-a demo env set 2X=1", "error: invalid variable"),
        ("ps", "error: no app found"),
        ("error", "error: error is not a flynn command"),
    ] {
        let output = demo.flynn(words).await;
        assert!(output.status == 1 && output.err.starts_with(start), "{words}: {output:?}");
        let has_form = |line: &str| line.starts_with("error: ") || line.starts_with("hint: ");
        assert!(output.err.lines().all(has_form), "{words}: {output:?}");
    }
}

#[tokio::test]
async fn exited_jobs_fit_the_terminal_and_their_ids_are_accepted() {
    let mut demo = Demo::start().await;
    demo.user.environment.prints_to_terminal = true;
    let cause = "it was killed because it exceeded its memory limit of 512MB, which `flynn limit set` can raise";
    demo.record_job(1, json!({"state": "down", "exit_status": 137, "host_error": cause})).await;
    for (columns, width) in [(None, 80), (Some(120), 120)] {
        demo.user.environment.columns = columns;
        let output = demo.succeeds("-a demo ps -a").await;
        let widest = output.out.lines().skip(1).map(|it| kit_terminal::without_colors(it).len());
        assert!((width - 12..=width).contains(&widest.max().unwrap()), "{}", output.out);
        assert!(output.rows().join(" ").contains(cause), "{}", output.out);
        assert!(output.out.contains(" 0f000000 ") && !output.out.contains(&uuid(1)));
    }
    demo.start_aggregator(Vec::new()).await;
    demo.succeeds("-a demo log -j 0f000000").await;
    demo.fails("-a demo log -j 0f000001", "unknown job").await;
    demo.record_job(2, json!({})).await;
    for words in ["kill 0f000000", "exec 0f000000 true", "restart 0f000000", "cp 0f000000:/a ."] {
        demo.fails(&format!("-a demo {words}"), "the IDs of several jobs begin with").await;
    }
}

#[tokio::test]
async fn routes_are_shown_and_selected_by_url() {
    let mut demo = Demo::start().await;
    demo.user.environment.prints_to_terminal = true;
    demo.add_route("demo", "a.gold.test", json!({})).await;
    demo.add_route("demo", "a.gold.test", json!({"path": "/docs/"})).await;
    let urls = async || {
        let rows = demo.succeeds("-a demo route").await.rows();
        let cells = rows.iter().map(|row| row.split(' ').next().unwrap().to_owned());
        Vec::from_iter(cells.filter(|url| url.contains("a.gold.test")))
    };
    assert_eq!(urls().await, ["http://a.gold.test/docs", "http://a.gold.test"]);
    demo.fails("-a demo route remove http://a.gold.test:8080", "has no route").await;
    demo.succeeds("-a demo route remove http://a.gold.test/docs").await;
    assert_eq!(urls().await, ["http://a.gold.test"]);
}

#[tokio::test]
async fn database_servers_are_shown_and_selected_by_name() {
    let mut demo = Demo::start().await;
    let (old, _) = demo.team_server("default", "17").await;
    demo.team_server("default", "18").await;
    assert!(demo.succeeds("resource servers").await.out.contains(&old));
    demo.user.environment.prints_to_terminal = true;
    let listed = demo.succeeds("resource servers").await.out;
    assert!(listed.contains("default-postgres-17 ") && !listed.contains(&old), "{listed}");

    let added = demo.add_database("demo", "postgres --server default-postgres-17").await;
    assert_eq!(added["env"]["FLYNN_POSTGRES"], old);
    demo.succeeds("resource servers remove -y default-postgres-18").await;
    assert!(!demo.succeeds("resource servers").await.out.contains("default-postgres-18"));

    let (twin, _) = demo.team_server("default", "17").await;
    let listed = demo.succeeds("resource servers").await.out;
    assert!(listed.contains(&old) && listed.contains(&twin), "{listed}");
    demo.fails("resource servers remove -y default-postgres-17", "not found").await;
}
