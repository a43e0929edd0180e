//! Tests of `commands::ps`.

use cli::internals::ps::reason;
use controller_api::Job;

#[test]
fn reason_shows_exit_status_and_time() {
    let now: chrono::DateTime<chrono::Utc> = "2026-01-01T00:05:00Z".parse().unwrap();
    for (json, want) in [
        (r#"{"state":"up"}"#, ""),
        (r#"{"state":"pending","host_error":"not enough memory"}"#, "not enough memory"),
        (r#"{"state":"down","exit_status":1}"#, "exit status 1, 5 minutes ago"),
        (r#"{"state":"down","exit_status":0}"#, "exit status 0, 5 minutes ago"),
        (r#"{"state":"down","exit_status":143}"#, "killed by signal 15 (SIGTERM), 5 minutes ago"),
        (
            r#"{"state":"down","exit_status":137,"host_error":"killed: out of memory (limit 1 GB)"}"#,
            "killed: out of memory (limit 1 GB), 5 minutes ago",
        ),
    ] {
        let mut job: Job = serde_json::from_str(json).unwrap();
        job.updated_at = serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap();
        assert_eq!(reason(&job, now), want);
    }
}
