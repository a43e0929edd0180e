//! Tests of `commands::release::history`.

use cli::internals::release_history::History;
use controller_api::{Deployment, Release};

const IDS: [&str; 3] = [
    "0b000000-0000-4000-8000-000000000001",
    "0b000000-0000-4000-8000-000000000002",
    "0b000000-0000-4000-8000-000000000003",
];

fn release(id: &str, meta: &str) -> Release {
    serde_json::from_str(&format!(r#"{{"id":"{id}","meta":{{{meta}}}}}"#)).unwrap()
}

#[test]
fn table_shows_status_commit_and_author() {
    let ended = |id: &str, status: &str| -> Deployment {
        serde_json::from_str(&format!(r#"{{"new_release":"{id}","status":"{status}"}}"#)).unwrap()
    };
    let git = r#""git.commit":"0123456789abcdef""#;
    let by_ada = |id, number| Release { number, author: "Ada".to_owned(), ..release(id, git) };
    let history = History {
        releases: vec![
            by_ada(IDS[2], 3),
            by_ada(IDS[1], 2),
            Release { number: 1, ..release(IDS[0], "") },
        ],
        current: release(IDS[1], "").id,
        deployments: vec![
            ended(IDS[2], "failed"),
            ended(IDS[1], "complete"),
            ended(IDS[1], "failed"),
        ],
    };
    let shown = history.table(false).render();
    let rows = shown.lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" "));
    let want = [
        "ID Created Status Commit Author Number Description".to_owned(),
        format!("{} failed 0123456789 Ada v3", IDS[2]),
        format!("{} current 0123456789 Ada v2", IDS[1]),
        format!("{} v1", IDS[0]),
    ];
    assert_eq!(Vec::from_iter(rows), want);
}

#[test]
fn only_a_terminal_shows_the_subject_shortened_and_escaped() {
    let git =
        format!(r#""git.commit":"0123456","git.message":"Fix \u001b[2J{}\nbody""#, "é".repeat(99));
    let releases = vec![release(IDS[0], &git)];
    let history = History { releases, current: None, deployments: Vec::new() };
    let shown = history.table(true).render();
    assert!(shown.contains(&format!("0123456  Fix \\u001b[2J{}...", "é".repeat(61))), "{shown}");
    assert!(!history.table(false).render().contains("Fix"));
}
