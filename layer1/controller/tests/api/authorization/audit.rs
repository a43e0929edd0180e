//! Sends the request of each case as a cluster admin, and checks which teams' admins see it in the audit log.
//!
//! What is expected follows from the request and from the rows that it changes, not from the route table. So a row with
//! the wrong audit scope fails, and so does a handler that forgets a team.

use std::collections::BTreeSet;

use serde_json::Value;

use super::callers::{Caller, Callers};
use super::case::Needs::{ClusterAdmin, Nothing, Password};
use super::case::{Case, case};
use super::cases;
use super::document::members;
use super::snapshot::Snapshot;
use super::world::{World, fill_with};

/// These endpoints find their team in the handler, and cannot succeed in this world. The tests of compose projects and
/// restores check the first six, and those of `databases` the seventh. No test checks the teams of the others.
const NOT_REACHED: [&str; 14] = [
    "POST /compose/{project}/import",
    "POST /compose/{project}/import/start",
    "POST /deleted-projects/{id}/restore",
    "POST /recoveries",
    "POST /restores",
    "POST /restores/{id}/undo",
    "POST /databases/{service}/alone",
    "POST /database-servers/{name}/start",
    "POST /databases/{service}/restores",
    "POST /compose/{project}/backups",
    "POST /deploy-hook",
    "POST /invite/claim",
    "POST /login/exchange",
    "PUT /build-claims/{id}",
];
/// Responses in these formats are files or dumps.
const COPIES: [&str; 3] = ["application/octet-stream", "application/gzip", "application/tar"];

/// Requests that concern both `shopteam` and `bankteam`, with `shopapp` as the source.
fn between_teams(world: &World) -> Vec<Case> {
    let operation = |members: &str| {
        case("POST /apps/bankapp/operations", ClusterAdmin)
            .body(&format!(r#"{{"provider": "postgres", {members}}}"#))
    };
    let resources = "/providers/postgres/resources";
    let target = &world.foreign["resource"];
    vec![
        operation(r#""kind": "fork", "resource": "$source""#),
        operation(r#""kind": "attach", "resource": "$source""#),
        operation(r#""kind": "restore", "removed": "/databases/u:$removed""#),
        operation(r#""kind": "recover", "database": "$database", "at": "2020-01-01T00:00:00Z""#),
        case(&format!("POST {resources}/{target}/copy"), ClusterAdmin)
            .body(r#"{"from": "$source"}"#),
        case(&format!("PUT {resources}/$source/apps/bankapp"), ClusterAdmin),
        case(&format!("POST {resources}"), ClusterAdmin).body(r#"{"apps": ["bankapp", "$app"]}"#),
        case("POST /apps/bankapp/promote", ClusterAdmin).body(r#"{"from": "$app"}"#),
        case("PUT /apps/$app/team", ClusterAdmin).body(r#"{"team": "bankteam"}"#),
    ]
}

struct Run<'a> {
    world: &'a World,
    callers: &'a Callers<'a>,
    snapshot: Snapshot,
}

/// What a successful request has left.
struct Trace {
    changes_own_rows: bool,
    is_seen_by_own_team: bool,
    is_seen_by_other_team: bool,
}

impl Run<'_> {
    /// None if the request fails.
    async fn send(&self, case: &Case) -> Option<Trace> {
        let Self { world, callers, snapshot } = self;
        let root = callers.member("cluster admin");
        let sender = if case.needs == Nothing {
            &callers.anonymous
        } else if case.needs == Password {
            &callers.person
        } else {
            root
        };
        let request = fill_with(&case.template, &world.own);
        let before = self.entries(root).await[0]["id"].as_i64();
        let reply = world.send(&sender.authorization, &request, &case.headers, case.until).await;
        let rows = snapshot.rows(&world.server).await;
        let is_seen_by = async |admin| {
            self.entries(admin).await.iter().any(|entry| {
                let line = request.lines().next().unwrap().split('?').next().unwrap();
                entry["id"].as_i64() > before
                    && entry["outcome"] == "succeeded"
                    && entry["request"] == line
            })
        };
        let is_own =
            |row: &String| ["app_id", "team"].iter().any(|it| row.contains(&world.own[it]));
        let trace = Trace {
            changes_own_rows: rows.iter().any(is_own),
            is_seen_by_own_team: is_seen_by(callers.member("team-admin")).await,
            is_seen_by_other_team: is_seen_by(&callers.stranger).await,
        };
        snapshot.restore(&world.server).await;
        (reply.answer.status < 400).then_some(trace)
    }

    async fn entries(&self, caller: &Caller<'_>) -> Vec<Value> {
        let reply = self.world.send(&caller.authorization, "GET /audit?count=5", &[], None).await;
        serde_json::from_value(reply.answer.ok()).unwrap()
    }
}

#[tokio::test]
async fn a_team_sees_every_change_and_copy_of_its_objects_and_no_others() {
    let world = World::start().await;
    let callers = Callers::create(&world).await;
    let run =
        Run { world: &world, callers: &callers, snapshot: Snapshot::take(&world.server).await };
    let mut findings = Vec::new();
    let mut reached = BTreeSet::from(NOT_REACHED.map(str::to_owned));
    for case in cases::all() {
        let operation = world.document.operation(case.line());
        let is_recorded = operation.definition["x-audit"] != "none";
        let mut formats = members(&operation.definition["responses"]["200"]["content"]);
        if !is_recorded && formats.any(|(format, _)| COPIES.contains(&format.as_str())) {
            findings.push(format!("{}: it copies data, and is not recorded", case.line()));
        }
        if !is_recorded && !case.is_change() {
            continue;
        }
        let Some(trace) = run.send(&case).await else { continue };
        reached.insert(operation.name());
        // A user's account belongs to no team.
        let names_own_object = case.template.replace("$user", "").contains('$');
        if trace.is_seen_by_own_team != (trace.changes_own_rows || is_recorded && names_own_object)
        {
            findings.push(format!(
                "{}: its team sees it: {}",
                case.template, trace.is_seen_by_own_team
            ));
        }
        if trace.is_seen_by_other_team {
            findings.push(format!("{}: another team sees it", case.template));
        }
    }
    for operation in world.document.operations() {
        let name = operation.name();
        let is_named_by_path = name.contains("{app}") || name.contains("{team}");
        let is_correct = match operation.definition["x-audit"].as_str().unwrap() {
            "team" => is_named_by_path || reached.contains(&name),
            _ => !is_named_by_path || name.starts_with("GET "),
        };
        if !is_correct {
            findings
                .push(format!("{name}: it needs the scope `TeamAudit`, and a case that succeeds"));
        }
    }
    for case in between_teams(&world) {
        // These would prevent the app's move. Each request ends with a restore of the snapshot.
        world.server.sql("DELETE FROM drains").await;
        world.server.sql("DELETE FROM alert_channels").await;
        let trace = run.send(&case).await;
        let seen = trace.map(|it| [it.is_seen_by_own_team, it.is_seen_by_other_team]);
        if seen != Some([true; 2]) {
            findings.push(format!("{}: the two teams see it: {seen:?}", case.template));
        }
    }
    // The other team's admin is also one of `default`, in which the platform's apps are.
    let platform = case("POST /apps/systemapp/meta", ClusterAdmin)
        .body(r#"{"meta": {"flynn-system-app": "true"}}"#);
    assert!(!run.send(&platform).await.unwrap().is_seen_by_other_team);
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
    world.stop().await;
}
