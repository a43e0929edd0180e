//! Tests of `commands::scale::progress`.

use cli::internals::scale_progress::Progress;
use controller_api::{Job, ProcessCounts, Release};

const R: &str = "0b000000-0000-4000-8000-000000000001";

fn job(n: u32, kind: &str, state: &str) -> Job {
    let json = format!(
        r#"{{"uuid":"0f000000-0000-4000-8000-{n:012}","release":"{R}","type":"{kind}","state":"{state}"}}"#
    );
    serde_json::from_str(&json).unwrap()
}

fn release() -> Release {
    let json =
        format!(r#"{{"id":"{R}","processes":{{"web":{{}},"clock":{{}},"each":{{"omni":true}}}}}}"#);
    serde_json::from_str(&json).unwrap()
}

fn wanted(name: &str, count: u32) -> ProcessCounts {
    [(name.to_owned(), count)].into()
}

#[test]
fn other_process_types_are_ignored() {
    let mut progress = Progress::new(&release(), &wanted("web", 2), vec![job(1, "web", "up")]);
    assert!(!progress.is_reached());
    assert!(progress.record(job(9, "clock", "down")).is_none());
    assert!(progress.record(job(2, "web", "starting")).is_some());
    assert!(!progress.is_reached());
    progress.record(job(2, "web", "up"));
    assert!(progress.is_reached());
}

#[test]
fn scale_down_waits_for_stopping_jobs() {
    let jobs = vec![job(1, "web", "up"), job(2, "web", "up")];
    let mut progress = Progress::new(&release(), &wanted("web", 1), jobs);
    progress.record(job(2, "web", "stopping"));
    assert!(!progress.is_reached());
    progress.record(job(2, "web", "down"));
    assert!(progress.is_reached());
}

#[test]
fn crash_loop_is_not_progress() {
    let mut progress = Progress::new(&release(), &wanted("web", 2), vec![]);
    let mut distances = vec![progress.distance()];
    for (n, state) in [(1, "pending"), (1, "starting"), (1, "up"), (2, "starting")] {
        progress.record(job(n, "web", state));
        distances.push(progress.distance());
    }
    assert_eq!(distances, [4, 4, 3, 2, 1]);
    assert_eq!(progress.shortfall(), "1 of 2 web up");
    for (n, state) in [(2, "down"), (3, "pending"), (3, "starting"), (3, "down")] {
        progress.record(job(n, "web", state));
        assert!(progress.distance() >= 1);
    }
    let jobs = vec![job(1, "web", "up"), job(2, "web", "up")];
    let mut progress = Progress::new(&release(), &wanted("web", 1), jobs);
    let mut distances = vec![progress.distance()];
    for state in ["stopping", "down"] {
        progress.record(job(2, "web", state));
        distances.push(progress.distance());
    }
    assert_eq!(distances, [2, 1, 0]);
}

#[test]
fn only_unexpected_exits_are_reported() {
    let exited = |n, status| Job { exit_status: Some(status), ..job(n, "web", "down") };
    let jobs = vec![exited(1, 9), job(2, "web", "up"), job(3, "web", "up")];
    let mut progress = Progress::new(&release(), &wanted("web", 1), jobs);
    progress.record(exited(3, 143));
    assert_eq!(progress.reasons().count(), 0);
    progress.record(exited(2, 3));
    assert_eq!(progress.unexpected_exit(&exited(2, 3)).unwrap(), "exit status 3");
    let reasons: Vec<_> = progress.reasons().collect();
    assert!(reasons.len() == 1 && reasons[0].ends_with("2: exit status 3"), "{reasons:?}");
}

#[test]
fn slow_jobs_are_busy_but_crash_loops_are_not() {
    let mut progress = Progress::new(&release(), &wanted("web", 1), vec![]);
    for (state, restarts, want) in [
        ("pending", 0, false),
        ("starting", 0, true),
        ("starting", 5, false),
        ("up", 0, false),
        ("stopping", 5, true),
    ] {
        progress.record(Job { restarts: Some(restarts), ..job(1, "web", state) });
        assert_eq!(progress.is_busy(), want, "{state} {restarts}");
    }
}

#[test]
fn omni_types_are_left_to_the_controller() {
    let progress = Progress::new(&release(), &wanted("each", 1), vec![job(1, "each", "up")]);
    assert!(!progress.is_reached());
}
