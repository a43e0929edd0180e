//! A copy does not fill the original's database server, use the original's database, or publish what the original protects.

use controller_api::{
    ComposeAction, ComposeFile, ComposeRequest, ComposeSource, OperationKind, OperationRequest,
    RestoreKind, RestoreRequest, RestoreSetting, RouteSummary,
};
use fixture::{Call, DOMAIN, FakeBuilder};
use serde_json::json;

use super::compose;
use super::world::{World, assert_has, copy, follow, replace};

/// The archive of a volume with one file.
fn volume_with(content: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("config.php"), content).unwrap();
    let mut archive = Vec::new();
    let root = std::fs::File::open(directory.path()).unwrap();
    kit_archive::back_up(root, &mut archive, |_, _| {}).unwrap();
    archive
}

async fn jobs(world: &World, app: &str) -> u32 {
    let formations = world.api().formations(app).await.unwrap();
    formations.iter().flat_map(|it| it.processes.iter().flatten()).map(|(_, count)| *count).sum()
}

#[tokio::test]
async fn a_load_that_does_not_fit_is_removed_and_not_retried() {
    let world = World::start().await;
    world.shop("shop", &["mysql"]).await;
    world.back_up().await;
    let provider = world.provider("mysql");
    let api = world.admin.api();

    provider.set_usable_space(2);
    assert_has(&world.run(&copy("shop")).await.error.unwrap(), "the data needs about 1MB");
    let resource = api.app_resources("shop").await.unwrap().remove(0).id;
    let fork = OperationRequest { resource, ..OperationRequest::new(OperationKind::Fork, "mysql") };
    api.create_app(&controller_api::App { name: "staging".to_owned(), ..Default::default() })
        .await
        .unwrap();
    let fork = api.start_operation("staging", &fork).await.unwrap();
    let fork = api.follow_operation(fork, |_| {}).await.unwrap();
    assert_has(&fork.error.unwrap(), "the data needs about 1MB");

    provider.set_usable_space(1 << 20);
    let loading = provider.pause_before(Call::Restore);
    let restore = api.start_restore(&copy("shop")).await.unwrap();
    loading.reached().await;
    provider.set_usable_space(0);
    let restore = follow(&api, restore).await;
    assert_has(restore.error.as_ref().unwrap(), "the load was stopped");
    assert!(restore.messages.iter().all(|it| !it.text.contains("Retrying")), "{restore:?}");
    assert_eq!(provider.databases().len(), 1);
    assert_eq!(world.state("shop").await, "web:/data=old mysql=old jobs=1");
}

#[tokio::test]
async fn an_app_with_the_password_in_a_file_is_not_started_as_a_copy() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.post("/apps/shop/schedules", r#"{"schedule": "@yearly", "command": "purge"}"#).await.ok();
    let password = world.connect("shop", "postgres").await.unwrap().password;
    world.write_files("shop", volume_with(&format!("'dbpassword' => '{password}'"))).await;
    world.back_up().await;
    let file = r#"the file "config.php" in volume web:/data of app shop contains the password"#;

    let with = vec![RestoreSetting::Schedules];
    let messages = world.restore(&RestoreRequest { with, ..copy("shop") }).await;
    assert_has(&messages, file);
    assert_has(&messages, "start it with `flynn -a shop-restored scale web=1`");
    assert!(!messages.contains(&password));
    assert_eq!(jobs(&world, "shop-restored").await, 0);
    assert!(world.api().schedules("shop-restored").await.unwrap()[0].settings.paused);
    assert_has(&world.state("shop-restored").await, &password);
    let promotion = world.post("/apps/shop-restored/promote", r#"{"from": "shop"}"#).await;
    assert_eq!(promotion.status, 200);
    world.settle("shop-restored").await;
    assert_has(&world.release("shop-restored").await["description"].to_string(), "Promote");
    assert_eq!(jobs(&world, "shop-restored").await, 0);

    // The database keeps its password if only the files are replaced.
    assert!(!world.restore(&replace("shop", &["web:/data"])).await.contains(file));
    let messages = world.restore(&replace("shop", &[])).await;
    assert_has(&messages, file);
    assert_has(&messages, "the restored database has new credentials");
    assert_eq!(jobs(&world, "shop").await, 1);

    let api = world.admin.api();
    let resource = api.app_resources("shop").await.unwrap().remove(0).id;
    let rotate =
        OperationRequest { resource, ..OperationRequest::new(OperationKind::Rotate, "postgres") };
    let rotate = api.start_operation("shop", &rotate).await.unwrap();
    let rotate = api.follow_operation(rotate, |_| {}).await.unwrap();
    assert_has(&format!("{:?}", rotate.messages), "the volumes of shop keep the old password");

    world.write_files("shop", volume_with("no secret")).await;
    world.back_up().await;
    world.restore(&RestoreRequest { name: Some("clean".to_owned()), ..copy("shop") }).await;
    assert_eq!(jobs(&world, "clean").await, 1);
}

#[tokio::test]
async fn a_project_with_the_password_in_a_file_is_started_only_on_request() {
    let world = World::start().await;
    let _builder = FakeBuilder::start(&world).await;
    let yaml = "
services:
  cache: {image: 'redis:7'}
  web: {image: 'shop:1', environment: ['URL=redis://cache'], volumes: ['data:/data']}
  worker: {image: 'shop:1'}
volumes:
  data:
";
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml))].into();
    let managed = ["cache".to_owned()].into();
    compose(
        &world,
        ComposeRequest::up(ComposeSource { files, managed, ..ComposeSource::default() }),
    )
    .await;
    let redis = world.provider("redis");
    let original = redis.databases().remove(0);
    redis.set_data(&original.id, b"keys");
    world.add_volume("stack-web", "'data', '', ''").await;
    world.write_files("stack-web", volume_with(&original.password)).await;
    world.back_up().await;

    let messages = world.restore(&RestoreRequest::new(RestoreKind::Project, "stack")).await;
    assert_has(&messages, "`flynn compose -p stack-restored rollback 1`");
    let apps = ["stack-restored-web", "stack-restored-worker"];
    for app in apps {
        assert!(world.api().jobs(app).await.unwrap().is_empty());
    }

    let api = world.admin.api();
    let request =
        ComposeRequest { revision: Some(1), ..ComposeRequest::new(ComposeAction::Rollback) };
    let digest = Some(api.plan_compose("stack-restored", &request).await.unwrap().digest);
    let request = ComposeRequest { digest, ..request };
    let mut operation = api.start_compose("stack-restored", &request).await.unwrap();
    while operation.status == controller_api::OperationStatus::Running {
        operation = api.await_compose_progress(&operation).await.unwrap();
    }
    assert_eq!(operation.error, None);
    for app in apps {
        assert_eq!(jobs(&world, app).await, 1);
    }
    assert!(!world.env(apps[0]).await["URL"].contains(&original.password));
}

#[tokio::test]
async fn a_project_copy_has_no_route_that_the_original_restricts_or_lacks() {
    let world = World::start().await;
    let _builder = FakeBuilder::start(&world).await;
    let yaml = format!(
        "
services:
  admin: {{image: 'shop:1', ports: ['80', '3022:22', '3023:23'], x-flynn: {{ports: {{80: http, 22: tcp, 23: tcp}}}}}}
  api: {{image: 'shop:1', expose: [80], x-flynn: {{domains: [stack-web.{DOMAIN}/api]}}}}
  blog: {{image: 'shop:1', expose: [80], x-flynn: {{domains: [blog.test]}}}}
  web: {{image: 'shop:1', ports: ['80'], x-flynn: {{ports: {{80: http}}}}}}
"
    );
    let files = [("compose.yaml".to_owned(), ComposeFile::new(yaml.as_str()))].into();
    compose(&world, ComposeRequest::up(ComposeSource { files, ..ComposeSource::default() })).await;
    for (app, domain, path) in [("admin", "admin.test", "/"), ("blog", "blog.test", "/drafts/")] {
        let route = json!({"type": "http", "domain": domain, "path": path, "drain_backends": true,
            "service": format!("stack-{app}-web-80"), "settings": {"allow": ["192.0.2.0/24"]}});
        world.post(&format!("/apps/stack-{app}/routes"), &route.to_string()).await.ok();
    }
    world
        .sql(&format!(
            "UPDATE routes SET settings = (SELECT settings FROM routes WHERE domain = 'admin.test') WHERE path = '/api/'; \
             DELETE FROM routes WHERE domain = 'stack-admin.{DOMAIN}' OR service = 'stack-admin-web-22'"
        ))
        .await;
    world.back_up().await;
    let routes = async |project: &str| {
        let mut lines = Vec::new();
        for service in ["admin", "api", "blog", "web"] {
            for route in world.api().app_routes(&format!("{project}-{service}")).await.unwrap() {
                let is_restricted = route.settings.as_ref().is_some_and(|it| it.restricts_access());
                let site = match route.port {
                    0 => RouteSummary::from(&route).to_string().replace(DOMAIN, "CLUSTER"),
                    _ => route.service,
                };
                lines.push(format!(
                    "{service}: {site}{}",
                    if is_restricted { " locked" } else { "" }
                ));
            }
        }
        lines.sort();
        lines
    };
    let request = |name: &str| RestoreRequest {
        name: Some(name.to_owned()),
        ..RestoreRequest::new(RestoreKind::Project, "stack")
    };

    // A certificate has turned on the redirect since the backup, which restricts nobody.
    world.sql(r#"UPDATE routes SET settings = settings || '{"https_redirect": true}'"#).await;
    world.restore(&request("a")).await;
    assert_eq!(
        routes("a").await,
        [
            "admin: a-admin-web-23",
            "api: a-web.CLUSTER/api locked",
            "blog: a-blog.CLUSTER",
            "blog: a-blog.CLUSTER/drafts locked",
            "web: a-web.CLUSTER",
        ]
    );

    // The service of the restricted path is not the one that serves its domain.
    let api = world.api();
    let mut route = api.app_routes("stack-api").await.unwrap().remove(0);
    route.settings.as_mut().unwrap().allow.push("198.51.100.0/24".parse().unwrap());
    let path = format!("/apps/stack-api/routes/{}", route.full_id().unwrap());
    world.put(&path, &json!(route).to_string()).await.ok();
    assert_has(&world.restore(&request("locked")).await, "restricted after the backup");
    assert_eq!(routes("locked").await, [""; 0]);

    world.sql("DELETE FROM routes").await;
    world.restore(&RestoreRequest { with: vec![RestoreSetting::Domains], ..request("b") }).await;
    assert_eq!(
        routes("b").await,
        [
            "admin: admin.test locked",
            "admin: b-admin-web-23",
            "api: b-web.CLUSTER/api locked",
            "blog: blog.test",
            "blog: blog.test/drafts locked",
            "web: b-web.CLUSTER",
        ]
    );
    assert_has(&world.release("b-admin").await["processes"].to_string(), "b-admin-web-80");
}

#[tokio::test]
async fn a_copy_gets_no_route_if_the_original_was_restricted_after_the_backup() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    world.back_up().await;
    let api = world.api();
    let is_withheld = async |name: &str| {
        let request = RestoreRequest { name: Some(name.to_owned()), ..copy("shop") };
        assert_has(&world.restore(&request).await, "restricted after the backup");
        api.app_routes(name).await.unwrap().is_empty()
    };
    let mut route = world.get("/apps/shop/routes").await.ok()[0].take();
    let path = format!("/apps/shop/routes/http/{}", route["id"].as_str().unwrap());
    route["settings"] = json!({"allow": ["192.0.2.0/24"]});
    world.put(&path, &route.to_string()).await.ok();
    assert!(is_withheld("restricted").await);
    world.delete(&path).await;
    assert!(is_withheld("unrouted").await);
}
