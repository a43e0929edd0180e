//! A clone cannot reach its original's data, is no more public, and starts only what serves requests.

use controller_api::{
    CloneRequest, CloneSetting, ComposeFile, ComposeRequest, ComposeSource, OperationKind,
    OperationRequest, RestoreKind,
};
use fixture::{Call, DOMAIN, FakeBuilder, On};
use serde_json::{Value, json};

use super::world::{World, assert_has, follow};
use super::{compose, domains};

pub(super) fn request(name: &str, with_data: bool) -> CloneRequest {
    CloneRequest { with_data, ..CloneRequest::new(RestoreKind::App, "shop", name) }
}

/// Returns the messages of a clone that must succeed.
async fn clone(world: &World, request: &CloneRequest) -> String {
    let api = world.admin.api();
    let done = follow(&api, api.start_clone(request).await.unwrap()).await;
    assert_eq!(done.error, None, "{done:#?}");
    Vec::from_iter(done.messages.into_iter().map(|it| it.text)).join("\n")
}

/// The process types with jobs.
pub(super) async fn running(world: &World, app: &str) -> String {
    let formations = world.api().formations(app).await.unwrap();
    let counts = formations.into_iter().flat_map(|it| it.processes.unwrap_or_default());
    let counts = counts.filter(|(_, count)| *count > 0);
    Vec::from_iter(counts.map(|(name, count)| format!("{name}={count}"))).join(" ")
}

async fn operate(world: &World, app: &str, request: &OperationRequest) {
    let api = world.api();
    let started = api.start_operation(app, request).await.unwrap();
    assert_eq!(api.follow_operation(started, |_| {}).await.unwrap().error, None);
}

/// Deploys a changed release of `shop`.
async fn edit_release(world: &World, edit: impl FnOnce(&mut Value)) {
    let mut release = world.release("shop").await;
    release.as_object_mut().unwrap().remove("id");
    edit(&mut release);
    let id = world.post("/releases", &release.to_string()).await.ok()["id"].take();
    world.post("/apps/shop/deploy", &json!({ "id": id }).to_string()).await.ok();
    world.settle("shop").await;
}

#[tokio::test]
async fn a_clone_cannot_reach_the_data_of_the_original() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.shop("ledger", &["mysql", "postgres"]).await;
    let api = world.api();
    let own = api.app_resources("shop").await.unwrap().remove(0);
    let others = api.app_resources("ledger").await.unwrap();
    let of_ledger = |name: &str| others.iter().find(|it| it.env.contains_key(name)).unwrap();
    let attached = of_ledger("MYSQL_HOST").id.as_ref().unwrap();
    operate(
        &world,
        "shop",
        &OperationRequest::for_resource(OperationKind::Attach, "mysql", attached),
    )
    .await;
    let url = &own.env["DATABASE_URL"];
    let variables = json!({
        "set": {
            "POOLED": format!("{url}?pool=5"),
            "REPLICA": url.replace("@leader.", "@replica."),
            "DB_PASS": own.env["PGPASSWORD"],
            "LEDGER": of_ledger("PGHOST").env["DATABASE_URL"],
            "INTERNAL": "http://shop-web.discoverd:8080/",
            "PUBLIC": format!("https://shop.{DOMAIN}/ https://myshop.{DOMAIN}"),
            "LEDGER_API": "http://ledger-web.discoverd",
            "STRIPE_KEY": "sk_live_1",
        },
        "write_only": {"MAILER": "mail-secret", "HIDDEN_URL": url},
    });
    world.patch("/apps/shop/env", &variables.to_string()).await.ok();
    world.settle("shop").await;
    let before = world.release("shop").await;

    let messages = clone(&world, &request("copy", true)).await;
    assert_eq!(world.state("copy").await, "web:/data=old postgres=old jobs=1");
    assert_eq!(world.release("shop").await, before);
    let env = world.env("copy").await;
    let new = api.app_resources("copy").await.unwrap().remove(0).env;
    assert_eq!([&env["PGHOST"], &env["DB_PASS"]], [&new["PGHOST"], &new["PGPASSWORD"]]);
    assert_eq!(env["POOLED"], format!("{}?pool=5", new["DATABASE_URL"]));
    assert_eq!(env["REPLICA"], new["DATABASE_URL"].replace("@leader.", "@replica."));
    assert_eq!(env["INTERNAL"], "http://copy-web.discoverd:8080/");
    assert_eq!(env["PUBLIC"], format!("https://copy.{DOMAIN}/ https://myshop.{DOMAIN}"));
    assert!(!env.contains_key("LEDGER") && !env.contains_key("MYSQL_HOST"), "{env:?}");
    assert_has(&messages, "not attached to it: LEDGER\n");
    assert_has(&messages, "`flynn -a copy env set`: MAILER, STRIPE_KEY\n");
    assert_has(&messages, "`flynn -a copy env set`: LEDGER_API\n");

    world.turn_encryption_off().await;
    let values =
        "write_only_values WHERE app_id = (SELECT id FROM apps WHERE name = 'copy') AND value";
    assert_eq!(world.count(&format!("{values} = 'mail-secret'")).await, 1);
    assert_eq!(world.count(&format!("{values} = '{}'", new["DATABASE_URL"])).await, 1);
    let visible = format!("{env:?} {messages} {}", world.get("/audit").await.body);
    let envs = others.iter().chain([&own]).map(|it| &it.env);
    for secret in controller_api::resource_variables::passwords(envs) {
        assert!(!visible.contains(&secret), "{visible}");
    }
    assert!(!visible.contains("mail-secret"));

    assert_has(&clone(&world, &request("empty", false)).await, "The new databases are empty");
    assert_eq!(world.connect("empty", "postgres").await.unwrap().data, b"");
    let volumes = api.persistent_volumes("empty").await.unwrap();
    let is_loaded = |id| world.backups.read_volume(id) == "old";
    assert!(!volumes.iter().any(|it| is_loaded(it.id.as_ref().unwrap())));
    assert!(api.restores().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_clone_is_no_more_public_and_starts_workers_and_schedules_on_request() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    edit_release(&world, |release| {
        release["processes"]["worker"] = json!({"args": ["work"]});
        release["meta"][controller_api::META_CRON] =
            r#"[{"schedule": "@yearly", "command": "bill"}]"#.into();
    })
    .await;
    let id = world.release("shop").await["id"].take();
    let formation = format!("/apps/shop/formations/{}", id.as_str().unwrap());
    world.put(&formation, r#"{"processes": {"web": 1, "worker": 2}}"#).await.ok();
    world.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    let receiver = fixture::serve(&world.tasks, axum::Router::new()).await;
    let route = |domain: &str, path: &str| {
        json!({"type": "http", "domain": domain, "path": path, "service": "shop-web", "drain_backends": true,
            "settings": {"allow": ["192.0.2.0/24"]}})
    };
    for (path, body) in [
        ("routes", route("shop.example.com", "/")),
        ("routes", route(&format!("shop.{DOMAIN}"), "/admin/")),
        (
            "routes",
            json!({"type": "tcp", "service": "shop-web", "drain_backends": true, "settings": {"public": true}}),
        ),
        ("schedules", json!({"schedule": "@yearly", "command": "report"})),
        ("drains", json!({"url": format!("https://{receiver}/logs"), "format": "loki"})),
    ] {
        world.post(&format!("/apps/shop/{path}"), &body.to_string()).await.ok();
    }
    let api = world.api();
    let paused = async |app| {
        Vec::from_iter(api.schedules(app).await.unwrap().iter().map(|it| it.settings.paused))
    };

    world.post("/groups", r#"{"name": "front", "team": "sales"}"#).await.ok();
    world.put("/apps/shop/group", r#"{"group": "front"}"#).await.ok();

    let messages = clone(&world, &request("quiet", false)).await;
    assert_has(&messages, "quiet is not in the group front");
    assert_eq!(running(&world, "quiet").await, "web=1");
    assert_has(&messages, "`flynn -a quiet scale worker=2`");
    assert_eq!(paused("quiet").await, [true, true]);
    assert_eq!(world.count("drains").await, 1);
    assert_eq!(domains(&world, "quiet").await, vec![format!("quiet.{DOMAIN}"); 2]);
    let routes = api.app_routes("quiet").await.unwrap();
    let admin = routes.into_iter().find(|it| it.path == "/admin/").unwrap();
    assert!(admin.settings.unwrap().restricts_access());

    world.sql("UPDATE apps SET private = true; UPDATE routes SET deleted_at = now()").await;
    let with = CloneSetting::ALL.to_vec();
    clone(&world, &CloneRequest { with, ..request("busy", false) }).await;
    assert_eq!(running(&world, "busy").await, "web=1 worker=2");
    assert_eq!(paused("busy").await, [false, false]);
    assert_eq!(world.count("drains").await, 2);
    assert_eq!(world.get("/apps/busy").await.ok()["private"], true);
    assert!(domains(&world, "busy").await.is_empty());
}

#[tokio::test]
async fn only_an_admin_of_the_team_clones_its_apps() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    for (user, refusal) in [
        (world.user("bob", "admin", On::Team("bank")).await, "not found"),
        (world.user("dan", "deployer", On::Team("sales")).await, "requires the role admin"),
        (world.user("eve", "admin", On::App("shop")).await, "requires the role admin"),
    ] {
        let error = user.api().start_clone(&request("copy", true)).await.unwrap_err();
        assert_has(&error.to_string(), refusal);
    }
    let api = world.admin.api();
    assert_has(&api.start_clone(&request("shop", true)).await.unwrap_err().to_string(), "in use");

    let pause = world.provider("postgres").pause_before(Call::Restore);
    let started = api.start_clone(&request("copy", true)).await.unwrap();
    pause.reached().await;
    assert_eq!(api.start_clone(&request("copy", true)).await.unwrap().id, started.id);
    let other = api.start_clone(&request("copy", false)).await.unwrap_err();
    assert_has(&other.to_string(), "is running");
    world.sql("UPDATE apps SET team = 'bank' WHERE name = 'shop'").await;
    drop(pause);
    assert_has(&follow(&api, started).await.error.unwrap(), "has moved to another team");
    assert_eq!(world.get("/apps/copy").await.status, 404);
    assert_eq!(world.provider("postgres").databases().len(), 1);
}

#[tokio::test]
async fn the_clone_of_a_project_starts_what_its_routes_need() {
    let world = World::start().await;
    let _builder = FakeBuilder::start(&world).await;
    let yaml = "
services:
  cache: {image: 'redis:7'}
  files: {image: 'store:1', volumes: ['data:/data']}
  search: {image: 'search:1'}
  web:
    image: 'shop:1'
    ports: ['80', '3022:22']
    x-flynn: {ports: {80: http, 22: tcp}}
    environment: ['URL=redis://cache', 'SEARCH=http://search:9200', 'ROLE=worker']
    depends_on: [files]
  worker: {image: 'shop:1', environment: ['URL=redis://cache']}
volumes:
  data:
";
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
    let managed = ["cache".to_owned()].into();
    let source = ComposeSource { files, managed, ..ComposeSource::default() };
    compose(&world, ComposeRequest::up(source)).await;
    let redis = world.provider("redis");
    let original = redis.databases().remove(0);
    redis.set_data(&original.id, b"keys");
    world.add_volume("stack-files", "'data', '', ''").await;
    world.shop("ledger", &["postgres"]).await;
    let values = json!({
        "cache": world.env("stack-worker").await["URL"],
        "ledger": world.env("ledger").await["DATABASE_URL"],
        "site": format!("https://stack-web.{DOMAIN}"),
    });
    let settings = json!({"template_overrides": values, "template_variables": values});
    world.turn_encryption_off().await;
    world.sql(&format!("UPDATE compose_projects SET settings = settings || '{settings}'")).await;

    let request = CloneRequest::new(RestoreKind::Project, "stack", "copy");
    let messages = clone(&world, &CloneRequest { with_data: true, ..request.clone() }).await;
    assert_has(&messages, "`flynn compose -p copy start worker`");
    assert_eq!(world.state("copy-files").await, "data=old jobs=1");
    for (app, jobs) in [("copy-search", "web=1"), ("copy-web", "web=1"), ("copy-worker", "")] {
        assert_eq!(running(&world, app).await, jobs, "{app}");
        assert!(!world.release(app).await.to_string().contains(&original.password), "{app}");
    }
    assert_eq!(world.connect("copy-worker", "redis").await.unwrap().data, b"keys");
    assert_eq!(domains(&world, "copy-web").await, [format!("copy-web.{DOMAIN}")]);
    assert_has(&messages, "the template variable ledger is not copied");
    let url = world.env("copy-worker").await.remove("URL");
    let values = json!({"cache": url, "site": format!("https://copy-web.{DOMAIN}")});
    assert_eq!(json!(world.api().template_variables("copy").await.unwrap()), values);
    let overridden =
        format!("compose_projects WHERE settings -> 'template_overrides' = '{values}'");
    assert_eq!(world.count(&overridden).await, 1);

    let with = vec![CloneSetting::Workers];
    clone(&world, &CloneRequest { name: "all".to_owned(), with, ..request }).await;
    assert_eq!(running(&world, "all-worker").await, "web=1");
    assert_eq!(world.connect("all-worker", "redis").await.unwrap().data, b"");
}
