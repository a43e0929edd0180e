//! Restores of apps, their parts and projects from scheduled backups.

mod clones;
mod copies;
mod descriptions;
mod imports;
mod interruptions;
mod recovery;
mod responses;
mod rights;
mod snapshots;
mod switches;
mod undo;
mod world;

use std::io::Write as _;

use controller::MasterKey;
use controller_api::{
    ComposeAction, ComposeFile, ComposeRequest, ComposeSource, OperationKind, OperationRequest,
    OperationStatus, Release, ReleaseFile, RestoreKind, RestoreRequest, RestoreSetting, Timestamp,
    files,
};
use fixture::{Call, DOMAIN, FakeBuilder, switch_encryption};
use kit_backup::age::{Encryptor, Identity};
use kit_http::ApiError;
use serde_json::json;

use self::world::{World, assert_has, copy, follow, replace};

async fn domains(world: &World, app: &str) -> Vec<String> {
    let routes = world.api().app_routes(app).await.unwrap();
    let mut domains = Vec::from_iter(routes.into_iter().map(|route| route.domain));
    domains.sort();
    domains
}

#[tokio::test]
async fn a_copy_gets_the_data_and_outside_settings_only_on_request() {
    let world = World::start().await;
    world.shop("shop", &["postgres", "mysql"]).await;
    world.patch("/apps/shop/env", r#"{"write_only": {"KEY": "hidden"}}"#).await.ok();
    world.settle("shop").await;
    world.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    let receiver = fixture::serve(&world.tasks, axum::Router::new()).await;
    for (path, body) in [
        (
            "routes",
            json!({"type": "http", "domain": "shop.example.com", "service": "shop-web", "drain_backends": true}),
        ),
        ("schedules", json!({"schedule": "@yearly", "command": "report"})),
        ("drains", json!({"url": format!("https://{receiver}/logs"), "format": "loki"})),
    ] {
        world.post(&format!("/apps/shop/{path}"), &body.to_string()).await.ok();
    }
    world.back_up().await;
    world.write("shop", "postgres", "new").await;
    world.write_files("shop", "new").await;
    // The backup's data key is deleted.
    switch_encryption(&world.database, Some(&MasterKey::generate().unwrap())).await;

    let (api, messages) = (world.api(), world.restore(&copy("shop")).await);
    assert_eq!(world.state("shop-restored").await, "web:/data=old postgres=old mysql=old jobs=1");
    assert_eq!(world.state("shop").await, "web:/data=new postgres=new mysql=old jobs=1");
    let release = world.release("shop-restored").await;
    assert_eq!(release["env"]["COLOR"], "red\t\\\n");
    assert_eq!(release["processes"]["web"]["service"], "shop-restored-web");
    assert_has(release["env"]["KEY"].as_str().unwrap(), "[write-only:");
    assert_eq!(domains(&world, "shop-restored").await, [format!("shop-restored.{DOMAIN}")]);
    assert_eq!(world.count("drains").await, 1);
    assert_eq!(world.count("schedules WHERE NOT is_paused").await, 1);
    assert_eq!(api.schedules("shop-restored").await.unwrap().len(), 1);
    for part in ["shop.example.com is not restored", "--with drains", "--with schedules"] {
        assert_has(&messages, part);
    }

    let only = vec!["postgres".to_owned()];
    world.restore(&RestoreRequest { only, name: Some("peek".to_owned()), ..copy("shop") }).await;
    assert_eq!(world.state("peek").await, "postgres=old jobs=0");

    api.delete_app("shop").await.unwrap();
    assert_eq!(world.admin.api().deleted_in_backups().await.unwrap()[0].name, "shop");
    assert!(
        world.admin.api().stored_backups(RestoreKind::App, "shop").await.unwrap()[0].is_deleted
    );
    let refused = world.admin.api().start_restore(&replace("shop", &[])).await.unwrap_err();
    assert_has(&refused.to_string(), "omit --replace");
    api.delete_app("shop-restored").await.unwrap();
    world.restore(&RestoreRequest { with: RestoreSetting::ALL.to_vec(), ..copy("shop") }).await;
    assert_eq!(world.state("shop").await, "web:/data=old postgres=old mysql=old jobs=1");
    assert_eq!(
        domains(&world, "shop").await,
        ["shop.example.com".to_owned(), format!("shop.{DOMAIN}")]
    );
    assert_eq!(world.count("drains").await, 1);
    assert_eq!(world.count("schedules WHERE NOT is_paused").await, 1);

    // The app in the backup is now a deleted one with the same name.
    world.write("shop", "mysql", "new").await;
    world.restore(&replace("shop", &["mysql"])).await;
    assert_eq!(world.state("shop").await, "web:/data=old postgres=old mysql=old jobs=1");
}

#[tokio::test]
async fn a_copy_keeps_maintenance_mode_and_a_redirect_to_a_restricted_domain() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    let route = json!({"type": "http", "domain": "shop.test", "service": "shop-web", "drain_backends": true,
        "settings": {"allow": ["192.0.2.0/24"]}});
    world.post("/apps/shop/routes", &route.to_string()).await.ok();
    world
        .sql(&format!("UPDATE routes SET redirect_to = 'shop.test' WHERE domain = 'shop.{DOMAIN}'"))
        .await;
    world.put("/apps/shop/maintenance", r#"{"enabled": true}"#).await.ok();
    world.back_up().await;
    assert_has(&world.restore(&copy("shop")).await, "shop-restored is in maintenance mode");
    let routes = world.api().app_routes("shop-restored").await.unwrap();
    let [route] = routes.as_slice() else { panic!("{routes:?}") };
    assert_eq!(route.redirect_to.as_deref(), Some("shop.test"));
    assert!(route.maintenance.is_some());
}

#[tokio::test]
async fn replaced_data_is_kept_and_the_rest_is_untouched() {
    let world = World::start().await;
    world.shop("shop", &["postgres", "mysql"]).await;
    world.back_up().await;
    world.patch("/apps/shop/env", r#"{"set": {"COLOR": "blue"}}"#).await.ok();
    world.settle("shop").await;
    world.write_files("shop", "new").await;
    for provider in ["postgres", "mysql"] {
        world.write("shop", provider, "new").await;
    }
    let old = world.connect("shop", "postgres").await.unwrap();

    world.restore(&replace("shop", &["postgres"])).await;
    assert_eq!(world.state("shop").await, "web:/data=new postgres=old mysql=new jobs=1");
    let removed = world.admin.get("/providers/postgres/removed-resources").await.body;
    assert_has(&removed, &old.id);

    world.restore(&replace("shop", &["web:/data/"])).await;
    assert_eq!(world.state("shop").await, "web:/data=old postgres=old mysql=new jobs=1");
    assert_eq!(world.count("volumes WHERE kept_until > now() + interval '6 days'").await, 1);
    assert_eq!(world.env("shop").await["COLOR"], "blue");

    // The database in the backup is no longer the app's, and a quota has no capacity for another one.
    world.sql("UPDATE teams SET max_databases = 2").await;
    world.write("shop", "postgres", "new").await;
    world.restore(&replace("shop", &[])).await;
    assert_eq!(world.state("shop").await, "web:/data=old postgres=old mysql=old jobs=1");
    assert_eq!(world.env("shop").await["COLOR"], "red\t\\\n");
    assert_eq!(world.api().app_resources("shop").await.unwrap().len(), 2);
    assert_has(
        world.release("shop").await["description"].as_str().unwrap(),
        "Restore the backup of",
    );

    world.sql("UPDATE teams SET max_databases = NULL").await;
    let (api, name) = (world.api(), Some("NEWER".to_owned()));
    let add = OperationRequest { name, ..OperationRequest::new(OperationKind::Add, "postgres") };
    api.follow_operation(api.start_operation("shop", &add).await.unwrap(), |_| {}).await.unwrap();
    let newer = world.env("shop").await["NEWER_URL"].clone();
    world.restore(&replace("shop", &[])).await;
    assert_eq!(world.env("shop").await["NEWER_URL"], newer);

    // The newer one does not count as the successor of a removed one.
    let own = world.connect("shop", "postgres").await.unwrap().id;
    let attached = api.app_resources("shop").await.unwrap();
    let resource = attached.into_iter().find(|it| it.external_id == own).unwrap().id;
    let remove =
        OperationRequest { resource, ..OperationRequest::new(OperationKind::Remove, "postgres") };
    let started = api.start_operation("shop", &remove).await.unwrap();
    assert_eq!(api.follow_operation(started, |_| {}).await.unwrap().error, None);
    world.restore(&replace("shop", &[])).await;
    assert_eq!(world.env("shop").await["NEWER_URL"], newer);
    assert_eq!(world.state("shop").await, "web:/data=old postgres=old mysql=old jobs=1");
}

#[tokio::test]
async fn a_database_from_the_shared_server_is_restored_on_its_teams() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    let (api, name) = (world.api(), Some("SECOND".to_owned()));
    let add = OperationRequest { name, ..OperationRequest::new(OperationKind::Add, "postgres") };
    let added = api.start_operation("shop", &add).await.unwrap();
    let second = api.follow_operation(added, |_| {}).await.unwrap().resource.unwrap();
    let external_id = api.resource("postgres", &second).await.unwrap().external_id;
    world.provider("postgres").set_data(&external_id, b"second");
    world.back_up().await;
    let mut before = world.env("shop").await;

    let (_, server) = world.team_server("sales", "17").await;
    world.restore(&replace("shop", &[second.as_str()])).await;
    let (mut after, restored) = (world.env("shop").await, server.databases().remove(0));
    assert_eq!(restored.data, b"second");
    let alias = controller_api::resource_alias("postgres", &restored.id);
    let login = format!("{}@leader.{alias}.discoverd:", restored.password);
    assert_has(&after.remove("SECOND_URL").unwrap(), &login);
    // The default database is still on the shared server.
    before.remove("SECOND_URL");
    assert_eq!(after, before);
}

#[tokio::test]
async fn no_text_of_a_copy_opens_a_database_of_the_original() {
    let world = World::start().await;
    world.shop("shop", &["postgres", "mysql"]).await;
    let (api, path, old) = (world.api(), "/etc/shop.conf", world.env("shop").await);
    let urls = format!("{} {}", old["DATABASE_URL"], old["MYSQL_URL"]);
    let hidden = json!({"write_only": {"HIDDEN": format!("--url={}", old["DATABASE_URL"])}});
    world.patch("/apps/shop/env", &hidden.to_string()).await.ok();
    world.settle("shop").await;
    let mut release = Release { id: None, ..api.app_release("shop").await.unwrap() };
    let content = urls.clone().into_bytes();
    files::set(
        &mut release,
        &ReleaseFile { path: path.to_owned(), content, ..ReleaseFile::default() },
    );
    release.processes.get_mut("web").unwrap().args = vec![urls.clone()];
    let id = world.post("/releases", &json!(release).to_string()).await.field("id");
    world.put("/apps/shop/release", &json!({"id": id}).to_string()).await.ok();
    let schedule = json!({"schedule": "@yearly", "command": format!("sync {urls}")});
    world.post("/apps/shop/schedules", &schedule.to_string()).await.ok();
    world.back_up().await;

    let resources = api.provider_resources("postgres").await.unwrap();
    let own = resources.iter().find(|it| it.env["PGPASSWORD"] == old["PGPASSWORD"]).unwrap();
    let short = controller_api::short_id(own.id.as_ref().unwrap().as_str()).to_owned();
    world.restore(&RestoreRequest { only: vec![short], ..copy("shop") }).await;
    let release = api.app_release("shop-restored").await.unwrap();
    let url = &release.env["DATABASE_URL"];
    let file = String::from_utf8(files::get(&release, path).unwrap().content).unwrap();
    let command = api.schedules("shop-restored").await.unwrap().remove(0).settings.command;
    for text in [&file, &release.processes["web"].args[0], &command] {
        assert_has(text, url);
        assert!(!text.contains(&old["PGPASSWORD"]) && !text.contains(&old["MYSQL_PWD"]), "{text}");
    }
    world.turn_encryption_off().await;
    assert_eq!(world.count(&format!("write_only_values WHERE value = '--url={url}'")).await, 1);
}

#[tokio::test]
async fn a_schedule_follows_its_replaced_database() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    let command = async || format!("dump {}", world.env("shop").await["DATABASE_URL"]);
    let schedule = json!({"schedule": "@yearly", "command": command().await});
    world.post("/apps/shop/schedules", &schedule.to_string()).await.ok();
    world.back_up().await;

    for only in [&[][..], &["postgres"][..]] {
        world.restore(&replace("shop", only)).await;
        let schedules = world.api().schedules("shop").await.unwrap();
        let commands = Vec::from_iter(schedules.into_iter().map(|it| it.settings.command));
        assert_eq!(commands, [command().await]);
        assert_eq!(world.count("schedules WHERE NOT is_paused").await, 1);
    }
}

#[tokio::test]
async fn a_restored_cluster_uses_the_backups_of_the_clusters_before_it() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    let set_ids = async |ids: serde_json::Value| {
        world
            .sql(&format!("UPDATE apps SET meta = meta || '{ids}' WHERE name = 'controller'"))
            .await;
    };
    let listed = async || world.api().stored_backups(RestoreKind::App, "shop").await.unwrap().len();
    world.back_up().await;
    world.backups.rename("first");
    assert_eq!(listed().await, 0);

    // The backup is an hour old, so the original made it after a restore of two hours ago.
    let now = chrono::Utc::now().timestamp();
    for (restored_at, count) in [(now - 7200, 0), (now, 1)] {
        let former = format!("first@{restored_at} second@{now}");
        set_ids(json!({"flynn-cluster-id": "third", "flynn-former-cluster-ids": former})).await;
        assert_eq!(listed().await, count);
    }
    world.restore(&copy("shop")).await;
}

#[tokio::test]
async fn a_volume_that_would_be_empty_or_unused_is_reported() {
    let mut world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.add_volume("shop", "'unused', '', ''").await;
    world.back_up().await;
    assert_has(
        &world.run(&replace("shop", &["unused"])).await.error.unwrap(),
        "no current release mounts",
    );

    world.edit_volumes = |all| drop(all.pop());
    world.back_up().await;
    assert_has(&world.run(&copy("shop")).await.error.unwrap(), "removed during the backup");
    assert_eq!(world.count("apps").await, 2);

    world.edit_volumes = |all| {
        all.iter_mut()
            .for_each(|it| it.error = Some("the backup was made without volumes".to_owned()));
    };
    world.back_up().await;
    assert_has(&world.restore(&copy("shop")).await, "web:/data of app shop is not in the backup");
    assert_eq!(world.state("shop-restored").await, "postgres=old jobs=1");
}

#[tokio::test]
async fn a_copy_uses_its_own_services_and_no_shared_variable_of_a_database() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    let url = &world.env("shop").await["DATABASE_URL"];
    world
        .sql(&format!(
            "INSERT INTO shared_variables (id, team, name, value, write_only) VALUES \
             (gen_random_uuid(), 'sales', 'DSN', '{url}', false), (gen_random_uuid(), 'sales', 'KEY', 'k', true)"
        ))
        .await;
    let set =
        json!({"HOSTS": "leader.shop-web.discoverd myshop-web.discoverd -hshop-web.discoverd"});
    let change = json!({"set": set, "shared": {"DSN": "DSN", "KEY": "KEY"}});
    world.patch("/apps/shop/env", &change.to_string()).await.ok();
    world.settle("shop").await;
    world.back_up().await;

    let messages = world.restore(&copy("shop")).await;
    assert_has(&messages, "DSN of shop-restored no longer refers");
    assert!(!messages.contains("one by one"), "{messages}");
    let env = world.env("shop-restored").await;
    assert_eq!(
        env["HOSTS"],
        "leader.shop-restored-web.discoverd myshop-web.discoverd -hshop-restored-web.discoverd"
    );
    assert_eq!(env["DSN"], env["DATABASE_URL"]);
    let uses = world.get("/apps/shop-restored/shared-env").await.ok();
    assert_eq!((uses.as_array().unwrap().len(), &uses[0]["name"]), (1, &json!("KEY")));
    assert_ne!(uses[0]["outdated"], true);
}

#[tokio::test]
async fn a_failed_restore_changes_nothing() {
    let mut world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.edit_volumes = |all| {
        all[0].warnings.push("/db changed while it was read: its copy may mix versions".to_owned())
    };
    world.back_up().await;
    world.write_files("shop", "new").await;
    let fails = async |request: RestoreRequest, part: &str| {
        assert_has(&world.run(&request).await.error.unwrap(), part);
        assert_eq!(world.state("shop").await, "web:/data=new postgres=old jobs=1");
        assert_eq!(
            (world.count("apps").await, world.provider("postgres").databases().len()),
            (2, 1)
        );
    };
    fails(replace("shop", &[]), "--allow-inconsistent").await;
    fails(replace("shop", &["redis"]), "web:/data").await;
    let allowed = |request: RestoreRequest| RestoreRequest { allow_inconsistent: true, ..request };
    world.sql("UPDATE teams SET max_databases = 1").await;
    fails(allowed(copy("shop")), "database quota").await;
    world.provider("postgres").fail_next(Call::Restore, ApiError::validation_plain("bad dump"));
    fails(allowed(replace("shop", &[])), "bad dump").await;
    let early = Some(Timestamp(chrono::Utc::now() - chrono::TimeDelta::days(1)));
    let refused = world.api().start_restore(&RestoreRequest { from: early, ..copy("shop") }).await;
    assert_has(&refused.unwrap_err().to_string(), "the oldest is from");

    let mut damaged = world.archive(1000).await;
    damaged[2000] ^= 1;
    world.store(damaged, false).await;
    fails(replace("shop", &["postgres"]), "damaged").await;
    world.back_up().await;
    assert_has(&world.restore(&allowed(replace("shop", &["web:/data"]))).await, "may be corrupt");
}

#[tokio::test]
async fn an_encrypted_backup_needs_an_identity_that_is_never_stored() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.turn_encryption_off().await;
    let identity = Identity::generate();
    let mut file = Encryptor::new(&[identity.recipient()], Vec::new()).unwrap();
    // The records are in the second block.
    file.write_all(&world.archive(8 << 20).await).unwrap();
    world.store(file.finish().unwrap(), true).await;
    let api = world.admin.api();
    assert!(api.stored_backups(RestoreKind::App, "shop").await.unwrap()[0].needs_identity);
    let with = |identity: Option<String>| RestoreRequest { identity, ..copy("shop") };
    let wrong = Identity::generate().expose();
    for (given, part) in
        [(None, "is required"), (Some(wrong), "does not open"), (Some("x".to_owned()), "invalid")]
    {
        assert_has(&api.start_restore(&with(given)).await.unwrap_err().to_string(), part);
    }

    let pause = world.provider("postgres").pause_before(Call::Restore);
    let started = api.start_restore(&with(Some(identity.expose()))).await.unwrap();
    pause.reached().await;
    assert!(!crate::encrypted_columns::dump(&world).contains("AGE-SECRET-KEY"));
    assert_eq!(api.start_restore(&with(Some(identity.expose()))).await.unwrap().id, started.id);
    drop(pause);
    assert_eq!(follow(&api, started).await.error, None);
    assert_eq!(world.state("shop-restored").await, "web:/data=old postgres=old jobs=1");
    assert_eq!(world.count("restores WHERE progress IS NOT NULL").await, 0);

    world.sql(&format!("UPDATE backup_schedule SET drill_key = '{}'", identity.expose())).await;
    world.restore(&replace("shop", &["postgres"])).await;
}

const STACK: &str = "
services:
  db: {image: 'store:1', volumes: ['data:/var/lib/store']}
  web: {image: 'shop:1', ports: ['8080:80'], volumes: ['data:/data:ro'], depends_on: [db]}
volumes:
  data:
";

async fn compose(world: &World, request: ComposeRequest) {
    let api = world.admin.api();
    let digest = Some(api.plan_compose("stack", &request).await.unwrap().digest);
    let mut operation =
        api.start_compose("stack", &ComposeRequest { digest, ..request }).await.unwrap();
    while operation.status == OperationStatus::Running {
        operation = api.await_compose_progress(&operation).await.unwrap();
    }
    assert_eq!(operation.error, None);
}

#[tokio::test]
async fn a_project_is_copied_replaced_and_restored_after_its_deletion() {
    let world = World::start().await;
    let _builder = FakeBuilder::start(&world).await;
    let files = [("compose.yaml".to_owned(), ComposeFile::new(STACK))].into();
    compose(&world, ComposeRequest::up(ComposeSource { files, ..ComposeSource::default() })).await;
    world.add_volume("stack-db", "'data', '', ''").await;
    world.sql("UPDATE apps SET deploy_timeout = 77 WHERE name = 'stack-web'").await;
    world.back_up().await;
    world.write_files("stack-db", "new").await;
    let request = RestoreRequest::new(RestoreKind::Project, "stack");
    let state = async |project: &str| {
        let (db, web) = (format!("{project}-db"), format!("{project}-web"));
        assert_eq!(world.get(&format!("/apps/{web}")).await.ok()["deploy_timeout"], 77);
        let mount = world.release(&web).await["processes"]["web"]["volumes"][0]["app"].take();
        assert_eq!(mount, world.get(&format!("/apps/{db}")).await.field("id"));
        assert_eq!(domains(&world, &web).await, [format!("{web}.{DOMAIN}")]);
        format!("{},{}", world.state(&db).await, world.state(&web).await)
    };

    world.restore(&request).await;
    assert_eq!(state("stack-restored").await, "data=old jobs=1, jobs=1");
    assert_eq!(state("stack").await, "data=new jobs=1, jobs=1");

    world.api().delete_app("stack-web").await.unwrap();
    world.restore(&RestoreRequest { replace: true, ..request.clone() }).await;
    assert_eq!(state("stack").await, "data=old jobs=1, jobs=1");

    let delete = ["db", "web"].map(str::to_owned).into();
    compose(&world, ComposeRequest { delete, ..ComposeRequest::new(ComposeAction::Down) }).await;
    world.restore(&request).await;
    assert_eq!(state("stack").await, "data=old jobs=1, jobs=1");
}

#[tokio::test]
async fn a_service_that_was_stopped_in_the_backup_is_not_started() {
    let world = World::start().await;
    let _builder = FakeBuilder::start(&world).await;
    let yaml = "services: {web: {image: 'shop:1'}, worker: {image: 'shop:1'}}";
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
    compose(&world, ComposeRequest::up(ComposeSource { files, ..ComposeSource::default() })).await;
    let release = world.release("stack-worker").await["id"].take();
    let formation = format!("/apps/stack-worker/formations/{}", release.as_str().unwrap());
    world.put(&formation, r#"{"processes": {"web": 0}}"#).await.ok();
    world.back_up().await;

    let messages = world.restore(&RestoreRequest::new(RestoreKind::Project, "stack")).await;
    assert_has(&messages, "`flynn compose -p stack-restored start worker`");
    assert_eq!(world.state("stack-restored-web").await, " jobs=1");
    assert_eq!(world.state("stack-restored-worker").await, " jobs=0");
}

#[tokio::test]
async fn a_project_keeps_the_managed_database_that_a_restore_gives_it() {
    let world = World::start().await;
    let _builder = FakeBuilder::start(&world).await;
    let yaml = "services: {cache: {image: 'redis:7'}, web: {image: 'shop:1', environment: ['URL=redis://cache']}}";
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
    let managed = ["cache".to_owned()].into();
    let up = ComposeRequest::up(ComposeSource { files, managed, ..ComposeSource::default() });
    compose(&world, up.clone()).await;
    let redis = world.provider("redis");
    redis.set_data(&redis.databases()[0].id, b"keys");
    world.back_up().await;
    let of_service = RestoreRequest { only: vec!["redis".to_owned()], ..copy("stack-web") };
    world.restore(&of_service).await;
    let url = &world.env("stack-web-restored").await["URL"];
    assert_ne!(*url, world.env("stack-web").await["URL"]);
    assert_eq!(world.connect("stack-web-restored", "redis").await.unwrap().data, b"keys");
    let error = world.run(&replace("stack-web", &["redis"])).await.error.unwrap();
    assert_has(&error, "restore it with `flynn backup -p stack restore --replace --only redis`");
    for only in [Vec::new(), vec!["redis".to_owned()]] {
        let before = world.env("stack-web").await;
        let request = RestoreRequest::new(RestoreKind::Project, "stack");
        world.restore(&RestoreRequest { replace: true, only, ..request }).await;
        let restored = world.env("stack-web").await;
        // The restored image has another ID than the revision's.
        let rollback =
            ComposeRequest { revision: Some(1), ..ComposeRequest::new(ComposeAction::Rollback) };
        let plan = world.api().plan_compose("stack", &rollback).await.unwrap();
        assert!(!plan.has_changes(), "{:#?}", plan.services);
        compose(&world, up.clone()).await;
        assert!(restored != before && restored == world.env("stack-web").await);
    }
}

#[tokio::test]
async fn an_app_is_restored_with_its_image_from_a_backup_of_1e8f4147() {
    let world = World::start().await;
    let builder = FakeBuilder::start(&world).await;
    let app = "2a99cbee-82d7-4494-ae21-36fc77d1de70";
    world
        .sql(&format!("INSERT INTO ownerships VALUES ('app', '{app}', 'shop', 'sales', now())"))
        .await;
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/1e8f4147/backup.tar");
    world.store(std::fs::read(file).unwrap(), false).await;
    // That team only had the same name.
    assert_has(&world.run(&copy("shop")).await.error.unwrap(), "another team");

    world
        .sql("UPDATE teams SET created_at = '2026-12-31 08:07:54.199688+00' WHERE name = 'sales'")
        .await;
    assert_has(&world.restore(&copy("shop")).await, "one by one");
    let dump = world.connect("shop", "postgres").await.unwrap().data;
    assert_has(&String::from_utf8_lossy(&dump), "PostgreSQL database dump complete");
    assert_eq!(world.api().persistent_volumes("shop").await.unwrap()[0].label(), "web:/data");
    let mut sizes = Vec::from_iter(builder.blobs().iter().map(|blob| blob.len()));
    sizes.sort_unstable();
    assert_eq!(sizes, [334, 678, 4096]);
}

#[tokio::test]
async fn another_app_of_the_team_consents_to_the_incomplete_restore_of_a_deleted_one() {
    let world = World::start().await;
    let api = world.api();
    world.shop("shop", &["mysql"]).await;
    world.back_up().await;
    world.provider("mysql").omit("the trigger audit");
    let refusal = async || world.run(&copy("shop")).await.error.unwrap();
    assert_has(&refusal().await, "`flynn -a shop consent add incomplete-restore`");

    api.delete_app("shop").await.unwrap();
    assert_has(&refusal().await, "`flynn create --team sales restore-consent`");
    world.team_app("sales", "blog").await;
    assert_has(&refusal().await, "`flynn -a blog consent add incomplete-restore shop`");
    api.add_consent("blog", controller_api::Risk::IncompleteRestore, "shop").await.unwrap();
    world.restore(&copy("shop")).await;
    assert_eq!(world.state("shop").await, "web:/data=old mysql=old jobs=1");
    assert!(api.consents("blog").await.unwrap().is_empty());
}
