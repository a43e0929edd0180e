//! Unit tests of `integrations::previews::request`.

use chrono::{DateTime, TimeDelta};
use controller::internals::previews::Request;
use controller::internals::webhook::PullRequest;
use controller_api::PreviewState;

/// Applies steps such as `open a 1`: an action, a commit and the forge's time. Returns the state and wanted commit.
fn run(is_fork: bool, steps: &str) -> String {
    let now = DateTime::UNIX_EPOCH + TimeDelta::days(30);
    let mut request: Option<Request> = None;
    for step in steps.split(", ") {
        match step.split(' ').collect::<Vec<_>>()[..] {
            ["approve"] => request.as_mut().unwrap().approve(now),
            ["remove"] => request.as_mut().unwrap().remove(),
            [action, commit, seconds] => {
                let event = PullRequest {
                    number: 1,
                    title: String::new(),
                    author: String::new(),
                    commit: commit.replace('-', ""),
                    own_branch: (!is_fork && action != "fork").then(|| "fix".to_owned()),
                    base_branch: if action == "retarget" { "other" } else { "main" }.to_owned(),
                    is_open: action != "close",
                    is_reopening: action == "reopen",
                    updated_at: now + TimeDelta::seconds(seconds.parse().unwrap()),
                };
                request = Request::after(request.clone(), &event, "main", now).ok().or(request);
            }
            _ => panic!("{step}"),
        }
    }
    let Some(request) = request else { return "unknown".to_owned() };
    let state = request.state(None, false).map_or("closed", PreviewState::as_str);
    format!("{state} {}", request.wanted.as_deref().unwrap_or("-"))
}

#[test]
fn late_events_change_nothing_and_forks_need_approval_of_each_commit() {
    for (is_fork, steps, want) in [
        (false, "open a 1, push b 2", "waiting b"),
        (false, "push b 2, open a 1", "waiting b"),
        (false, "open a 1, push b 1, edit a 1", "waiting b"),
        (false, "open a 1, push b 2, push a 3", "waiting a"),
        (false, "open a 1, close a 1", "closed -"),
        (false, "close a 2, open a 1", "closed -"),
        (false, "close a 1, open a 1, push b 1", "closed -"),
        (false, "open a 1, close a 2, reopen a 2", "waiting a"),
        (false, "open a 1, reopen a 3, close a 2", "waiting a"),
        (false, "open a 1, retarget a 2", "closed -"),
        (false, "retarget a 1", "unknown"),
        (false, "open a -700000", "unknown"),
        (false, "open a 1, remove, edit a 2", "removed -"),
        (false, "open a 1, remove, push b 2", "waiting b"),
        (false, "open a 1, fork b 2", "awaiting-approval -"),
        (false, "open a 1, close - 2", "closed -"),
        (false, "open a 1, edit - 2", "waiting a"),
        (false, "open - 1", "unknown"),
        (false, "close - 2, open a 1, reopen - 3", "closed -"),
        (false, "close - 1, reopen a 2", "waiting a"),
        (true, "open a 1", "awaiting-approval -"),
        (true, "open a 1, approve, edit a 2", "waiting a"),
        (true, "open a 1, approve, push b 2", "awaiting-approval a"),
        (true, "open a 1, approve, push b 2, approve", "waiting b"),
        (true, "open a 1, approve, close a 2, reopen a 3", "awaiting-approval -"),
        (true, "open a 1, approve, remove, push b 2", "awaiting-approval -"),
    ] {
        assert_eq!(run(is_fork, steps), want, "{steps}");
    }
}
