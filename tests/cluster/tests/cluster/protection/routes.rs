//! Every route of the controller that changes something, with the destructive requests to try on it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::SystemApp;

/// The path and body of each request.
type Requests = Vec<(String, Value)>;

/// What a route can do to the platform.
pub(super) enum Effect {
    /// These requests must be refused for every system app.
    Destructive(fn(&SystemApp) -> Requests),
    /// It cannot destroy anything, for this reason.
    Safe(&'static str),
}

use Effect::{Destructive, Safe};

const CREATES: Effect = Safe("it only adds an object");
const SCHEDULES: Effect = Safe("system apps have no schedules or runs");
const NO_BUILDS: Effect = Safe("system apps have no builds");
const SSH: Effect = Safe("it concerns only a user's access over SSH");
const EXPORT: Effect = Safe("the platform does not depend on what it sends out");
const TEAM_SERVERS: Effect = Safe("the platform has no data on the servers of teams");
const DATABASE: Effect =
    Safe("the database servers refuse it unless it loses nothing, or the loss is accepted");

/// The beginnings of paths that concern only people and their credentials.
const ACCOUNTS: [&str; 11] = [
    "account/",
    "authorize",
    "cluster-admins/",
    "invit",
    "login",
    "logout",
    "setup/",
    "sso",
    "teams",
    "tokens",
    "users/",
];

pub(super) const ROUTES: &[(&str, &str, Effect)] = &[
    ("POST", "/apps", CREATES),
    (
        "POST",
        "/apps/{app}/builds",
        Destructive(|app| vec![(app.path("/builds"), json!({"image": "nginx"}))]),
    ),
    ("POST", "/apps/{app}/builds/archive", NO_BUILDS),
    (
        "POST",
        "/apps/{app}/deploy-build",
        Safe("it deploys code, with the checks of any deployment"),
    ),
    ("POST", "/apps/{app}/redeploy", NO_BUILDS),
    ("POST", "/apps/{app}/pushes", NO_BUILDS),
    ("POST", "/apps/{app}/rebuild", NO_BUILDS),
    ("POST", "/apps/{app}/setup", NO_BUILDS),
    ("DELETE", "/apps/{app}/builds/{id}", NO_BUILDS),
    ("DELETE", "/apps/{app}/build-cache", NO_BUILDS),
    ("POST", "/apps/{app}/deploy-key", NO_BUILDS),
    ("PUT", "/apps/{app}/compose", NO_BUILDS),
    ("POST", "/build-claims", NO_BUILDS),
    ("PUT", "/build-claims/{id}", NO_BUILDS),
    ("POST", "/keys", CREATES),
    ("DELETE", "/keys/{id}", SSH),
    ("POST", "/ssh/logins", SSH),
    ("POST", "/ssh/logouts", SSH),
    ("POST", "/apps/{app}", Destructive(|app| updates(app, ""))),
    ("DELETE", "/apps/{app}", Destructive(|app| vec![(app.path(""), Value::Null)])),
    (
        "POST",
        "/apps/{app}/rename",
        Destructive(|app| vec![(app.path("/rename"), json!({"name": "renamed-system-app"}))]),
    ),
    ("POST", "/apps/{app}/meta", Destructive(|app| updates(app, "/meta"))),
    ("PUT", "/apps/{app}/release", Destructive(|app| empty_release(app, "/release"))),
    (
        "DELETE",
        "/apps/{app}/releases/{id}",
        Destructive(|app| vec![(app.of_release("releases"), Value::Null)]),
    ),
    (
        "POST",
        "/apps/{app}/promote",
        Destructive(|app| vec![(app.path("/promote"), json!({"from": "router"}))]),
    ),
    ("POST", "/apps/{app}/consents", CREATES),
    ("DELETE", "/apps/{app}/consents/{risk}", Safe("it stops nothing that is running")),
    ("POST", "/apps/{app}/gc", Safe("it keeps current and running releases")),
    ("PUT", "/apps/{app}/formations/{release}", Destructive(formations)),
    ("DELETE", "/apps/{app}/formations/{release}", Destructive(formation_deletion)),
    ("PUT", "/apps/{app}/scale/{release}", Destructive(scale_requests)),
    ("POST", "/apps/{app}/jobs", CREATES),
    ("POST", "/apps/{app}/schedules", SCHEDULES),
    ("DELETE", "/apps/{app}/schedules/{id}", SCHEDULES),
    ("POST", "/apps/{app}/schedules/{id}/pause", SCHEDULES),
    ("POST", "/apps/{app}/schedules/{id}/resume", SCHEDULES),
    ("POST", "/apps/{app}/schedules/{id}/runs", SCHEDULES),
    ("POST", "/apps/{app}/runs", SCHEDULES),
    ("DELETE", "/apps/{app}/runs/{id}", SCHEDULES),
    ("PUT", "/apps/{app}/jobs/{id}", Safe("it changes a record, which the scheduler corrects")),
    ("DELETE", "/apps/{app}/jobs/{id}", Destructive(kills)),
    ("POST", "/apps/{app}/restart", Destructive(|app| vec![(app.path("/restart"), json!({}))])),
    ("POST", "/apps/{app}/deployments/{id}/cancel", Safe("it only returns to the current release")),
    (
        "PUT",
        "/apps/{app}/processes/{type}/check",
        Destructive(|app| setting(app, "check", json!({"path": "/none"}))),
    ),
    (
        "DELETE",
        "/apps/{app}/processes/{type}/check",
        Destructive(|app| setting(app, "check", Value::Null)),
    ),
    (
        "PUT",
        "/apps/{app}/processes/{type}/stop-timeout",
        Destructive(|app| setting(app, "stop-timeout", json!({"stop_timeout": 1_000_000_000}))),
    ),
    (
        "DELETE",
        "/apps/{app}/processes/{type}/stop-timeout",
        Destructive(|app| setting(app, "stop-timeout", Value::Null)),
    ),
    (
        "PUT",
        "/apps/{app}/processes/{type}/ports/{protocol}/{port}",
        Destructive(|app| setting(app, "ports/tcp/80", Value::Null)),
    ),
    (
        "DELETE",
        "/apps/{app}/processes/{type}/ports/{protocol}/{port}",
        Destructive(|app| setting(app, "ports/tcp/80", Value::Null)),
    ),
    (
        "PATCH",
        "/apps/{app}/processes/{type}/run",
        Destructive(|app| setting(app, "run", json!({"set": {"command": ["false"]}}))),
    ),
    (
        "PATCH",
        "/apps/{app}/files",
        Destructive(|app| vec![(app.path("/files"), json!({"set": [{"path": "/bin/sh"}]}))]),
    ),
    ("PATCH", "/apps/{app}/env", Destructive(controller_database)),
    (
        "PATCH",
        "/apps/{app}/processes/{type}/limits",
        Safe("a deployment that fails is rolled back"),
    ),
    ("PATCH", "/apps/{app}/processes/{type}/volumes", Destructive(database_volume)),
    ("POST", "/apps/{app}/jobs/{id}/exec", Safe("it refuses every system app")),
    ("POST", "/apps/{app}/jobs/{id}/exec-as", Safe("it refuses every system app")),
    ("POST", "/apps/{app}/jobs/{id}/copy", Safe("it refuses every system app")),
    ("POST", "/apps/{app}/deploy", Destructive(|app| empty_release(app, "/deploy"))),
    ("POST", "/apps/{app}/resources/{id}/reset", Destructive(resets)),
    ("POST", "/apps/{app}/resources/{id}/sessions/close", Safe("components reconnect")),
    ("POST", "/apps/{app}/resources/{id}/console-login", Safe("it changes nothing of the owner")),
    ("PUT", "/apps/{app}/resources/{id}/read-only-login", Safe("it refuses the platform's server")),
    (
        "DELETE",
        "/apps/{app}/resources/{id}/read-only-login",
        Safe("it refuses the platform's server"),
    ),
    ("POST", "/apps/{app}/operations", Destructive(operations)),
    (
        "POST",
        "/apps/{app}/resources/{id}/tunnel",
        Safe("the database checks the client's password"),
    ),
    (
        "PUT",
        "/apps/{app}/scaling/{type}",
        Destructive(|app| vec![(app.path("/scaling/web"), json!({"sleep_after": 2_000_000_000}))]),
    ),
    (
        "PUT",
        "/apps/{app}/maintenance",
        Destructive(|app| vec![(app.path("/maintenance"), json!({"enabled": true}))]),
    ),
    ("PUT", "/apps/{app}/log/router", Safe("it only adds lines to the app's log")),
    ("POST", "/apps/{app}/routes", Destructive(path_routes)),
    ("PUT", "/apps/{app}/routes/{kind}/{id}", Destructive(route_changes)),
    ("DELETE", "/apps/{app}/routes/{kind}/{id}", Destructive(route_changes)),
    ("POST", "/apps/{app}/routes/{kind}/{id}/move", Safe("it refuses every system app")),
    ("POST", "/apps/{app}/volumes", Destructive(volume_imports)),
    ("DELETE", "/apps/{app}/volumes", Destructive(volume_removals)),
    ("POST", "/apps/{app}/volumes/claim", Safe("it only finds or creates shared volumes")),
    ("POST", "/apps/{app}/volumes/resize", Safe("it refuses every system app")),
    ("POST", "/apps/{app}/volumes/restore", Safe("it only undoes a removal")),
    ("POST", "/apps/{app}/volumes/adopt", Safe("it refuses every system app")),
    (
        "POST",
        "/apps/{app}/volume-moves",
        Safe("it keeps the data, and refuses the controller's database"),
    ),
    ("POST", "/apps/{app}/volume-moves/{id}/cancel", Safe("it only undoes a move")),
    ("PUT", "/apps/{app}/volumes/{id}/decommission", Destructive(decommissions)),
    ("PUT", "/apps/{app}/access/{user}", Safe("only cluster admins have a role on system apps")),
    ("DELETE", "/apps/{app}/access/{user}", Safe("it only removes a grant")),
    ("PUT", "/apps/{app}/team", Safe("it refuses every system app")),
    ("POST", "/compose/{project}/plan", Safe("it changes nothing")),
    (
        "POST",
        "/compose/{project}/operations",
        Safe("a project changes only the apps it has created"),
    ),
    ("DELETE", "/compose/{project}/operations/{id}", Safe("system apps are in no project")),
    ("POST", "/compose/{project}/import", CREATES),
    ("POST", "/compose/{project}/import/start", Safe("system apps are in no project")),
    ("POST", "/deleted-projects/{id}/restore", CREATES),
    ("POST", "/groups", CREATES),
    ("DELETE", "/groups/{group}", Safe("system apps are in no group")),
    ("PUT", "/apps/{app}/group", Safe("it refuses every system app")),
    ("DELETE", "/apps/{app}/group", Safe("system apps are in no group")),
    ("PATCH", "/apps/{app}/host-aliases", Safe("it refuses every system app")),
    ("POST", "/apps/{app}/artifacts", CREATES),
    ("POST", "/cluster-key/rotate", Safe("components have their own key")),
    ("POST", "/cluster-key/disable", Safe("components have their own key")),
    ("POST", "/cluster-key/enable", Safe("components have their own key")),
    ("POST", "/encryption/enable", Safe("the hosts store the key before it is used")),
    ("POST", "/encryption/disable", Safe("it only decrypts the secrets")),
    ("POST", "/encryption/rotate", Safe("the hosts store the key before it is used")),
    ("PUT", "/domain", Safe("the former domain keeps its routes and its certificate")),
    ("PUT", "/domain/wildcard", Safe("the platform's routes keep the cluster's certificate")),
    ("DELETE", "/domain/wildcard", Safe("the platform's routes keep the cluster's certificate")),
    ("PUT", "/blob-storage", Safe("a file is moved only after its copy is verified")),
    ("PUT", "/backup/schedule", EXPORT),
    ("DELETE", "/backup/schedule", EXPORT),
    ("POST", "/backup/schedule/runs", EXPORT),
    ("POST", "/backup/schedule/conversion", EXPORT),
    ("POST", "/backup/schedule/checks", EXPORT),
    ("POST", "/apps/{app}/backups", Safe("it only reads, and refuses system apps")),
    ("PUT", "/apps/{app}/backups/policy", Safe("it refuses system apps")),
    ("POST", "/compose/{project}/backups", Safe("it only reads")),
    ("PUT", "/compose/{project}/backups/policy", Safe("a project has no system app")),
    ("POST", "/backup/setups", EXPORT),
    ("POST", "/backup/schedule/drills", Safe("a drill loads only scratch databases")),
    ("POST", "/operations/{id}/cancel", Safe("it only undoes what an operation has changed")),
    ("POST", "/restores", Safe("system apps and their data are never restored in part")),
    ("POST", "/clones", Safe("system apps are never cloned")),
    ("POST", "/app-descriptions", Safe("it only creates an app")),
    ("POST", "/imports", CREATES),
    ("POST", "/restores/preview", Safe("it changes nothing")),
    ("POST", "/recoveries", Safe("the volumes of system apps are never recovered")),
    ("POST", "/recoveries/preview", Safe("it changes nothing")),
    ("POST", "/restores/{id}/undo", Safe("no restore has replaced the data of a system app")),
    ("POST", "/backup/outcomes", Safe("it only records the result of a backup")),
    ("DELETE", "/hold", Safe("it only lets apps start")),
    ("PUT", "/metrics/push", Safe("it only sends metrics")),
    ("DELETE", "/metrics/push", Safe("it only stops sending metrics")),
    ("POST", "/artifacts", CREATES),
    ("POST", "/releases", CREATES),
    ("POST", "/scheduler-records", Safe("the scheduler corrects the records of listed jobs")),
    ("POST", "/scheduler-turns", Safe("the leading scheduler takes the next token")),
    ("POST", "/providers", CREATES),
    ("POST", "/providers/{provider}/removed-resources/purge", Safe("it refuses a database in use")),
    ("POST", "/providers/{provider}/resources", CREATES),
    ("PUT", "/providers/{provider}/resources/{id}", Destructive(|app| resources(app, &[""]))),
    (
        "DELETE",
        "/providers/{provider}/resources/{id}",
        Destructive(|app| resources(app, &["", "?now=true"])),
    ),
    ("PUT", "/providers/{provider}/resources/{id}/apps/{app}", CREATES),
    (
        "DELETE",
        "/providers/{provider}/resources/{id}/apps/{app}",
        Destructive(|app| resources(app, &[&app.path("")])),
    ),
    (
        "POST",
        "/providers/{provider}/resources/{id}/credentials",
        Destructive(|app| resources(app, &["/credentials"])),
    ),
    (
        "PUT",
        "/providers/{provider}/resources/{id}/dump",
        Destructive(|app| resources(app, &["/dump"])),
    ),
    (
        "POST",
        "/providers/{provider}/resources/{id}/copy",
        Destructive(|app| resources(app, &["/copy"])),
    ),
    (
        "POST",
        "/providers/{provider}/resources/{id}/load",
        Destructive(|app| resources(app, &["/load"])),
    ),
    (
        "PATCH",
        "/apps/{app}/resources/{id}/settings",
        Safe("it concerns only Redis, which the platform does not use"),
    ),
    ("POST", "/providers/{provider}/start", CREATES),
    ("PUT", "/volumes/{id}", Destructive(destroyed_volumes)),
    ("PATCH", "/database-servers/{name}", TEAM_SERVERS),
    ("DELETE", "/database-servers/{name}", TEAM_SERVERS),
    ("PATCH", "/database-servers/{name}/settings", TEAM_SERVERS),
    ("POST", "/database-servers/{name}/start", TEAM_SERVERS),
    ("POST", "/databases/{service}/failover", DATABASE),
    ("POST", "/databases/{service}/alone", DATABASE),
    ("POST", "/databases/{service}/restores", CREATES),
    ("POST", "/apps/{app}/drains", CREATES),
    ("DELETE", "/apps/{app}/drains/{id}", EXPORT),
    ("POST", "/apps/{app}/forge", NO_BUILDS),
    ("PUT", "/apps/{app}/forge", NO_BUILDS),
    ("DELETE", "/apps/{app}/forge", NO_BUILDS),
    ("POST", "/apps/{app}/forge/builds", NO_BUILDS),
    ("POST", "/hooks/{id}", NO_BUILDS),
    ("POST", "/apps/{app}/deploy-hook", NO_BUILDS),
    ("POST", "/apps/{app}/deploy-hook/key", NO_BUILDS),
    ("DELETE", "/apps/{app}/deploy-hook", NO_BUILDS),
    ("POST", "/deploy-hook", NO_BUILDS),
    ("POST", "/apps/{app}/trust-rules", Safe("system apps have no trust rules")),
    ("DELETE", "/apps/{app}/trust-rules/{name}", Safe("system apps have no trust rules")),
    ("POST", "/apps/{app}/previews/{number}/approval", NO_BUILDS),
    ("DELETE", "/apps/{app}/previews/{number}", NO_BUILDS),
    ("POST", "/apps/{app}/preview-env", NO_BUILDS),
    ("POST", "/apps/{app}/alert-channels", CREATES),
    ("PUT", "/apps/{app}/alert-channels/{id}", EXPORT),
    ("DELETE", "/apps/{app}/alert-channels/{id}", EXPORT),
    ("POST", "/apps/{app}/alert-channels/{id}/test", EXPORT),
    ("POST", "/alert-channels", CREATES),
    ("PUT", "/alert-channels/{id}", EXPORT),
    ("DELETE", "/alert-channels/{id}", EXPORT),
    ("POST", "/alert-channels/{id}/test", EXPORT),
    ("POST", "/drains", CREATES),
    ("DELETE", "/drains/{id}", EXPORT),
    ("POST", "/sinks", CREATES),
    ("DELETE", "/sinks/{id}", EXPORT),
    ("POST", "/egress/networks", CREATES),
    ("DELETE", "/egress/networks", EXPORT),
];

pub(super) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap()
}

fn updates(app: &SystemApp, suffix: &str) -> Requests {
    let mut bodies = vec![json!({"meta": {}}), json!({"meta": {"flynn-system-app": "false"}})];
    if ["postgres", "discoverd", "controller", "scheduler"].contains(&app.name.as_str()) {
        bodies.push(json!({"strategy": "one-down-one-up"}));
    }
    bodies.into_iter().map(|body| (app.path(suffix), body)).collect()
}

fn empty_release(app: &SystemApp, suffix: &str) -> Requests {
    app.types.iter().take(1).map(|_| (app.path(suffix), json!({"id": app.empty_release}))).collect()
}

fn formation_deletion(app: &SystemApp) -> Requests {
    app.types.iter().take(1).map(|_| (app.of_release("formations"), json!({}))).collect()
}

fn formations(app: &SystemApp) -> Requests {
    let bodies = app.types.iter().flat_map(|kind| {
        [
            json!({"processes": {kind: 0}}),
            json!({"processes": {kind: 1}, "tags": {kind: {"no": "host"}}}),
        ]
    });
    let requests = bodies.map(|body| (app.of_release("formations"), body));
    requests.chain(formation_deletion(app)).collect()
}

fn scale_requests(app: &SystemApp) -> Requests {
    let bodies = app.types.iter().flat_map(|kind| {
        [
            json!({"state": "pending", "new_processes": {kind: 0}}),
            json!({"state": "pending", "new_tags": {kind: {"no": "host"}}}),
        ]
    });
    bodies.map(|body| (app.of_release("scale"), body)).collect()
}

fn setting(app: &SystemApp, name: &str, body: Value) -> Requests {
    vec![(app.path(&format!("/processes/web/{name}")), body)]
}

fn controller_database(app: &SystemApp) -> Requests {
    let request = (app.path("/env"), json!({"unset": ["PGDATABASE"]}));
    Vec::from_iter((app.name == "controller").then_some(request))
}

fn database_volume(app: &SystemApp) -> Requests {
    let request = (app.path("/processes/postgres/volumes"), json!({"remove": ["/data"]}));
    Vec::from_iter((app.name == "postgres").then_some(request))
}

/// The scheduler replaces the jobs of all other apps.
fn kills(app: &SystemApp) -> Requests {
    let is_needed = ["scheduler", "discoverd"].contains(&app.name.as_str());
    let jobs = app.jobs.iter().filter(|_| is_needed);
    jobs.map(|job| (app.path(&format!("/jobs/{}", text(job, "id"))), Value::Null)).collect()
}

fn path_routes(app: &SystemApp) -> Requests {
    let body = |route: &Value| json!({"type": "http", "domain": route["domain"], "path": "/apps/", "service": "other"});
    app.routes.iter().map(|route| (app.path("/routes"), body(route))).collect()
}

fn route_changes(app: &SystemApp) -> Requests {
    let request = |route: &Value| {
        let body = json!({"type": "http", "domain": route["domain"], "service": "other"});
        (app.path(&format!("/routes/http/{}", text(route, "id"))), body)
    };
    app.routes.iter().map(request).collect()
}

fn volume_imports(app: &SystemApp) -> Requests {
    let query = |kind| format!("/volumes?release={}&type={kind}&path=/data", app.release);
    app.types.iter().map(|kind| (app.path(&query(kind)), Value::Null)).collect()
}

fn volume_removals(app: &SystemApp) -> Requests {
    let query = |volume: &Value| {
        format!("/volumes?type={}&path={}", text(volume, "job_type"), text(volume, "path"))
    };
    app.volumes.iter().map(|volume| (app.path(&query(volume)), Value::Null)).collect()
}

fn decommissions(app: &SystemApp) -> Requests {
    let path = |volume: &Value| app.path(&format!("/volumes/{}/decommission", text(volume, "id")));
    app.volumes.iter().map(|volume| (path(volume), volume.clone())).collect()
}

fn destroyed_volumes(app: &SystemApp) -> Requests {
    let request = |volume: &Value| {
        let mut body = volume.clone();
        body["state"] = json!("destroyed");
        (format!("/volumes/{}", text(volume, "id")), body)
    };
    app.volumes.iter().map(request).collect()
}

fn resets(app: &SystemApp) -> Requests {
    let path = |resource: &Value| app.path(&format!("/resources/{}/reset", text(resource, "id")));
    app.resources.iter().map(|resource| (path(resource), Value::Null)).collect()
}

fn operations(app: &SystemApp) -> Requests {
    let mut requests = Vec::new();
    for resource in &app.resources {
        requests.extend(["detach", "remove", "rotate", "fork"].map(|kind| {
            let body = json!({"kind": kind, "provider": "postgres", "resource": resource["id"]});
            (app.path("/operations"), body)
        }));
    }
    requests
}

fn resources(app: &SystemApp, suffixes: &[&str]) -> Requests {
    let mut requests = Vec::new();
    for resource in &app.resources {
        let path = format!("/providers/postgres/resources/{}", text(resource, "id"));
        let body = json!({"external_id": "/databases/other:other", "from": resource["id"]});
        requests.extend(suffixes.iter().map(|suffix| (format!("{path}{suffix}"), body.clone())));
    }
    requests
}

#[test]
fn every_route_that_changes_something_is_in_the_table() {
    let reference = include_str!("../../../../../docs/reference/api.md");
    let endpoints =
        reference.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let changes = endpoints.filter(|endpoint| {
        endpoint.split_once(" /").is_some_and(|(method, path)| {
            method != "GET" && !ACCOUNTS.iter().any(|prefix| path.starts_with(prefix))
        })
    });
    let served: BTreeSet<_> = changes.map(str::to_owned).collect();
    let mut listed = BTreeSet::new();
    for (method, path, effect) in ROUTES {
        assert!(
            !matches!(effect, Safe(reason) if reason.is_empty()),
            "{method} {path} needs a reason"
        );
        listed.insert(format!("{method} {path}"));
    }
    let differences: Vec<_> = served.symmetric_difference(&listed).collect();
    assert!(differences.is_empty(), "add these routes to ROUTES, or remove them: {differences:?}");
}
