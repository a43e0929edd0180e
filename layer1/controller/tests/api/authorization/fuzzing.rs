//! Bad input gets no server error: neither NUL bytes, nor what schemathesis generates from the OpenAPI document.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;

use axum::Router;
use axum::routing::post;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::callers::{Caller, Callers};
use super::case::{Case, Needs};
use super::cases;
use super::document::{items, members};
use super::snapshot::Snapshot;
use super::world::{World, fill_with};
use crate::support::serve;

/// Restores the database between operations, and after a deletion.
const HOOKS: &str = r#"
import os, requests, schemathesis

dirty = None

@schemathesis.hook
def before_call(context, case, kwargs):
    global dirty
    # These requests would get endless streams.
    if case.path in ("/events", "/backup"):
        case.headers["Accept"] = "application/json"
    # There are no routers to wait for.
    if case.path.endswith(("/routers", "/maintenance", "/log/router")) and str(case.query.get("wait", 1)).isdigit():
        case.query["wait"] = 0
    if dirty and (dirty != case.operation.label or case.method == "DELETE"):
        requests.post(os.environ["RESTORE_URL"])
        dirty = None

@schemathesis.hook
def after_call(context, case, response):
    global dirty
    if case.method != "GET" and response.status_code < 400:
        dirty = case.operation.label
"#;

#[tokio::test]
async fn bad_input_gets_no_server_error() {
    let world = World::start().await;
    let callers = Callers::create(&world).await;
    let snapshot = Snapshot::take(&world.server).await;
    let cases = fuzzable_cases();
    let mut findings = BTreeSet::new();
    let root = callers.member("cluster admin");
    for case in &cases {
        for request in with_nul(&fill_with(&case.template, &world.own)) {
            let answer =
                world.send(&root.authorization, &request, &case.headers, None).await.answer;
            if answer.status >= 500 {
                findings.insert(format!("{request}: {}", answer.line()));
            }
            if answer.status < 400 && case.is_change() {
                snapshot.restore(&world.server).await;
            }
        }
    }
    assert!(findings.is_empty(), "{findings:#?}");
    world.stop().await;
}

#[tokio::test]
async fn schemathesis_finds_no_server_error() {
    let Some(program) = std::env::var_os("FLYNN_TEST_SCHEMATHESIS").filter(|it| !it.is_empty())
    else {
        // The test harness does not capture this.
        let line = "\nskipped: schemathesis_finds_no_server_error: no FLYNN_TEST_SCHEMATHESIS\n";
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    };
    let world = World::start().await;
    let callers = Callers::create(&world).await;
    let snapshot = Snapshot::take(&world.server).await;
    let document = with_fixtures(&world, &fuzzable_cases());
    let mut findings = BTreeSet::new();
    for caller in [callers.member("cluster admin"), callers.member("team-deployer")] {
        findings.extend(fuzz(&world, &snapshot, program.as_ref(), &document, caller).await);
    }
    assert!(findings.is_empty(), "{findings:#?}");
    world.stop().await;
}

/// Requests that fail without a real cluster, or would end the session, are left out.
fn fuzzable_cases() -> Vec<Case> {
    let mut cases = cases::all();
    cases.retain(|case| case.status < 500 && case.needs != Needs::Password && case.until.is_none());
    cases
}

/// The request with a NUL, which PostgreSQL cannot store, at the end of each path segment, parameter and string.
fn with_nul(request: &str) -> Vec<String> {
    let insert = |at: usize, text: &str| format!("{}{text}{}", &request[..at], &request[at..]);
    let end = request.find('\n').unwrap_or(request.len());
    let in_line = request[..end].match_indices(['/', '?', '&']).skip(1).map(|(at, _)| at);
    let quotes = request.match_indices('"').skip(1).step_by(2);
    let in_line = in_line.chain([end]).map(|at| insert(at, "%00"));
    in_line.chain(quotes.map(|(at, _)| insert(at, "\\u0000"))).collect()
}

/// The OpenAPI document with the operations of these cases. Their valid requests name existing objects, so that
/// they get past the look-ups.
fn with_fixtures(world: &World, cases: &[Case]) -> Value {
    let mut document = world.document.0.clone();
    document["paths"] = json!({});
    for case in cases.iter().rev() {
        let operation = world.document.operation(case.line());
        let mut definition = operation.definition.clone();
        let line = fill_with(case.line(), &world.own);
        let values = line.split('?').next().unwrap().split('/');
        let values = operation.path.split('/').zip(values).filter(|(it, _)| it.starts_with('{'));
        for (position, (_, value)) in values.enumerate() {
            definition["parameters"][position]["schema"] =
                json!({"type": "string", "enum": [value]});
        }
        // Schemathesis can send only one kind of binary body.
        if definition.get("requestBody").is_some() && operation.request_schema().is_null() {
            definition["requestBody"]["content"] = json!({"application/octet-stream": {}});
        }
        let body = case.template.split_once('\n').map_or("", |(_, body)| body);
        if let Ok(body) = serde_json::from_str::<Value>(body)
            && !operation.request_schema().is_null()
        {
            let mut schema = world.document.resolve(operation.request_schema()).clone();
            let mut required: Vec<_> = items(&schema["required"]).cloned().collect();
            for (field, value) in members(&body).filter(|(_, it)| it.to_string().contains('$')) {
                let value = fill_with(&value.to_string(), &world.own).parse::<Value>().unwrap();
                schema["properties"][field] = json!({"enum": [value]});
                required.extend(Some(json!(field)).filter(|field| !required.contains(field)));
            }
            schema["required"] = required.into();
            definition["requestBody"]["content"]["application/json"]["schema"] = schema;
        }
        document["paths"][operation.path][operation.method] = definition;
    }
    document
}

async fn fuzz(
    world: &World,
    snapshot: &Snapshot,
    program: &Path,
    document: &Value,
    caller: &Caller<'_>,
) -> BTreeSet<String> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("openapi.json"), document.to_string()).unwrap();
    std::fs::write(directory.path().join("hooks.py"), HOOKS).unwrap();
    let (sender, mut restores) = mpsc::channel(1);
    let restore = async move || {
        let (done, wait) = oneshot::channel::<()>();
        sender.send(done).await.unwrap();
        drop(wait.await);
    };
    let restorer = serve(&world.tasks, Router::new().route("/", post(restore))).await;
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    // Schemathesis prints the seed.
    let seed = setting("SEED", &rand::random::<u32>().to_string());
    let mut command = std::process::Command::new(program);
    command
        .current_dir(directory.path())
        .env("SCHEMATHESIS_HOOKS", "hooks")
        .env("RESTORE_URL", format!("http://{restorer}/"))
        .args(["run", "openapi.json", "--url", &format!("http://{}", world.server.running.addr())])
        .args(["--header", &format!("Authorization: {}", caller.authorization)])
        .args(["--seed", &seed, "--max-examples", &setting("EXAMPLES", "5")])
        .args(["--phases", &setting("PHASES", "coverage,fuzzing"), "--generation-database=none"])
        .args(["--checks=not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"])
        // `POST /build-claims` waits for 20 seconds if no build is queued.
        .arg("--request-timeout=60")
        .args(["--no-shrink", "--suppress-health-check=all", "--warnings=off", "--max-redirects=0"]);
    let mut run = tokio::task::spawn_blocking(move || command.status().unwrap());
    let mut findings = BTreeSet::new();
    loop {
        tokio::select! {
            status = &mut run => {
                if !status.unwrap().success() {
                    findings.insert(format!("schemathesis failed for {}", caller.name));
                }
                snapshot.restore(&world.server).await;
                return findings;
            }
            Some(_done) = restores.recv() => {
                findings.extend(read_back(world).await);
                snapshot.restore(&world.server).await;
            }
        }
    }
}

/// What was stored must not break the lists that the scheduler and routers depend on.
async fn read_back(world: &World) -> Vec<String> {
    let mut findings = Vec::new();
    for path in
        "apps releases artifacts formations?active=true active-jobs routes resources volumes"
            .split(' ')
    {
        let answer = world.root.get(&format!("/{path}")).await;
        let operation = world.document.operation(&format!("GET /{path}"));
        let checked =
            world.document.check_response(operation, 200, &answer.content_type, &answer.body);
        findings
            .extend(checked.err().map(|error| format!("GET /{path}: {} {error}", answer.status)));
    }
    findings
}
