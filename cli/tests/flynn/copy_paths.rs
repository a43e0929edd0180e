//! Every column of an app's settings against every way to copy an app.
//!
//! A new column fails this test until [`configure`] gives it a value, and each path either carries it or is listed for it in
//! [`OMITTED`]. A listed column that is carried fails too, so the list stays true.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::META_CRON;
use fixture::{DOMAIN, FakeBackups, eventually};
use serde_json::json;

use crate::demo::{Demo, text};

/// Each table, and the ID of the app that its row `t` belongs to.
const TABLES: [(&str, &str); 9] = [
    ("apps", "t.id::text"),
    ("routes", "split_part(t.parent_ref, '/', 3)"),
    ("consents", "t.app_id::text"),
    ("drains", "t.app_id::text"),
    ("formations", "t.app_id::text"),
    ("maintenance", "t.app_id::text"),
    ("preview_variables", "t.app_id::text"),
    ("scaling_policies", "t.app_id::text"),
    ("schedules", "t.app_id::text"),
];

/// Columns that are not settings, with the reason.
const NOT_SETTINGS: [(&str, &str); 8] = [
    ("apps.deleted_at routes.deleted_at formations.deleted_at", "deleted rows are not copied"),
    ("routes.parent_ref", "it is the app's ID"),
    ("routes.shadowed drains.sink", "only rows of earlier versions and of the cluster have them"),
    ("apps.temporary_paths", "it keeps the update from changing an app that was running"),
    ("routes.replaces_upload", "it describes a certificate request in progress"),
    ("consents.expires_at", "only single-use consents have it, and they are not copied"),
    ("formations.served", "it orders the app's own deployments"),
    ("scaling_policies.sleeping scaling_policies.held_services", "they describe running jobs"),
];

/// Paths, the columns or whole tables that they do not carry, and the reason.
const OMITTED: [(&str, &str, &str); 17] = [
    ("clone restore import preview", "apps.former_names", "they stay reserved for the original"),
    (
        "clone restore import preview",
        "apps.group_id apps.short_names",
        "a short name is unique in its group",
    ),
    (
        "clone restore import preview",
        "apps.declared_routes",
        "the copy's first push declares its own",
    ),
    ("clone restore import", "routes.restricted", "it depends on who adds the route"),
    ("clone restore import preview", "preview_variables", "the copy is not connected to a forge"),
    ("import", "apps.team", "the importer chooses it"),
    ("import", "consents.author", "the importer accepts the risk"),
    ("import", "apps.tags formations.tags", "the hosts of another cluster have other tags"),
    ("import", "apps.processes", "an export has only the counts of the release's process types"),
    (
        "import",
        "drains.headers drains.ca",
        "the API never returns them, so the import names such a drain",
    ),
    (
        "clone preview rename migration",
        "routes.type routes.port routes.domain routes.certificate_id",
        "the original keeps its custom domains, certificates and ports",
    ),
    ("rename", "apps.former_names", "it gains the old name"),
    (
        "preview",
        "apps.meta apps.strategy apps.deploy_timeout apps.processes apps.tags formations schedules",
        "its own app.json decides",
    ),
    ("preview", "apps.router_log drains maintenance", "they are for operating the original"),
    (
        "preview",
        "scaling_policies.sleep_after scaling_policies.min_count scaling_policies.max_count \
         scaling_policies.target_requests scaling_policies.target_cpu",
        "it has its own idle time, and is not autoscaled",
    ),
    (
        "preview",
        "routes.leader routes.sticky routes.disable_keep_alives routes.upgrades routes.log_requests \
         routes.path routes.strip_prefix routes.redirect_to",
        "it gets only the restrictions and the compression",
    ),
    ("preview", "routes.settings", "it gets only the allow lists and users"),
];

/// The values of each `TABLE.COLUMN` that are neither null nor its default.
type Values = BTreeMap<String, BTreeSet<String>>;

/// Reads the rows of these apps, and of their routes those whose domain is `LIKE` the pattern. Names of apps are replaced.
/// IDs and times differ in every copy, so only their presence counts.
async fn read(demo: &Demo, apps: &[&str], domains: &str) -> Values {
    let client = demo.database.pool().client().await.unwrap();
    let ids = "SELECT id::text FROM apps WHERE name = ANY($1) AND deleted_at IS NULL";
    let columns = "SELECT column_name::text, data_type::text, coalesce(column_default, 'NULL')::text \
        FROM information_schema.columns WHERE table_schema = 'public' AND table_name::text = $1";
    let mut all = Values::new();
    for (table, owner) in TABLES {
        let filter = match table {
            "routes" => format!("AND domain LIKE '{domains}'"),
            "consents" if apps == ["demo"] => "AND expires_at IS NULL".to_owned(),
            _ => String::new(),
        };
        for row in client.query(columns, &[&table]).await.unwrap() {
            let [column, kind, default] = [0, 1, 2].map(|index| row.get::<_, String>(index));
            let value = match kind.as_str() {
                "uuid" | "timestamp with time zone" => {
                    format!("nullif(t.{column} IS NOT NULL, false)")
                }
                _ => format!("nullif(t.{column}, {default})"),
            };
            let query =
                format!("SELECT {value}::text FROM {table} t WHERE {owner} IN ({ids}) {filter}");
            let rows = client.query(&query, &[&apps]).await.unwrap();
            let without_names = |value: String| {
                apps.iter().chain(&["demo"]).fold(value, |value, name| value.replace(name, "APP"))
            };
            let values = rows.iter().filter_map(|row| row.get::<_, Option<String>>(0));
            all.insert(format!("{table}.{column}"), values.map(without_names).collect());
        }
    }
    all.retain(|column, _| !NOT_SETTINGS.iter().any(|(columns, _)| lists(columns, column)));
    all
}

fn lists(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|it| it == name || name.split('.').next() == Some(it))
}

/// Gives every column of `demo` a value, and exports it as `e.tar`.
async fn configure(demo: &Demo) {
    let certificate = rcgen::generate_simple_self_signed(["store.test".to_owned()]).unwrap();
    let cert = certificate.cert.pem();
    let key = certificate.signing_key.serialize_pem();
    let own = format!("demo.{DOMAIN}");
    for mut route in [
        json!({"type": "http", "domain": own, "path": "/api/", "strip_prefix": true}),
        json!({"type": "http", "domain": own, "path": "/old/", "redirect_to": "elsewhere.test"}),
        json!({"type": "http", "domain": "store.test", "certificate": {"cert": cert, "key": key}}),
        json!({"type": "tcp", "port": 3022}),
    ] {
        route["service"] = json!("demo-web");
        route["drain_backends"] = json!(true);
        demo.post("/apps/demo/routes", &route.to_string()).await.ok();
    }
    let formation = json!({"processes": {"web": 1, "worker": 2}, "tags": {"web": {"disk": "ssd"}}});
    demo.put(&format!("/apps/demo/formations/{}", demo.first), &formation.to_string()).await.ok();
    demo.settle("demo").await;
    let schedule = json!({"schedule": "@yearly", "command": "report", "paused": true});
    demo.post("/apps/demo/schedules", &schedule.to_string()).await.ok();
    demo.post("/apps/demo/preview-env", r#"{"MODE": "review"}"#).await.ok();
    demo.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    demo.succeeds("-a demo drain add syslog://127.0.0.1:514").await;
    demo.team("sales").await;
    let group = demo.post("/groups", r#"{"name": "site", "team": "sales"}"#).await.field("id");
    let id = &demo.id;
    demo.sql(&format!(
        r#"UPDATE apps SET meta = meta || '{{"owner": "ann"}}', strategy = 'one-by-one', deploy_timeout = 77,
             processes = '{{"clock": 1, "web": 1, "worker": 2}}', former_names = '{{earlier}}',
             tags = '{{"clock": {{"disk": "ssd"}}, "web": {{"disk": "ssd"}}}}',
             team = 'sales', router_log = true, group_id = '{group}', short_names = '{{www}}', private = true,
             declared_routes = '{{"store.test": "demo-web"}}' WHERE id = '{id}';
           UPDATE routes SET leader = true, sticky = true, disable_keep_alives = true, upgrades = '{{pinger}}',
             log_requests = true, settings = '{{"allow": ["192.0.2.0/24"], "hsts": 60}}', restricted = true,
             rate_limit = '5/s', compress = true WHERE domain = '{own}' AND path = '/';
           UPDATE routes SET settings = '{{}}' WHERE domain = 'store.test';
           INSERT INTO consents VALUES ('{id}', 'public-site', 'static.json', 'ann', now(), NULL),
             ('{id}', 'detach-data', 'once', 'ann', now(), now() + interval '1 day');
           INSERT INTO maintenance VALUES ('{id}', now(), '<p>Back soon</p>');
           INSERT INTO scaling_policies (app_id, type, sleep_after, min_count, max_count, target_requests, target_cpu)
             VALUES ('{id}', 'web', 3600000000000, 1, 3, 20, 70)"#
    ))
    .await;
    // An import leaves out a whole drain that has these.
    demo.succeeds("-a demo export --no-volumes -f e.tar").await;
    demo.sql(&format!(r#"UPDATE drains SET headers = '{{"x-tenant": "7"}}', ca = '{cert}'"#)).await;
}

pub(crate) async fn open_pull_request(demo: &Demo, number: u32) {
    let commit = "a".repeat(40);
    let now = chrono::Utc::now();
    let request = json!({
        "title": "Fix", "author": "dev", "commit": commit, "own_branch": "fix", "is_open": true, "wanted": commit,
        "is_removed": false, "replaced": [], "updated_at": now, "active_at": now,
    });
    demo.sql(&format!(
        "INSERT INTO previews (link_id, number, request) SELECT id, {number}, '{request}' FROM forge_links; \
         UPDATE forge_links SET due_at = now()"
    ))
    .await;
    let path = format!("/apps/demo-pr-{number}");
    eventually("the preview exists", async || demo.get(&path).await.status == 200).await;
}

pub(crate) async fn migrate_domain(demo: &Demo) {
    demo.post("/apps", r#"{"name": "router", "meta": {"flynn-system-app": "true"}}"#).await.ok();
    for name in ["router", "controller"] {
        let app = text(&demo.get(&format!("/apps/{name}")).await.ok()["id"]);
        let release = json!({"app_id": app, "env": {"DEFAULT_ROUTE_DOMAIN": DOMAIN}});
        let id = demo.post("/releases", &release.to_string()).await.field("id");
        demo.sql(&format!("UPDATE apps SET release_id = '{id}' WHERE id = '{app}'")).await;
    }
    demo.put("/domain", &json!({"old_domain": DOMAIN, "domain": "new.test"}).to_string())
        .await
        .ok();
    eventually("the migration has finished", async || {
        let status = demo.get("/domain").await.ok();
        assert!(status["error"].is_null(), "{status}");
        status["migrating_to"].is_null()
    })
    .await;
}

#[tokio::test]
async fn every_column_is_carried_or_listed_as_omitted_by_every_path() {
    let cron = json!([{"schedule": "@yearly", "command": "declared"}]).to_string();
    let processes =
        json!({"web": {"args": ["web"], "service": "demo-web"}, "worker": {"args": ["work"]}});
    let release = json!({"meta": {META_CRON: cron}, "processes": processes});
    let demo = Demo::with(release, json!({})).await;
    demo.turn_encryption_off().await;
    let backups = FakeBackups::start(&demo).await;
    configure(&demo).await;
    let original = read(&demo, &["demo"], "%").await;
    let unset = Vec::from_iter(original.iter().filter(|(_, values)| values.is_empty()));
    assert!(unset.is_empty(), "give these columns a value in `configure`: {unset:?}");
    backups.store(&demo, backups.archive(&demo, 0, |_| {}).await, false).await;

    let mut copies = Vec::new();
    demo.succeeds("-a demo clone twin --with workers,schedules,drains").await;
    copies.push(("clone", read(&demo, &["twin"], "%").await));

    demo.succeeds("-a demo rename moved").await;
    copies.push(("rename", read(&demo, &["moved"], "moved.%").await));
    demo.succeeds("-a moved rename demo").await;
    demo.sql("UPDATE apps SET former_names = '{earlier}' WHERE name = 'demo'").await;

    demo.register_dashboard().await;
    demo.post("/apps/demo/forge", r#"{"url": "git@gitlab.test:acme/shop.git"}"#).await.ok();
    open_pull_request(&demo, 1).await;
    // A private app's preview has no routes.
    demo.sql("UPDATE apps SET private = false WHERE name = 'demo'").await;
    open_pull_request(&demo, 2).await;
    demo.sql("UPDATE apps SET private = true WHERE name = 'demo'").await;
    copies.push(("preview", read(&demo, &["demo-pr-1", "demo-pr-2"], "%").await));

    migrate_domain(&demo).await;
    copies.push(("migration", read(&demo, &["demo"], "demo.new.test").await));

    // The fake image has no layers to export, so another app keeps it.
    let image = json!({"artifacts": demo.release("demo").await["artifacts"]});
    demo.app_with("other", image, json!({})).await;
    // These two take the domains and the port.
    demo.api().delete_app("demo").await.unwrap();
    demo.succeeds("-a demo backup restore --name saved --with schedules,drains,domains").await;
    copies.push(("restore", read(&demo, &["saved"], "%").await));
    demo.api().delete_app("saved").await.unwrap();
    demo.succeeds("import -f e.tar -n loaded --routes").await;
    copies.push(("import", read(&demo, &["loaded"], "%").await));

    let mut mistakes = Vec::new();
    for (path, copy) in &copies {
        if *path != "rename" && copy["consents.risk"].contains("detach-data") {
            mistakes.push(format!("{path} carries a single-use consent"));
        }
        for (column, values) in &original {
            let omission = OMITTED.iter().find(|it| lists(it.0, path) && lists(it.1, column));
            let copied = &copy[column];
            match (values.is_subset(copied), omission) {
                (false, None) => {
                    mistakes.push(format!("{path} loses {column}: {values:?} became {copied:?}"))
                }
                (true, Some((.., reason))) => {
                    mistakes.push(format!("{path} carries {column}, although {reason}"))
                }
                _ => {}
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}
