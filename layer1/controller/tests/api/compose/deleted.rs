//! Projects that are restored after `down` has deleted them.

use controller_api::{
    Client, ComposeAction, ComposeFile, ComposeOperation, ComposeRequest, ComposeSource,
    ReleaseFile, files,
};
use fixture::{Call, On, eventually};
use kit_http::ApiError;
use serde_json::json;

use super::world::{World, changes, down, follow, run, source, steps};

const SHOP: &str = "
services:
  db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
  store: {image: 'store:1', volumes: ['data:/data']}
  web:
    image: shop:1
    environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres', KEY: '${KEY}'}
    ports: ['8080:80']
    volumes: ['data:/data:ro']
    depends_on: [store]
volumes:
  data:
";
const TEMPLATE: &str = "[variables]\nkey = '${password:32}'\n[config.env]\nKEY = '${key}'\n";
const SERVICES: [&str; 3] = ["db", "store", "web"];

fn template() -> ComposeRequest {
    let mut source = source(SHOP);
    source.files.insert("template.toml".to_owned(), ComposeFile::new(TEMPLATE));
    let (managed, origin) = (["db".to_owned()].into(), "template shop".to_owned());
    ComposeRequest::up(ComposeSource { template: true, managed, origin, ..source })
}

/// Deploys `shop` for a team's admin, and records its volume.
async fn deployed() -> (World, Client) {
    let world = World::start().await;
    let admin = world.user("admin", "admin", On::Team("team")).await.api();
    assert_eq!(run(&admin, "shop", &template()).await.error, None);
    record_volume(&world, "shop-store").await;
    (world, admin)
}

async fn record_volume(world: &World, app: &str) {
    let volume = format!(
        "INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_type, path, name) \
         SELECT gen_random_uuid(), 'host1', 'data', 'created', id, release_id, '', '', 'data' FROM apps \
         WHERE name = '{app}' ON CONFLICT DO NOTHING"
    );
    world.sql(&volume).await;
}

async fn delete(admin: &Client) -> ComposeOperation {
    let deletion = run(admin, "shop", &down(&SERVICES)).await;
    assert_eq!(deletion.error, None);
    deletion
}

async fn restore(admin: &Client, deletion: &ComposeOperation) -> ComposeOperation {
    follow(admin, admin.restore_compose_project(&deletion.id).await.unwrap()).await
}

#[tokio::test]
async fn a_project_returns_with_its_data_secrets_and_settings() {
    let (world, admin) = deployed().await;
    let url = world.env("shop-web").await["DATABASE_URL"].clone();
    let file = ReleaseFile {
        path: "/db.conf".to_owned(),
        content: url.clone().into_bytes(),
        ..ReleaseFile::default()
    };
    world.patch("/apps/shop-web/files", &json!({"set": [file]}).to_string()).await.ok();
    world.settle("shop-web").await;
    let variables = json!({"set": {"BY_HAND": "1"}, "write_only": {"TOKEN": url}});
    world.patch("/apps/shop-web/env", &variables.to_string()).await.ok();
    eventually("it is deployed", async || world.env("shop-web").await.contains_key("TOKEN")).await;
    let schedule = json!({"schedule": "@yearly", "command": format!("invoices {url}")});
    world.post("/apps/shop-web/schedules", &schedule.to_string()).await.ok();
    world.post("/apps/shop-web/consents", r#"{"risk": "public-site"}"#).await.ok();
    let (before, secrets) =
        (world.current("web").await, admin.template_variables("shop").await.unwrap());
    let volume = admin.app_volumes("shop-store").await.unwrap().remove(0).id;
    let (provider, builds) = (world.provider("postgres"), world.builder.built().len());
    provider.set_data(&provider.databases()[0].id, b"orders");
    let first = delete(&admin).await;
    assert!(!crate::encrypted_columns::dump(&world).contains(&secrets["key"]));

    // A deployment from CI has created the project again, without its data.
    assert_eq!(run(&admin, "shop", &template()).await.error, None);
    let error = admin.restore_compose_project(&first.id).await.unwrap_err();
    assert!(error.to_string().contains("the project shop exists"), "{error}");
    let second = delete(&admin).await;
    let listed = admin.deleted_compose_projects().await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.id)), [&second.id, &first.id]);
    let stranger = world.user("other", "admin", On::Team("other")).await.api();
    assert_eq!(stranger.deleted_compose_projects().await.unwrap(), []);
    assert!(stranger.restore_compose_project(&first.id).await.unwrap_err().is_not_found());

    let restored = restore(&admin, &first).await;
    assert_eq!((&restored.error, restored.revision), (&None, Some(1)), "{:#?}", steps(&restored));
    assert!(restored.steps.iter().all(|it| !it.is_warning), "{:#?}", steps(&restored));
    assert_eq!(steps(&restored)[0], "store: Restored the volume data");
    let web = world.current("web").await;
    assert_eq!(admin.template_variables("shop").await.unwrap(), secrets);
    assert!(admin.compose_source("shop", None).await.unwrap().files.contains_key("template.toml"));
    assert_eq!((&web.env["KEY"], &web.artifacts), (&secrets["key"], &before.artifacts));
    assert!(web.env["BY_HAND"] == "1" && web.env["TOKEN"] != before.env["TOKEN"], "{:?}", web.env);
    assert_eq!(provider.connect(&web.env["DATABASE_URL"]).unwrap().data, b"orders");
    assert!(web.env["URL"].contains(&web.env["PGPASSWORD"]), "{:?}", web.env);
    let (store, kept) =
        (admin.app("shop-store").await.unwrap(), admin.app_volumes("shop-store").await.unwrap());
    assert_eq!((&kept[0].id, kept[0].kept_until), (&volume, None));
    assert_eq!(web.processes["web"].volumes[0].app, store.id.unwrap().as_str());
    assert_eq!(admin.app_routes("shop-web").await.unwrap().len(), 1);
    let url = &web.env["DATABASE_URL"];
    assert_eq!(admin.consents("shop-web").await.unwrap().len(), 1);
    assert_eq!(
        admin.schedules("shop-web").await.unwrap()[0].settings.command,
        format!("invoices {url}")
    );
    assert_eq!(files::get(&web, "/db.conf").unwrap().content, url.as_bytes());
    world.turn_encryption_off().await;
    let id = web.env["TOKEN"].trim_start_matches("[write-only:").trim_end_matches(']');
    assert_eq!(
        world.count(&format!("write_only_values WHERE id = '{id}' AND value = '{url}'")).await,
        1
    );
    assert_eq!((world.counts().await["web"], world.builder.built().len()), (1, 2 * builds));
    assert_eq!(changes(&admin.plan_compose("shop", &template()).await.unwrap()), "");
    assert!(admin.restore_compose_project(&first.id).await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn a_failed_restore_creates_no_empty_database_and_can_be_repeated() {
    let (world, admin) = deployed().await;
    let provider = world.provider("postgres");
    // A deletion that is repeated days later has the whole retention period.
    provider.fail_next(Call::Remove, ApiError::conflict("the server is read-only"));
    assert!(run(&admin, "shop", &down(&SERVICES)).await.error.is_some());
    world.sql("UPDATE deleted_projects SET kept_until = now()").await;
    delete(&admin).await;
    let id = admin.deleted_compose_projects().await.unwrap().remove(0).id;

    provider
        .fail_next(Call::ListRemoved, ApiError::new(kit_http::ErrorCode::Unknown, "failing over"));
    assert!(
        follow(&admin, admin.restore_compose_project(&id).await.unwrap()).await.error.is_some()
    );
    let rollback = ComposeRequest::new(ComposeAction::Rollback);
    provider.fail_next(Call::UndoRemoval, ApiError::conflict("the disk is full"));
    let error = run(&admin, "shop", &rollback).await.error.unwrap();
    assert!(error.contains("service db: cannot restore its database"), "{error}");
    assert_eq!(world.counts().await["web"], 0);

    let repeated = run(&admin, "shop", &rollback).await;
    assert_eq!((repeated.error, provider.databases().len()), (None, 1));
    assert!(provider.connect(&world.current("web").await.env["DATABASE_URL"]).is_some());
}

#[tokio::test]
async fn a_repeated_deletion_saves_later_changes_and_keeps_what_is_deleted_already() {
    let world = World::start().await;
    let admin = world.user("admin", "admin", On::Team("team")).await.api();
    let yaml = "
services:
  cache: {image: 'store:1', volumes: ['data:/data']}
  db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
  web: {image: 'shop:1', environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}}
volumes:
  data:
";
    let source = ComposeSource { managed: ["db".to_owned()].into(), ..source(yaml) };
    assert_eq!(run(&admin, "shop", &ComposeRequest::up(source)).await.error, None);
    record_volume(&world, "shop-cache").await;
    let provider = world.provider("postgres");
    provider.fail_next(Call::Remove, ApiError::conflict("the server is read-only"));
    assert!(run(&admin, "shop", &down(&["cache", "db", "web"])).await.error.is_some());
    assert!(admin.app("shop-cache").await.unwrap_err().is_not_found());
    world.sql("UPDATE volumes SET kept_until = now() + interval '1 hour' WHERE kept_until IS NOT NULL").await;
    world.patch("/apps/shop-web/env", &json!({"set": {"LATER": "1"}}).to_string()).await.ok();
    eventually("it is deployed", async || world.env("shop-web").await.contains_key("LATER")).await;
    world.settle("shop-web").await;

    let deletion = run(&admin, "shop", &down(&["db", "web"])).await;
    assert_eq!(deletion.error, None);
    assert_eq!(
        world.count("volumes WHERE kept_until < (SELECT kept_until FROM deleted_projects)").await,
        0
    );
    let restored = restore(&admin, &deletion).await;
    assert_eq!(restored.error, None, "{:#?}", steps(&restored));
    assert_eq!(steps(&restored)[0], "cache: Restored the volume data");
    let web = world.current("web").await;
    assert_eq!(web.env["LATER"], "1");
    assert!(provider.connect(&web.env["DATABASE_URL"]).is_some());
}

#[tokio::test]
async fn what_is_gone_is_named_and_an_expired_project_is_not_offered() {
    let (world, admin) = deployed().await;
    let route = json!({"type": "http", "domain": "shop.test", "service": "shop-web-web", "drain_backends": true});
    world.post("/apps/shop-web/routes", &route.to_string()).await.ok();
    let deletion = delete(&admin).await;
    world.sql("UPDATE volumes SET kept_until = now()").await;
    world.team_app("other", "bank").await;
    let route = json!({"type": "http", "domain": "shop.test", "service": "bank-web", "drain_backends": true});
    world.post("/apps/bank/routes", &route.to_string()).await.ok();

    let restored = restore(&admin, &deletion).await;
    let text = steps(&restored).join("\n");
    assert_eq!(restored.error, None, "{text}");
    for warning in
        ["store: The volume data was destroyed", "web: The route shop.test was not added"]
    {
        assert!(text.contains(warning), "{text}");
    }

    let deletion = delete(&admin).await;
    world.sql("UPDATE deleted_projects SET kept_until = now()").await;
    assert_eq!(admin.deleted_compose_projects().await.unwrap(), []);
    assert!(admin.restore_compose_project(&deletion.id).await.unwrap_err().is_not_found());
}
