//! Calls every endpoint of the route table without a credential, as a stranger and with each role, and with hidden
//! objects in every position. All responses are checked against the OpenAPI document and searched for secrets.

mod audit;
mod bodies;
mod callers;
mod case;
mod cases;
mod checks;
mod cluster;
mod document;
mod fuzzing;
mod markers;
mod reference;
mod snapshot;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use controller_api::Role;
use futures_util::future::join_all;

use self::callers::{Caller, Callers};
use self::case::Case;
use self::checks::Checks;
use self::snapshot::Snapshot;
use self::world::World;

/// The metadata of the last event.
const END: &str = "end-of-the-test";

#[tokio::test]
async fn every_endpoint_admits_only_its_roles_and_leaks_nothing() {
    let world = World::start().await;
    let (callers, cases) = (Callers::create(&world).await, cases::all());
    let snapshot = Snapshot::take(&world.server).await;
    let findings = uncovered(&world, &cases);
    let mut checks = Checks {
        world: &world,
        callers: &callers,
        snapshot,
        findings,
        unknown_path: BTreeMap::new(),
    };

    let names = ["app-viewer", "team-viewer", "team-admin", "token-deployer"];
    let mut watchers = Vec::from(names.map(|name| callers.member(name)));
    watchers.push(&callers.stranger);
    let mut streams = Vec::new();
    for caller in &watchers {
        let headers = [("accept", "text/event-stream")];
        let response = world.open(&caller.authorization, "GET /events?past=true", &headers).await;
        streams.push(world::read(response, Some(END)));
    }
    let requests = async {
        for case in &cases {
            checks.run(case).await;
        }
        for objects in [&world.own, &world.foreign] {
            let path = format!("/apps/{}/meta", objects["app"]);
            world.root.post(&path, &format!(r#"{{"meta": {{"{END}": ""}}}}"#)).await.json();
        }
    };
    let (streams, ()) = tokio::join!(join_all(streams), requests);
    for (caller, stream) in watchers.into_iter().zip(streams) {
        search_events(&mut checks, caller, &stream).await;
    }
    search_audit_log(&mut checks).await;
    let findings = Vec::from_iter(checks.findings);
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
    other_methods_look_like_unknown_paths(&world).await;
    browsers_have_no_credential_to_attach(&world).await;
    world.stop().await;
}

/// The endpoints without a request that needs the documented role.
fn uncovered(world: &World, cases: &[Case]) -> BTreeSet<String> {
    let document = &world.document;
    let covered: BTreeSet<_> = cases
        .iter()
        .map(|case| (document.operation(case.line()).name(), case.needs.documented()))
        .collect();
    let missing = document.operations().filter_map(|operation| {
        let (name, role) = (operation.name(), operation.definition["x-role"].as_str().unwrap());
        (!covered.contains(&(name.clone(), role)))
            .then(|| format!("{name}: cases.rs has no request for the role {role}"))
    });
    missing.collect()
}

/// Searches the events that the caller has received, and the stored ones.
async fn search_events(checks: &mut Checks<'_>, caller: &Caller<'_>, stream: &str) {
    let name = &caller.name;
    if !stream.contains(END) {
        let last = stream.trim_end().lines().last().unwrap_or_default();
        checks.findings.insert(format!("events: the stream of {name} ended after {last:.300}"));
    }
    let headers = [("accept", "application/json")];
    let stored = checks.world.send(&caller.authorization, "GET /events", &headers, None).await;
    for text in [stream, &stored.answer.body] {
        // The search can only find what the fixture has planted.
        if caller.role != Some(Role::Viewer) && !text.contains("SECRET-") {
            checks.findings.insert(format!("events: {name} saw none of its own secrets"));
        }
        let leaks = checks.leaks(caller, "", text);
        checks.findings.extend(leaks.iter().map(|leak| format!("events: {leak}")));
    }
}

async fn search_audit_log(checks: &mut Checks<'_>) {
    let client = checks.world.server.database.pool().client().await.unwrap();
    let rows = client.query("SELECT to_jsonb(a)::text FROM audit_entries a", &[]).await.unwrap();
    let entries: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
    assert!(entries.len() > 100);
    let mut secrets = checks.world.admin_secrets.clone();
    secrets.extend(["SECRET", "flynn_", world::PASSWORD_HASH].map(str::to_owned));
    for secret in secrets {
        let found = entries.iter().find(|entry| entry.contains(&secret));
        checks.findings.extend(found.map(|entry| format!("audit log: {secret} in {entry}")));
    }
}

async fn other_methods_look_like_unknown_paths(world: &World) {
    let unknown = world.send("", "PATCH /unknown", &[], None).await;
    for path in ["/apps", "/apps/", "/ca-cert", "/apps/x/routes"] {
        let reply = world.send("", &format!("PATCH {path}"), &[], None).await;
        assert_eq!((reply.answer.status, &reply.headers), (401, &unknown.headers), "{path}");
    }
}

/// Any origin may call the API, including the apps of the same domain.
async fn browsers_have_no_credential_to_attach(world: &World) {
    let cookie = format!("token={0}; session={0}", world.root.token);
    let headers = [("origin", "https://bankapp.example.com"), ("cookie", cookie.as_str())];
    let reply = world.send("", "GET /apps", &headers, None).await;
    assert_eq!(reply.answer.status, 401);
    assert!(!reply.headers.contains("www-authenticate"), "{}", reply.headers);
}
