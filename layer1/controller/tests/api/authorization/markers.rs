//! Plants a marker in every text field of every request type. Whatever a viewer cannot read is in no dump of the database,
//! also after an update from the stored data of 0.4.0.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use controller::internals::change::Change;
use controller::internals::encryption::rotate;
use controller::internals::sweep::{Step, Sweep};
use fixture::{master_key, switch_encryption};
use kit_envelope::json::{Secret, encrypt, encrypt_except};
use kit_pg::Client;
use serde_json::{Value, json};

use super::callers::{Caller, Callers};
use super::case::{Case, Needs, case};
use super::cases;
use super::document::{Document, items, members, referenced_name};
use super::snapshot::Snapshot;
use super::world::{World, fill_with};
use crate::encrypted_columns::dump;
use crate::support::{DEADLINE, serve};

/// Fields that a viewer of the team cannot read, and that are not secret. Each line is a type with its fields.
const NOT_SECRET: &str = "
    AppDescription name source
    Artifact uri layer_url_template
    BackupOutcome id location missing error
    CloneRequest name
    InvitationAcceptance name
    Login email name
    NewCopy path
    NewExec user
    NewInvitation email
    NewRestore database into
    NewSshKey key
    NewTeam name
    NewToken name
    NewTrustRule name issuer audience subject claims";

/// Requests with a secret at `MARKER` that no schema describes as a text field, or that needs other fields.
const OTHER_SECRETS: &str = r#"
    POST /releases {"app_id": "$app_id", "meta": {"git.release_command": "migrate MARKER"}}
    POST /releases {"app_id": "$app_id", "meta": {"app.json.settings": "MARKER"}}
    POST /releases {"app_id": "$app_id", "meta": {"git.cron": "[{\"schedule\": \"@daily\", \"command\": \"a MARKER\"}]"}}
    POST /releases {"app_id": "$app_id", "processes": {"web": {"ports": [{"service": {"check": {"path": "/?MARKER"}}}]}}}
    POST /artifacts?app=$app {"type": "file", "uri": "http://blobstore.discoverd/a", "manifest": {"entrypoints": {"_default": {"env": {"A": "MARKER"}}}}}
    POST /apps/first/deploy-build {"build": {"artifact": "$artifact", "postdeploy": "seed MARKER"}, "step": "keep"}"#;

/// If the controller refuses these, the test has stopped reaching the fields that matter.
const MUST_BE_ACCEPTED: &str = "CommandCheck.command EnvChange.references EnvChange.set HealthCheck.command Mount.data \
                                NewDrain.url NewHealthCheck.headers NewSchedule.command ProcessType.args RunSettings.command \
                                ComposeSource.variables AppDescription.env DescribedDrain.url";

/// The servers that the cases name. The test's own takes their place.
const SERVERS: [&str; 5] =
    ["198.51.100.7", "git.example.com", "github.com", "ci.invalid", "new.discoverd"];

/// Releases and images stay for the update, as deleted ones. The snapshot restores all other tables.
const KEEP: &str = "
    UPDATE releases SET deleted_at = now() WHERE deleted_at IS NULL AND id NOT IN (SELECT id FROM saved.releases);
    UPDATE artifacts SET deleted_at = now() WHERE deleted_at IS NULL AND id NOT IN (SELECT id FROM saved.artifacts);
    DELETE FROM saved.written_tables WHERE name IN ('releases', 'release_artifacts', 'release_numbers', 'artifacts')";

/// A text field of a request, as `Type.field`, and the way to it from the body.
#[derive(Clone, Default)]
struct Field<'a> {
    name: String,
    path: Vec<Segment<'a>>,
}

#[derive(Clone, Copy)]
enum Segment<'a> {
    /// A member, with the schema of its object.
    Member(&'a str, &'a Value),
    /// A value of a map.
    Entry,
    Item,
}

struct Planter<'a> {
    world: &'a World,
    viewer: &'a Caller<'a>,
    /// The requests that a viewer may send.
    reads: Vec<String>,
    client: Client,
    /// Selects the columns that contain `$1`.
    search: String,
    count: usize,
    /// The origin of each marker that must be in no dump.
    hidden: BTreeMap<String, String>,
    findings: BTreeSet<String>,
}

#[tokio::test]
async fn what_a_viewer_cannot_read_is_in_no_dump() {
    let world = World::start().await;
    let callers = Callers::create(&world).await;
    let receiver = serve(&world.tasks, axum::Router::new()).await.to_string();
    let setup = format!(
        "INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32');
         UPDATE forge_links SET settings = replace(settings::text, 'git.example.com', '{receiver}')::jsonb"
    );
    world.server.sql(&setup).await;
    world.server.team_app(&world.own["team"], "first").await;
    let snapshot = Snapshot::take(&world.server).await;
    let mut cases = Vec::from_iter(compose_cases().into_iter().chain(cases::all()));
    let mut planter = Planter::new(&world, callers.member("team-viewer"), &cases).await;
    let (root, document) = (callers.member("cluster admin"), &world.document);

    // The authorization test ensures that each endpoint has a case.
    cases.sort_by_key(|case| case.status >= 400);
    let (mut seen, mut accepted) = (BTreeSet::new(), BTreeSet::new());
    for case in cases.iter().filter(|case| seen.insert(document.operation(case.line()).name())) {
        let caller = if case.needs == Needs::Password { &callers.person } else { root };
        let request = fill_with(&case.template, &world.own);
        let request = SERVERS.iter().fold(request, |text, name| text.replace(name, &receiver));
        let (line, body) = request.split_once('\n').unwrap_or((request.as_str(), "{}"));
        let schema = document.operation(case.line()).request_schema();
        for field in text_fields(document, schema, &Field::default(), "body") {
            let (marker, body) = (planter.next_marker(), body.parse::<Value>().unwrap_or_default());
            for body in bodies(document, &body, &field.path, &marker) {
                let request = format!("{line}\n{body}");
                let reply = world.send(&caller.authorization, &request, &case.headers, None).await;
                if reply.answer.status < 400 {
                    accepted.insert(field.name.clone());
                    break;
                }
            }
            planter.check(marker, case.line(), &field.name).await;
            world.server.sql(KEEP).await;
            snapshot.restore(&world.server).await;
        }
    }
    let missed = MUST_BE_ACCEPTED.split_whitespace().filter(|name| !accepted.contains(*name));
    planter.findings.extend(missed.map(|name| format!("no request with {name} was accepted")));

    let mut others = Vec::new();
    for request in OTHER_SECRETS.trim().lines().map(str::trim) {
        let marker = planter.next_marker();
        let text =
            fill_with(request, &world.own).replace("MARKER", &marker).replacen(" {", "\n{", 1);
        let answer = world.send(&root.authorization, &text, &[], None).await.answer;
        if answer.status != 200 {
            planter.findings.insert(format!("{request}: {}", answer.line()));
        }
        planter.hidden.insert(marker.clone(), request.to_owned());
        others.push((marker, request));
    }
    planter.search_dump("in the dump").await;

    store_as_0_4_0(&world, &mut planter.client).await;
    let before = dump(&world.server);
    for (_, request) in others.iter().filter(|(marker, _)| !before.contains(marker)) {
        planter.findings.insert(format!("{request}: not readable in the data of 0.4.0"));
    }
    assert_eq!(world.root.get("/encryption").await.json()["incomplete"], true);
    let status = world.root.post("/encryption/enable", "").await.ok();
    assert_eq!(status["master_keys"], json!([master_key().id()]));
    sweep(&mut planter.client).await;
    planter.search_dump("in the dump after the update").await;

    let (count, findings) = (planter.count, Vec::from_iter(planter.findings));
    assert!(count > 300 && findings.is_empty(), "{count} fields:\n{}", findings.join("\n"));
    drop(planter.client);
    world.stop().await;
}

/// The authorization test stops a project, which takes no source.
fn compose_cases() -> [Case; 2] {
    let file =
        "services:\n  cache:\n    image: redis\n    command: redis-server --requirepass ${A}\n";
    let files = json!({"compose.yaml": {"data": STANDARD.encode(file)}});
    let source = json!({"team": "$team", "files": files, "variables": {"A": "a"}});
    let up = json!({"action": "up", "source": source}).to_string();
    [
        case("POST /compose/fresh/operations", Needs::TeamAdmin).body(&up),
        case("GET /compose/fresh", Needs::TeamViewer),
    ]
}

impl<'a> Planter<'a> {
    async fn new(world: &'a World, viewer: &'a Caller<'a>, cases: &[Case]) -> Self {
        // These return nothing that a request has stored, or call other servers.
        let skipped = ["/check", "/events", "/log", "/metrics", "/openapi", "/providers/"];
        let reads = cases.iter().filter(|case| {
            let is_skipped = skipped.iter().any(|part| case.line().contains(part));
            !case.is_change() && case.status == 200 && case.permits(viewer) && !is_skipped
        });
        let reads = reads.map(|case| fill_with(case.line(), &world.own));
        let reads = std::iter::once("GET /events?count=10".to_owned()).chain(reads).collect();
        let client = world.server.database.pool().client().await.unwrap();
        let tables = "SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'";
        let select = |row: &kit_pg::Row| {
            let table: &str = row.get(0);
            format!(
                "SELECT '{table}.' || cell.key FROM {table} AS stored, jsonb_each_text(to_jsonb(stored)) AS cell \
                 WHERE stored::text ~ $1 AND cell.value ~ $1"
            )
        };
        let search = Vec::from_iter(client.query(tables, &[]).await.unwrap().iter().map(select));
        let (search, hidden, findings) = (search.join(" UNION "), BTreeMap::new(), BTreeSet::new());
        Self { world, viewer, reads, client, search, count: 0, hidden, findings }
    }

    /// It is valid as a name, and as Base64.
    fn next_marker(&mut self) -> String {
        self.count += 1;
        format!("marker{:05}x", self.count)
    }

    async fn columns_with(&self, marker: &str) -> Vec<String> {
        let pattern = format!("{marker}|{}", hex::encode(marker));
        let rows = self.client.query(self.search.as_str(), &[&pattern]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// A refused request counts too, because the audit log records it.
    async fn check(&mut self, marker: String, line: &str, field: &str) {
        let columns = self.columns_with(&marker).await;
        if columns.is_empty() {
            self.hidden.insert(marker, format!("{line}: {field}"));
        } else if is_secret(field) && !self.is_shown(&marker).await {
            self.findings.insert(format!("{line}: {field} is hidden, but readable in {columns:?}"));
        }
    }

    async fn is_shown(&self, marker: &str) -> bool {
        let headers = [("accept", "application/json")];
        for request in &self.reads {
            let reply = self.world.send(&self.viewer.authorization, request, &headers, None).await;
            if reply.answer.body.contains(marker) {
                return true;
            }
        }
        false
    }

    async fn search_dump(&mut self, problem: &str) {
        let dump = dump(&self.world.server);
        let found = dump.match_indices("marker").filter_map(|(at, _)| dump.get(at..at + 12));
        for marker in BTreeSet::from_iter(found) {
            if let Some(origin) = self.hidden.get(marker) {
                let columns = self.columns_with(marker).await;
                self.findings.insert(format!("{origin} is {problem}: {columns:?}"));
            }
        }
    }
}

fn is_secret(field: &str) -> bool {
    let (owner, field) = field.split_once('.').unwrap_or((field, ""));
    !NOT_SECRET.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next() == Some(owner) && words.any(|word| word == field)
    })
}

/// The free texts in a value of this schema, which is at `field` and belongs to the type `owner`.
fn text_fields<'a>(
    document: &'a Document,
    schema: &'a Value,
    field: &Field<'a>,
    owner: &str,
) -> Vec<Field<'a>> {
    let (owner, schema) = (referenced_name(schema).unwrap_or(owner), document.resolve(schema));
    let below = |segment: Segment<'a>, name: String, schema: &'a Value| {
        let path = field.path.iter().copied().chain([segment]).collect();
        text_fields(document, schema, &Field { name, path }, owner)
    };
    // A type may contain itself.
    if !schema.is_object() || field.path.len() > 10 {
        return Vec::new();
    }
    let alternatives = items(&schema["anyOf"]);
    let mut found =
        Vec::from_iter(alternatives.flat_map(|it| text_fields(document, it, field, owner)));
    if schema["type"] == "string" && schema["enum"].is_null() && schema["format"].is_null() {
        found.push(field.clone());
    }
    for (name, member) in members(&schema["properties"]) {
        found.extend(below(Segment::Member(name, schema), format!("{owner}.{name}"), member));
    }
    found.extend(below(Segment::Entry, field.name.clone(), &schema["additionalProperties"]));
    found.extend(below(Segment::Item, field.name.clone(), &schema["items"]));
    found
}

/// Variants of `value` with the marker at `path`, of which the controller may accept one.
fn bodies(document: &Document, value: &Value, path: &[Segment<'_>], marker: &str) -> Vec<Value> {
    let Some((segment, rest)) = path.split_first() else {
        let old = value.as_str().unwrap_or_default();
        // The audit log records the first word of a command.
        let extended = if old.contains("://") {
            format!("{old}/{marker}")
        } else if old.contains(['@', '.']) && !old.contains(' ') {
            format!("{marker}{old}")
        } else {
            format!("{} {marker}", if old.is_empty() { "a" } else { old })
        };
        let (path, reference) = (format!("/{marker}"), format!("{marker}${{KEY}}"));
        return [extended, marker.to_owned(), path, reference].map(Value::from).into();
    };
    let mut object = value.as_object().cloned().unwrap_or_default();
    let name = match segment {
        Segment::Item => {
            let variants = bodies(document, &value[0], rest, marker).into_iter();
            return variants.map(|item| json!([item])).collect();
        }
        Segment::Entry => {
            let usual = if rest.is_empty() { "PLANTED" } else { "web" };
            object.keys().next().map_or(usual, String::as_str).to_owned()
        }
        Segment::Member(name, schema) => {
            for required in items(&schema["required"]).filter_map(Value::as_str) {
                let member = document.resolve(&schema["properties"][required]);
                object.entry(required).or_insert_with(|| sample(member));
            }
            (*name).to_owned()
        }
    };
    let variants = bodies(document, object.get(&name).unwrap_or(&Value::Null), rest, marker);
    let with = |member| {
        let mut object = object.clone();
        object.insert(name.clone(), member);
        Value::Object(object)
    };
    variants.into_iter().map(with).collect()
}

/// A value for a required field.
fn sample(schema: &Value) -> Value {
    if let Some(only) = schema.get("const").or(schema["enum"].get(0)) {
        return only.clone();
    }
    match schema["type"].as_str() {
        Some("string") => json!("/a"),
        Some("integer" | "number") => json!(1),
        Some("boolean") => json!(false),
        Some("array") => json!([]),
        Some(_) | None => json!({}),
    }
}

/// Stores all rows as 0.4.0 did, which encrypted fewer columns, and fewer fields of releases.
async fn store_as_0_4_0(world: &World, client: &mut Client) {
    switch_encryption(&world.server.database, None).await;
    let query = "SELECT id::text, meta, processes FROM releases";
    let releases = client.query(query, &[]).await.unwrap();
    let change = Change::begin(client).await.unwrap();
    rotate(&change, master_key()).await.unwrap();
    change.commit().await.unwrap();
    sweep(client).await;
    let wrapped = client.query_one("SELECT wrapped FROM data_keys", &[]).await.unwrap();
    let key = master_key().unwrap_key(wrapped.get(0)).unwrap();
    for row in &releases {
        let (id, meta, processes): (&str, Value, Value) = (row.get(0), row.get(1), row.get(2));
        let meta = encrypt(&key, "releases.meta", meta, Secret::Only(&["file:*"])).unwrap();
        let mut readable = processes.clone();
        let types = readable.as_object_mut().into_iter().flat_map(|it| it.values_mut());
        for process in types.filter_map(Value::as_object_mut) {
            process
                .retain(|name, _| !["env", "args", "cmd", "entrypoint"].contains(&name.as_str()));
        }
        let processes = encrypt_except(&key, "releases.processes", processes, readable).unwrap();
        let update = "UPDATE releases SET meta = $2, processes = $3 WHERE id = $1::text::uuid";
        client.execute(update, &[&id, &meta, &processes]).await.unwrap();
    }
    client.batch_execute("UPDATE encryption SET swept_generation = 0").await.unwrap();
}

/// Converts all rows as the worker does, without waiting for other processes to load the new key.
async fn sweep(client: &mut Client) {
    client.batch_execute("UPDATE data_keys SET created_at = 'epoch'").await.unwrap();
    let mut sweep = Sweep::default();
    let steps = async {
        while sweep.step(client).await.unwrap() != Step::Done {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(DEADLINE, steps).await.unwrap();
}
