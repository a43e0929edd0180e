//! Tables of signatures and payloads. The payloads have the fields of each forge's documented examples that are read.

use controller::internals::webhook::Rejection::{Field, Forged, NotJson, Unsigned};
use controller::internals::webhook::{
    Event, MAX_COMMITS, PullRequest, Push, Rejection, push, read, sign, verify,
};
use controller_api::ForgeType;
use controller_api::ForgeType::{GitHub, GitLab, Gitea};
use http::HeaderMap;
use serde_json::{Value, json};

const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

#[test]
fn only_the_stored_kinds_proof_is_accepted() {
    // The example of GitHub's "Validating webhook deliveries".
    let (secret, body) = ("It's a Secret to Everybody", "Hello, World!");
    let hex = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    let (prefixed, short) = (format!("sha256={hex}"), format!("sha256={}", &hex[..62]));
    let (hub, tea, lab) = ("X-Hub-Signature-256", "X-Gitea-Signature", "X-Gitlab-Token");
    for (kind, secret, name, proof, body, want) in [
        (GitHub, secret, hub, prefixed.as_str(), body, Ok(())),
        (GitHub, secret, hub, &prefixed, "Hello, World?", Err(Forged(hub))),
        (GitHub, "other", hub, &prefixed, body, Err(Forged(hub))),
        (GitHub, secret, hub, hex, body, Err(Forged(hub))),
        (GitHub, secret, hub, &short, body, Err(Forged(hub))),
        (GitHub, secret, hub, "", body, Err(Unsigned(hub))),
        (GitHub, secret, tea, hex, body, Err(Unsigned(hub))),
        (Gitea, secret, tea, hex, body, Ok(())),
        (Gitea, secret, tea, hex, "", Err(Forged(tea))),
        (Gitea, secret, hub, &prefixed, body, Err(Unsigned(tea))),
        (Gitea, "token", lab, "token", body, Err(Unsigned(tea))),
        (GitLab, "token", lab, "token", body, Ok(())),
        (GitLab, "token", lab, "toke", body, Err(Forged(lab))),
        (GitLab, "", lab, "a  b", body, Err(Forged(lab))),
    ] {
        let got = verify(kind, secret, &headers(&[(name, proof)]), body.as_bytes());
        assert_eq!(got, want, "{kind} {name}: {proof}");
    }
}

#[test]
fn a_signing_token_excludes_the_plain_token() {
    // The example of the Standard Webhooks libraries.
    let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let signature = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
    let (name, list) = ("webhook-signature", format!("v1,AAAA {signature}"));
    for (proof, time, want) in [
        ((name, signature), "1614265330", Ok(())),
        ((name, list.as_str()), "1614265330", Ok(())),
        ((name, signature), "1614265331", Err(Forged(name))),
        (("x-gitlab-token", secret), "1614265330", Err(Unsigned(name))),
    ] {
        let id = ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek");
        let headers = headers(&[proof, id, ("webhook-timestamp", time)]);
        assert_eq!(verify(GitLab, secret, &headers, br#"{"test": 2432232314}"#), want, "{proof:?}");
    }
}

fn parse(kind: ForgeType, event: &str, body: &str) -> Result<Event, Rejection> {
    let hex = hex::encode(sign(b"s", &[body.as_bytes()]));
    let headers = headers(&[
        ("x-hub-signature-256", &format!("sha256={hex}")),
        ("x-gitea-signature", &hex),
        ("x-gitlab-token", "s"),
        ("x-github-event", event),
        ("x-gitea-event", event),
        ("x-gitlab-event", event),
    ]);
    read(kind, "s", &headers, body.as_bytes()).map(|webhook| webhook.event)
}

fn with(body: &Value, pointer: &str, value: Value) -> String {
    let mut body = body.clone();
    *body.pointer_mut(pointer).unwrap() = value;
    body.to_string()
}

#[test]
fn pushes_are_read() {
    let body = json!({"ref": "refs/heads/main", "before": A, "after": B,
        "repository": {"id": 1, "full_name": "a/b"}, "project": {"id": 1, "path_with_namespace": "a/b"}});
    let push = |after: Option<&str>| {
        let (reference, before) = ("refs/heads/main".to_owned(), A.to_owned());
        Ok(Event::Push(Push { reference, before, after: after.map(str::to_owned), files: None }))
    };
    for (kind, event, body, want) in [
        (GitHub, "push", body.to_string(), push(Some(B))),
        (Gitea, "push", body.to_string(), push(Some(B))),
        (GitLab, "Push Hook", body.to_string(), push(Some(B))),
        (GitHub, "push", with(&body, "/after", json!("0".repeat(40))), push(None)),
        (GitLab, "Tag Push Hook", body.to_string(), Ok(Event::Other)),
        (GitHub, "ping", "{}".to_owned(), Ok(Event::Ping)),
        (GitHub, "push", with(&body, "/after", json!("--upload-pack=x")), Err(Field("after"))),
        (GitHub, "push", with(&body, "/repository", json!([])), Err(Field("repository.id"))),
        (GitHub, "push", "7".to_owned(), Err(Field("after"))),
        (GitHub, "push", "payload=%7B%7D".to_owned(), Err(NotJson)),
        (GitHub, "push", "[".repeat(100_000), Err(NotJson)),
    ] {
        assert_eq!(parse(kind, event, &body), want, "{kind} {body:.200}");
    }
}

#[test]
fn pull_requests_are_read_and_doubt_means_fork() {
    let title = "<b>x</b>\u{1b}[2J\0";
    let pull = json!({"action": "opened", "repository": {"id": 1, "full_name": "a/b"}, "pull_request": {
        "number": 7, "title": title, "state": "open", "user": {"login": "dev"}, "updated_at": "2026-01-02T04:04:05+01:00",
        "head": {"sha": B, "ref": "fix", "repo": {"id": 1}}, "base": {"ref": "main"}}});
    let merge = json!({"user": {"id": 3, "username": "dev"}, "project": {"id": 1, "path_with_namespace": "a/b"}, "object_attributes": {
        "author_id": 3, "iid": 7, "title": title, "state": "opened", "action": "open", "updated_at": "2026-01-02 03:04:05 UTC",
        "last_commit": {"id": B}, "source_branch": "fix", "source_project_id": 1, "target_branch": "main"}});
    let own = PullRequest {
        number: 7,
        title: "<b>x</b> [2J ".to_owned(),
        author: "dev".to_owned(),
        commit: B.to_owned(),
        own_branch: Some("fix".to_owned()),
        base_branch: "main".to_owned(),
        is_open: true,
        is_reopening: false,
        updated_at: "2026-01-02T03:04:05Z".parse().unwrap(),
    };
    let event = |request| Ok(Event::PullRequest(request));
    let fork = event(PullRequest { own_branch: None, ..own.clone() });
    let closed = event(PullRequest { is_open: false, ..own.clone() });
    let reopened = event(PullRequest { is_reopening: true, ..own.clone() });
    let edited = event(PullRequest { author: "user 3".to_owned(), ..own.clone() });
    let own = event(own);
    for (kind, pointer, value, want) in [
        (GitHub, "/action", json!("synchronize"), &own),
        (Gitea, "/action", json!("synchronized"), &own),
        (GitHub, "/action", json!("reopened"), &reopened),
        (GitHub, "/action", json!("labeled"), &Ok(Event::Other)),
        (GitHub, "/pull_request/state", json!("closed"), &closed),
        (GitHub, "/pull_request/head/repo/id", json!(2), &fork),
        (GitHub, "/pull_request/head/repo", json!(null), &fork),
        (Gitea, "/pull_request/head/ref", json!("refs/pull/7/head"), &fork),
        (GitHub, "/pull_request/number", json!(1_u64 << 40), &Err(Field("pull_request.number"))),
        (GitHub, "/pull_request/head/sha", json!("main"), &Err(Field("pull_request.head.sha"))),
        (GitLab, "/object_attributes/action", json!("update"), &own),
        (GitLab, "/object_attributes/updated_at", json!("2026-01-02T03:04:05.000Z"), &own),
        (GitLab, "/object_attributes/action", json!("reopen"), &reopened),
        (GitLab, "/object_attributes/action", json!("approved"), &Ok(Event::Other)),
        (GitLab, "/user/id", json!(4), &edited),
        (GitLab, "/object_attributes/state", json!("merged"), &closed),
        (GitLab, "/object_attributes/source_project_id", json!(2), &fork),
        (GitLab, "/object_attributes/source_project_id", json!(null), &fork),
    ] {
        let (name, body) =
            if kind == GitLab { ("Merge Request Hook", &merge) } else { ("pull_request", &pull) };
        assert_eq!(&parse(kind, name, &with(body, pointer, value)), want, "{kind} {pointer}");
    }
}

#[test]
fn giteas_forms_and_test_events_are_recognized() {
    let signed = headers(&[("X-Gitea-Signature", "00")]);
    assert_eq!(read(Gitea, "secret", &signed, b"payload=%7B%7D"), Err(NotJson));
    let none = "0".repeat(40);
    let test = json!({"ref": "refs/heads/main", "before": none, "after": none});
    assert_eq!(push(Gitea, &test), Ok(Event::Ping));
}

#[test]
fn only_complete_lists_of_files_are_read() {
    let commit = json!({"added": ["a"], "removed": ["b"], "modified": ["c"]});
    let body = json!({"ref": "refs/heads/main", "before": A, "after": B, "forced": false, "commits": [commit],
        "repository": {"id": 1, "full_name": "a/b"}});
    for (kind, body, want) in [
        (GitHub, body.to_string(), Some("a b c")),
        (Gitea, body.to_string(), None),
        (GitHub, with(&body, "/forced", json!(true)), None),
        (GitHub, with(&body, "/commits/0/removed", json!(null)), None),
        (GitHub, with(&body, "/commits", json!(vec![&commit; MAX_COMMITS])), None),
    ] {
        let Ok(Event::Push(push)) = parse(kind, "push", &body) else { panic!("{body}") };
        assert_eq!(push.files.map(|files| files.join(" ")).as_deref(), want, "{kind} {body}");
    }
}
