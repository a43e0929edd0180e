//! A controller with four apps that have one object of every kind, and secrets in all of them.
//!
//! `shopapp` and `siblingapp` belong to one team and `bankapp` to another; `systemapp` is part of the platform. An app's
//! secrets begin with `SECRET-` and its name.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use kit_http::{Client, Request};
use kit_ids::AppId;
use kit_tasks::Tasks;
use serde_json::{Value, json};

use super::cluster;
use super::document::Document;
use crate::support::{Answer, DEADLINE, Server, with_header};
use crate::users::{On, User};

pub(super) const APPS: [&str; 4] = ["shopapp", "siblingapp", "bankapp", "systemapp"];
const PROVIDER_PASSWORD: &str = "SECRET-provider";
/// The digest of a route's password.
const DIGEST: &str = "d16e57d16e57d16e57d16e57d16e57d16e57d16e57d16e57d16e57d16e57d16e";
pub(super) const ALERT_CHANNEL: &str = "a1e27000-0000-4000-8000-000000000001";
pub(super) const PASSWORD_HASH: &str = "$argon2id$";
pub(super) const SINK: &str = "51515151-0000-4000-8000-000000000001";

/// The names and IDs of an app's objects, by the placeholder that stands for them in requests.
pub(super) type Objects = BTreeMap<&'static str, String>;

pub(super) struct World {
    pub(super) server: Server,
    pub(super) document: Document,
    /// A cluster admin. The cluster key is not used after the start, because requests disable it.
    pub(super) root: User,
    pub(super) own: Objects,
    pub(super) sibling: Objects,
    pub(super) foreign: Objects,
    pub(super) system: Objects,
    /// None of these exist.
    pub(super) missing: Objects,
    /// The secrets that only cluster admins may see.
    pub(super) admin_secrets: Vec<String>,
    pub(super) tasks: Tasks,
    http: Client,
}

/// A response with the headers that do not vary.
pub(super) struct Reply {
    pub(super) answer: Answer,
    pub(super) headers: String,
}

fn uuid() -> String {
    AppId::random().to_string()
}

fn name_objects(app: &str, team: &str) -> Objects {
    let id = uuid();
    let mut objects = Objects::from([
        ("app", app.to_owned()),
        ("app_id", id.clone()),
        ("job", id),
        ("team", team.to_owned()),
        ("group", format!("{app}-group")),
        ("domain", format!("{app}.example.com")),
        ("service", format!("{app}-web")),
        ("database", format!("{app}_db")),
        ("removed", format!("{app}_removed")),
        ("layer", uuid().replace('-', "").repeat(2)),
        ("user", format!("{app}-user@example.com")),
        ("member", format!("{team}-member@example.com")),
        ("server", format!("postgres-{}", uuid())),
        ("event", "987654321098765".to_owned()),
    ]);
    let with_ids = "link github schedule run artifact build release old_release deployment volume route resource source operation composing token invitation channel drain";
    objects.extend(with_ids.split(' ').map(|name| (name, uuid())));
    objects
}

/// Replaces each `$name` with what `value` returns for its position and name.
pub(super) fn fill<'a>(template: &str, mut value: impl FnMut(usize, &str) -> &'a str) -> String {
    let mut parts = template.split('$');
    let mut text = parts.next().unwrap().to_owned();
    for (position, part) in parts.enumerate() {
        let end = part.find(|it: char| !it.is_ascii_lowercase() && it != '_');
        let (name, rest) = part.split_at(end.unwrap_or(part.len()));
        text = text + value(position, name) + rest;
    }
    text
}

pub(super) fn fill_with(template: &str, objects: &Objects) -> String {
    fill(template, |_, name| objects.get(name).unwrap_or_else(|| panic!("unknown ${name}")))
}

pub(super) fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}

impl World {
    pub(super) async fn start() -> Self {
        let tasks = Tasks::root("cluster");
        let cluster = cluster::start(&tasks).await;
        let servers = discoverd_api::Servers::parse(&cluster.api.to_string());
        let discoverd = discoverd_api::Client::new(&servers).ok();
        let server = Server::start_with(|config| {
            // A round that has seen a server during its deletion would delete it again after a snapshot has restored it.
            config.tidy_interval = std::time::Duration::MAX;
            config.discoverd = discoverd;
            config.component_keys = kit_auth::Keys::parse("SECRET-component");
        })
        .await;
        // Responses are searched for event IDs. Seven digits occur by chance among the hashes of the audit log.
        server.sql("SELECT setval('events_id_seq', 765432109876000)").await;
        for (name, addr) in [("postgres", cluster.api), ("broken", cluster.database)] {
            let url = format!("http://user:{PROVIDER_PASSWORD}@{addr}/db?key={PROVIDER_PASSWORD}");
            server.post("/providers", &json!({"name": name, "url": url}).to_string()).await.json();
        }
        let config = json!({"url": "syslog://198.51.100.8", "template": PROVIDER_PASSWORD});
        let sink = json!({"id": SINK, "kind": "syslog", "config": config});
        server.post("/sinks", &sink.to_string()).await.field("id");
        server.post("/egress/networks", r#"{"network": "10.1.0.1"}"#).await.field("network");
        kit_tls::install_provider();
        let now = kit_clock::Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap());
        let validity = kit_tls::Validity::starting(now, Duration::from_secs(3600));
        let pair = kit_tls::Authority::generate("test", validity).unwrap();
        let certificate = json!({"cert": pair.cert_pem(), "key": pair.key_pem()});
        let key = pair.key_pem().lines().nth(2).unwrap().to_owned();
        let mut world = Self {
            document: Document(server.get("/openapi.json").await.json()),
            root: server.user("root", "cluster-admin", On::Cluster).await,
            own: name_objects(APPS[0], "shopteam"),
            sibling: name_objects(APPS[1], "shopteam"),
            foreign: name_objects(APPS[2], "bankteam"),
            system: name_objects(APPS[3], "default"),
            missing: name_objects("missingapp", "missingteam"),
            admin_secrets: vec![PROVIDER_PASSWORD.to_owned(), DIGEST.to_owned(), key],
            http: Client::new(&format!("http://{}", server.running.addr())).unwrap(),
            server,
            tasks,
        };
        for objects in [&mut world.own, &mut world.sibling, &mut world.foreign, &mut world.system] {
            create_app(&world.server, objects, &certificate).await;
            create_accounts(&world.server, objects).await;
            create_alerts(&world.server, objects).await;
            create_forge(&world.server, objects).await;
            create_build(&world.server, objects).await;
        }
        // The team of system apps is not hidden.
        for name in ["team", "member", "group", "server"] {
            world.system.insert(name, world.missing[name].clone());
        }
        world
    }

    /// Sends a request line, and a body after a line break. A stream is read until it contains `until`.
    pub(super) async fn send(
        &self,
        authorization: &str,
        text: &str,
        headers: &[(&'static str, &str)],
        until: Option<&str>,
    ) -> Reply {
        let response = self.open(authorization, text, headers).await;
        let status = response.status().as_u16();
        let (mut content_type, mut headers) = (String::new(), Vec::new());
        for (name, value) in response.headers() {
            let value = String::from_utf8_lossy(value.as_bytes());
            match name.as_str() {
                "date" | "content-length" | "x-request-id" => {}
                "content-type" => content_type = value.into_owned(),
                name => headers.push(format!("{name}: {value}")),
            }
        }
        headers.sort();
        let body = if status == 101 { String::new() } else { read(response, until).await };
        Reply { answer: Answer { status, content_type, body }, headers: headers.join("\n") }
    }

    pub(super) async fn open(
        &self,
        authorization: &str,
        text: &str,
        headers: &[(&'static str, &str)],
    ) -> kit_http::Response {
        let (line, body) = text.split_once('\n').unwrap_or((text, ""));
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::new(method.parse().unwrap(), path).timeout(DEADLINE);
        if !body.is_empty() {
            request =
                with_header(request.body(body.to_owned()), "content-type", "application/json");
        }
        if !authorization.is_empty() {
            request = with_header(request, "authorization", authorization);
        }
        for (name, value) in headers {
            request = with_header(request, name, value);
        }
        self.http.send_raw(request).await.unwrap_or_else(|error| panic!("{line}: {error:?}"))
    }

    pub(super) async fn stop(self) {
        self.server.stop().await;
        self.tasks.shutdown(DEADLINE).await;
    }
}

/// Reads a body to its end, or until it contains `until` and its last event is complete.
pub(super) async fn read(response: kit_http::Response, until: Option<&str>) -> String {
    let mut pieces = std::pin::pin!(response.into_stream(Some(5 * DEADLINE)));
    let (mut body, mut is_found) = (String::new(), false);
    while let Some(Ok(piece)) = pieces.next().await {
        let searched = body.floor_char_boundary(body.len().saturating_sub(100));
        body += &String::from_utf8_lossy(&piece);
        is_found |= until.is_some_and(|text| body[searched..].contains(text));
        if is_found && body.ends_with("\n\n") {
            break;
        }
    }
    body
}

/// Sends a request with the cluster key. It must succeed.
async fn call(server: &Server, objects: &Objects, line: &str, body: &Value) -> Value {
    let (line, body) = (fill_with(line, objects), fill_with(&body.to_string(), objects));
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::new(method.parse().unwrap(), path).body(body);
    let request = with_header(request, "content-type", "application/json");
    let answer = crate::support::send(&server.http, request).await;
    assert_eq!(answer.status, 200, "{line}: {answer:?}");
    serde_json::from_str(&answer.body).unwrap_or_default()
}

async fn create_app(server: &Server, objects: &mut Objects, certificate: &Value) {
    server.team(&objects["team"]).await;
    let call = async |line: &str, body: Value| call(server, objects, line, &body).await;
    let is_system = objects["team"] == "default";
    let meta = if is_system { json!({"flynn-system-app": "true"}) } else { json!({}) };
    call("POST /apps", json!({"id": "$app_id", "name": "$app", "team": "$team", "meta": meta}))
        .await;
    if !is_system {
        call("POST /groups", json!({"name": "$group", "team": "$team"})).await;
        let project = r#"
            INSERT INTO apps (name, team, meta) VALUES ('$server', '$team', '{"flynn-system-app": "true",
                "flynn-database-server": "team", "flynn-database-provider": "postgres", "flynn-database-version": "17"}');
            INSERT INTO compose_projects SELECT id, '{"template_variables": {"password": "SECRET-$app-template"}}'
                FROM groups WHERE name = '$group';
            INSERT INTO deleted_projects (id, name, team, contents, artifacts, kept_until)
                VALUES ('$operation', '$group', '$team', '{}', '{}', now() + interval '1 day');
            INSERT INTO compose_operations (id, group_id, team, principal, request, progress, report)
                SELECT '$composing', id, team, '{}',
                    '{"action": "down", "target": {}, "delete": [], "pull": false, "origin": ""}', '{}',
                    '{"id": "$composing", "project": "$group", "action": "down", "status": "running", "steps": [],
                        "author": "cluster key", "created_at": "2020-01-01T00:00:00Z"}'
                FROM groups WHERE name = '$group';
            INSERT INTO worker_jobs (task, run_at, due_at)
                VALUES ('{"kind": "compose", "id": "$composing"}', 'infinity', now())"#;
        server.sql(&fill_with(project, objects)).await;
    }
    let layer = json!({
        "id": "$layer", "type": controller_api::LAYER_TYPE, "length": 1, "hashes": {"sha512_256": "$layer"},
    });
    let manifest = json!({
        "_type": controller_api::MANIFEST_TYPE,
        "entrypoints": {"_default": {"env": {"KEY": "SECRET-$app-image"}}},
        "rootfs": [{"layers": [layer]}],
    });
    let artifact = json!({
        "id": "$artifact", "type": "flynn", "uri": "http://blobstore.discoverd/$app.json", "manifest": manifest,
        "layer_url_template": "http://blobstore.discoverd/slugs/layers/{id}.squashfs",
    });
    call("POST /artifacts", artifact).await;
    let service = json!({"name": "$service", "create": true, "check": {"type": "tcp"}});
    let web = json!({
        "args": ["web"], "env": {"KEY": "SECRET-$app-process"}, "service": "$service",
        "ports": [{"port": 8080, "proto": "tcp", "service": service}, {"port": 54, "proto": "udp"}], "volumes": [{"path": "/data", "per_job": true}],
    });
    for id in ["$old_release", "$release"] {
        let release = json!({
            "id": id, "app_id": "$app_id", "artifacts": ["$artifact"], "processes": {"web": web},
            "env": {"KEY": "SECRET-$app-release", "URL": "postgres://u:SECRET-$app-db@host/db"},
        });
        call("POST /releases", release).await;
    }
    let deployment = call("POST /apps/$app/deploy", json!({"id": "$release"})).await;
    call("PUT /apps/$app/formations/$release", json!({"processes": {"web": 1}})).await;
    let job = json!({
        "id": "host0-$job", "uuid": "$job", "host_id": "host0", "app": "$app_id", "release": "$release",
        "type": "web", "state": "up", "args": ["web", "--password=SECRET-$app-argument"],
    });
    call("PUT /apps/$app/jobs/$job", job).await;
    for (id, path) in [("$volume", "/data"), (uuid().as_str(), "/removed")] {
        let volume = json!({
            "id": id, "host_id": "host0", "type": "data", "state": "created", "app": "$app_id",
            "release": "$release", "job_type": "web", "path": path, "size": 1 << 30,
        });
        call("PUT /volumes/any", volume).await;
    }
    let user =
        json!({"name": "visitor", "salt": "00112233445566778899aabbccddeeff", "digest": DIGEST});
    let route = json!({
        "type": "http", "domain": "$domain", "service": "$service", "certificate": certificate,
        "settings": {"users": [user]},
    });
    let route = call("POST /apps/$app/routes", route).await;
    let removed = uuid();
    for (id, suffix) in [("$resource", "db"), ("$source", "source"), (removed.as_str(), "removed")]
    {
        let name = format!("{}_{suffix}", objects["app"]);
        let env = json!({"FLYNN_POSTGRES": "postgres", "PGDATABASE": name, "PGPASSWORD": "SECRET-$app-db"});
        let resource =
            json!({"external_id": format!("/databases/u:{name}"), "env": env, "apps": ["$app"]});
        call(&format!("PUT /providers/postgres/resources/{id}"), resource).await;
    }
    if !is_system {
        call("DELETE /apps/$app/volumes?type=web&path=/removed", Value::Null).await;
        call(&format!("DELETE /providers/postgres/resources/{removed}"), Value::Null).await;
    }
    let drain = format!(
        "INSERT INTO drains (id, app_id, format, url) \
         VALUES ('$drain', '$app_id', 'json', 'https://198.51.100.8/{PROVIDER_PASSWORD}')"
    );
    server.sql(&fill_with(&drain, objects)).await;
    call("POST /apps/$app/consents", json!({"risk": "temporary-sqlite"})).await;
    let schedule = r#"
        INSERT INTO schedules (id, app_id, settings, from_app_json, is_paused) VALUES ('$schedule', '$app_id',
            '{"schedule": "@daily", "command": "report SECRET-$app-cron", "concurrency_policy": "allow"}', false, true);
        INSERT INTO runs (id, app_id, schedule_id, command, request, policy, retries, state, start_by)
            VALUES ('$run', '$app_id', '$schedule', 'SECRET-$app-cron', '{}', 'allow', 0, 'pending', now())"#;
    server.sql(&fill_with(schedule, objects)).await;
    let operation = r#"
        INSERT INTO operations (id, app_id, request, principal, resources, finished_at, report)
            VALUES ('$operation', '$app_id', '{}', '{}', '{}', now(), '{"id": "$operation", "app": "$app_id",
                "kind": "add", "provider": "postgres", "status": "complete", "author": "cluster key", "variables": [],
                "messages": [{"text": "Done.", "is_warning": false}], "created_at": "2020-01-01T00:00:00Z"}');
        INSERT INTO volume_moves (id, app_id, apps, source, target, volumes)
            VALUES ('$operation', '$app_id', ARRAY['$app_id'::uuid], 'host0', 'host1', '[]')"#;
    server.sql(&fill_with(operation, objects)).await;
    let client = server.database.pool().client().await.unwrap();
    let event = "SELECT max(id)::text FROM events WHERE object_type = 'release'";
    objects.insert("event", client.query_one(event, &[]).await.unwrap().get(0));
    objects.insert("deployment", deployment["id"].as_str().unwrap().to_owned());
    objects.insert("route", route["id"].as_str().unwrap().to_owned());
}

/// A user with a grant on the app and one with a grant on its team, a token and an invitation.
async fn create_accounts(server: &Server, objects: &Objects) {
    let sql = "
        INSERT INTO users (email, is_verified) VALUES ('$user', true), ('$member', true) ON CONFLICT DO NOTHING;
        INSERT INTO grants (user_id, app_id, role) SELECT id, '$app_id', 'viewer' FROM users WHERE email = '$user';
        INSERT INTO grants (user_id, team, role) SELECT id, '$team', 'viewer' FROM users WHERE email = '$member'
            ON CONFLICT DO NOTHING;
        INSERT INTO tokens (id, digest, name, app_id, role) VALUES ('$token', 'SECRET-$app-token', 'ci', '$app_id', 'viewer');
        INSERT INTO invitations (id, digest, email, app_id, role, invited_by, expires_at)
            VALUES ('$invitation', sha256('$app-code'), '$app-guest@example.com', '$app_id', 'viewer', 'root', now() + '1 day');";
    server.sql(&fill_with(sql, objects)).await;
}

/// A link that no controller syncs, a fork's pull request, preview variables, a deploy hook, and a GitHub App of the team.
async fn create_forge(server: &Server, objects: &Objects) {
    let url = "https://git.example.com";
    let repository = json!({"kind": "gitea", "server": url, "path": "a/b", "fetch_url": format!("{url}/a/b.git")});
    let settings = json!({"repository": repository, "branch": "main", "preview_limit": 3, "access": "manual", "secret": PROVIDER_PASSWORD});
    let time = "2026-01-01T00:00:00Z";
    let request = json!({"title": "", "author": "", "commit": "a".repeat(40), "is_open": true, "is_removed": false,
        "replaced": [], "updated_at": time, "active_at": time});
    let app = json!({"id": 1, "slug": "flynn", "pem": PROVIDER_PASSWORD, "webhook_secret": PROVIDER_PASSWORD});
    let sql = format!(
        r#"INSERT INTO forge_links (id, app_id, settings, requester, claimed_until)
            VALUES ('$link', '$app_id', '{settings}', '{{"kind": "key", "name": "cluster key"}}', 'infinity');
        INSERT INTO deploy_hooks (app_id, digest, requester)
            VALUES ('$app_id', '$app_id', '{{"kind": "key", "name": "cluster key"}}');
        INSERT INTO trust_rules (app_id, name, issuer, audience, subject, claims)
            VALUES ('$app_id', 'ci', 'https://ci.invalid', 'flynn', 'job', '{{}}');
        INSERT INTO previews (link_id, number, request) VALUES ('$link', 1, '{request}');
        INSERT INTO preview_variables VALUES ('$app_id', '{{"KEY": "SECRET-$app"}}');
        INSERT INTO github_apps (id, team, server, registration) SELECT '$github', '$team', '{url}', '{app}'
            WHERE NOT EXISTS (SELECT 1 FROM github_apps WHERE team = '$team');"#
    );
    server.sql(&fill_with(&sql, objects)).await;
}

/// A firing alert, a channel of the app and that of the cluster.
async fn create_alerts(server: &Server, objects: &Objects) {
    let url = format!("http://127.0.0.1/{PROVIDER_PASSWORD}");
    let to = json!({"type": "webhook", "url": url, "from": "", "to": []});
    let sql = format!(
        "INSERT INTO alert_channels (id, app_id, destination)
            VALUES ('$channel', '$app_id', '{to}'), ('{ALERT_CHANNEL}', NULL, '{to}') ON CONFLICT DO NOTHING;
        INSERT INTO alerts VALUES ('crash-loop', '$app_id', 'web', '$app crashes', '', '', '', now(), true);"
    );
    server.sql(&fill_with(&sql, objects)).await;
}

/// A queued build with a password for its repository.
async fn create_build(server: &Server, objects: &Objects) {
    let credential = json!({"username": "user", "password": PROVIDER_PASSWORD});
    let input = json!({"kind": "git", "git": {"url": "https://git.example.com/a"}, "credential": credential});
    let sql = format!(
        r#"INSERT INTO builds (id, app_id, key_app_id, number, kind, source, input, requester)
            VALUES ('$build', '$app_id', '$app_id', 1, 'git', '', '{input}', '{{"kind": "key", "name": "key"}}')"#
    );
    server.sql(&fill_with(&sql, objects)).await;
}
