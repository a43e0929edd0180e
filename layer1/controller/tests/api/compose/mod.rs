//! Compose projects: plans, operations and revisions, with a fake builder.

mod bases;
mod data;
mod deleted;
mod directories;
mod drift;
mod failures;
mod imports;
mod interruptions;
mod privacy;
mod rights;
mod sources;
mod startup;
mod world;

use controller_api::{
    ComposeAction, ComposeDomain, ComposeFile, ComposeRequest, ComposeSource, files, host_aliases,
};
use fixture::FakeBuilder;
use serde_json::json;

use self::world::{SHOP, World, changes, down, refusals, source, steps, up};

#[tokio::test]
async fn up_changes_only_what_differs_and_rollback_returns() {
    let world = World::start().await;
    let api = world.api();
    let plan = world.plan(&up(SHOP)).await;
    assert_eq!(changes(&plan), "create db, create migrate, create web");
    assert_eq!(
        world.count("apps").await + world.count("groups").await,
        0,
        "a plan changes nothing"
    );

    let first = world.apply(&up(SHOP)).await;
    let at = |step: &str| steps(&first).iter().position(|it| it == step).expect(step);
    assert!(at("db: Deployed") < at("migrate: Running once"));
    assert!(at("migrate: Completed") < at("web: Deploying v1"));
    assert_eq!((world.builder.built().len(), world.host.jobs().len()), (2, 1));
    let project = api.compose_project("shop").await.unwrap();
    let urls = Vec::from_iter(project.services.iter().flat_map(|it| it.urls.clone()));
    assert_eq!(urls, ["http://shop-web.example.test"]);
    let (db, web) = (world.current("db").await, world.current("web").await);
    assert_eq!(api.app_routes("shop-web").await.unwrap()[0].service, web.processes["web"].service);
    let mount = &web.processes["web"].volumes[0];
    assert_eq!((&mount.name[..], mount.read_only), ("data", true));
    assert_eq!(mount.app, db.app_id.as_ref().unwrap().as_str());
    assert_eq!(api.app("shop-db").await.unwrap().group.unwrap().names, ["db"]);

    assert_eq!(changes(&world.plan(&up(SHOP)).await), "");
    let again = world.apply(&up(SHOP)).await;
    assert_eq!((steps(&again), again.revision), (Vec::new(), Some(1)));

    let change = json!({"set": {"BY_HAND": "1"}}).to_string();
    world.patch("/apps/shop-web/env", &change).await.ok();
    world.settle("shop-web").await;
    let second = SHOP.replace("shop:1", "shop:2").replace("COLOR: red", "SIZE: big");
    let second = second.replace("    ports:", "    deploy: {replicas: 2}\n    ports:");
    assert_eq!(changes(&world.plan(&up(&second)).await), "update migrate, update web");
    assert_eq!(world.apply(&up(&second)).await.revision, Some(2));
    let env = world.env("shop-web").await;
    assert_eq!(Vec::from_iter(env.keys()), ["BY_HAND", "PASSWORD", "SIZE"]);
    assert_eq!((world.counts().await["web"], world.host.jobs().len()), (2, 2));
    assert_eq!(world.current("db").await.id, db.id);

    let back = world.apply(&ComposeRequest::new(ComposeAction::Rollback)).await;
    let restored = world.current("web").await;
    assert_eq!((back.revision, &restored.artifacts), (Some(3), &web.artifacts));
    assert_eq!(Vec::from_iter(restored.env.keys()), ["BY_HAND", "COLOR", "PASSWORD"]);
    assert_eq!(world.counts().await["web"], 1);
    assert_eq!((world.builder.built().len(), world.host.jobs().len()), (3, 2));
    assert_eq!(changes(&world.plan(&up(SHOP)).await), "");

    assert!(!crate::encrypted_columns::dump(&world).contains("hunter2"));
    world.turn_encryption_off().await;
    for table in ["compose_operations", "audit_entries"] {
        assert_eq!(world.count(&format!("{table} AS t WHERE t::text LIKE '%hunter2%'")).await, 0);
    }
}

#[tokio::test]
async fn down_keeps_data_until_it_is_named() {
    let world = World::start().await;
    let yaml = "
services:
  db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
  web:
    image: shop:1
    environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}
    ports: ['8080:80']
";
    let offers = world.plan(&up(yaml)).await.offers;
    assert_eq!((&offers[0].service[..], &offers[0].provider[..]), ("db", "postgres"));
    let managed = ["db".to_owned()].into();
    world.apply(&ComposeRequest::up(ComposeSource { managed, ..source(yaml) })).await;
    let (web, provider) = (world.current("web").await, world.provider("postgres"));
    assert!(web.env["URL"].contains(&provider.databases()[0].password), "{:?}", web.env);
    assert_eq!(host_aliases::all(&web)["db"], "PGHOST");
    assert_eq!(changes(&world.plan(&up(yaml)).await), "", "the choice is kept");

    let plan = world.plan(&down(&[])).await;
    assert_eq!(changes(&plan), "stop web");
    assert_eq!(plan.deletable[0].data, ["postgres database"]);
    world.apply(&down(&[])).await;
    assert_eq!(world.counts().await["web"], 0);
    assert_eq!(changes(&world.plan(&up(yaml)).await), "update web");
    world.apply(&up(yaml)).await;
    assert_eq!((world.counts().await["web"], world.current("web").await.id), (1, web.id));

    let request = ComposeRequest { delete: ["db".to_owned()].into(), ..up(yaml) };
    assert!(refusals(&world.plan(&request).await).contains("the project still uses it"));
    assert_eq!(changes(&world.plan(&down(&["db", "web"])).await), "delete db, delete web");
    world.apply(&down(&["db", "web"])).await;
    assert!(provider.databases()[0].removed_at.is_some());
    assert_eq!(world.get("/compose/shop").await.status, 404);
    for rest in ["apps WHERE deleted_at IS NULL", "groups", "compose_revisions", "compose_services"]
    {
        assert_eq!(world.count(rest).await, 0, "{rest}");
    }
}

#[tokio::test]
async fn a_renamed_service_takes_over_the_domain_and_the_volume() {
    let world = World::start().await;
    let request = |name: &str| {
        let yaml = format!(
            "services:\n  {name}: {{image: 'shop:1', volumes: ['data:/data']}}\n  api: {{image: 'api:1'}}\nvolumes:\n  data:\n"
        );
        let domain = |service: &str, domain: &str| ComposeDomain {
            service: service.to_owned(),
            port: Some(80),
            domain: domain.to_owned(),
            strip_prefix: false,
        };
        let domains = vec![domain(name, "shop.example.com"), domain("api", "shop.example.com/api")];
        ComposeRequest::up(ComposeSource { domains, ..source(&yaml) })
    };
    world.apply(&request("old")).await;
    let mut route = world.api().app_routes("shop-old").await.unwrap().remove(0);
    route.certificate =
        serde_json::from_value(crate::route_uploads::pair("shop.example.com", 0)).unwrap();
    route.rate_limit = Some("5/s".to_owned());
    let before = world.api().update_route("shop-old", &route).await.unwrap();
    let plan = world.plan(&request("new")).await;
    assert_eq!((changes(&plan), plan.deletable.len()), ("create new, stop old".to_owned(), 0));
    let done = steps(&world.apply(&request("new")).await);
    let at = |step: &str| done.iter().position(|it| it == step).expect(step);
    assert!(at("old: Stopped") < at("new: Deploying v1"));
    let after = world.api().app_routes("shop-new").await.unwrap().remove(0);
    assert_eq!((after.certificate, after.rate_limit), (before.certificate, before.rate_limit));
    let services = world.api().compose_project("shop").await.unwrap().services;
    let shown = Vec::from_iter(services.iter().map(|it| (it.urls.join(" "), it.is_orphan)));
    let url = |url: &str| (url.to_owned(), false);
    assert_eq!(
        shown,
        [
            url("http://shop.example.com/api"),
            url("https://shop.example.com"),
            (String::new(), true)
        ]
    );
    let owner = &world.current("new").await.processes["web"].volumes[0].app;
    assert_eq!(owner, services[2].app_id.as_str());
    assert_eq!(
        (world.builder.built().len(), changes(&world.plan(&request("new")).await)),
        (2, String::new())
    );
}

#[tokio::test]
async fn drift_is_noticed_and_repaired() {
    let world = World::start().await;
    let api = world.api();
    let yaml = |variable: &str| {
        let web = format!(
            "{{image: 'shop:1', ports: ['8080:80', '3022:22'], environment: [{variable}=1]}}"
        );
        up(&format!("services:\n  web: {web}\n  worker: {{image: 'worker:1'}}\n"))
    };
    world.apply(&yaml("OLD")).await;
    let first = world.current("web").await;
    world.apply(&yaml("NEW")).await;
    api.deploy("shop-web", first.id.as_ref().unwrap()).await.unwrap();
    world.settle("shop-web").await;
    let route = api.app_routes("shop-web").await.unwrap().into_iter().find(|it| it.port == 3022);
    world.delete(&format!("/apps/shop-web/routes/tcp/{}", route.unwrap().id.unwrap())).await.ok();
    api.delete_app("shop-worker").await.unwrap();

    let plan = world.plan(&yaml("NEW")).await;
    assert_eq!(changes(&plan), "update web, create worker");
    let details = [
        "add route tcp:3022",
        "replace a release that was deployed outside the project",
        "return to the file's: variable NEW, variable OLD",
    ];
    assert_eq!(plan.services[0].details, details);
    world.apply(&yaml("NEW")).await;
    assert_eq!(Vec::from_iter(world.env("shop-web").await.into_keys()), ["NEW"]);
    assert_eq!(api.app_routes("shop-web").await.unwrap().len(), 2);
    assert_eq!(world.counts().await["worker"], 1);
    assert_eq!(changes(&world.plan(&yaml("NEW")).await), "");
}

#[tokio::test]
async fn a_built_service_gets_its_files_and_the_volumes_of_its_image() {
    let world = World::start().await;
    let digest =
        format!("sha256:{}", hex::encode(<sha2::Sha256 as sha2::Digest>::digest(b"context")));
    let volumes = json!(["/data/inside", "/html", "/tmp"]).to_string();
    world.builder.set_image(&digest, json!({"meta": {"image.volumes": volumes}}));
    let yaml = "
services:
  web:
    build: .
    volumes: [data:/data, themes:/html/themes, './app.conf:/etc/app.conf:ro']
volumes: {data: {}, themes: {}}
";
    let mut source =
        ComposeSource { contexts: [("web".to_owned(), digest)].into(), ..source(yaml) };
    source.files.insert("app.conf".to_owned(), ComposeFile::new("a=1"));
    let request = ComposeRequest::up(source.clone());
    assert_eq!(world.plan(&request).await.uploads, ["web"]);
    let error = world.api().start_compose("shop", &request).await.unwrap_err();
    assert!(error.to_string().contains("has not been uploaded"), "{error}");
    FakeBuilder::upload(&world.api(), "default", b"context").await;
    world.apply(&request).await;
    let first = world.current("web").await;
    assert_eq!(first.meta[controller_api::META_IMAGE], "shop-web");
    let paths = Vec::from_iter(first.processes["web"].volumes.iter().map(|it| &it.path));
    assert_eq!(paths, ["/data", "/html/themes", "/html"]);

    source.files.insert("app.conf".to_owned(), ComposeFile::new("a=2"));
    world.apply(&ComposeRequest::up(source.clone())).await;
    let second = world.current("web").await;
    assert_eq!(files::get(&second, "/etc/app.conf").unwrap().content, b"a=2");
    let names = |release: &controller_api::Release| {
        std::collections::BTreeSet::from_iter(
            release.shared_volumes().map(|(_, it)| it.name.clone()),
        )
    };
    assert_eq!((names(&second), world.builder.built().len()), (names(&first), 1));

    world.sql(r#"UPDATE artifacts SET meta = meta || '{"image": "shop-web:first-pull"}'"#).await;
    world.apply(&ComposeRequest::up(ComposeSource { pull: true, ..source })).await;
    assert_eq!((world.current("web").await.id, world.builder.built().len()), (second.id, 2));
}

#[tokio::test]
async fn a_template_keeps_its_passwords_and_overrides() {
    let world = World::start().await;
    let toml = "[variables]\npassword = '${password:20}'\ncolor = 'red'\n\
        [config.env]\nPASSWORD = '${password}'\nCOLOR = '${color}'\n";
    let mut source = source("services: {web: {image: 'shop:1', env_file: .env}}");
    source.files.insert("template.toml".to_owned(), ComposeFile::new(toml));
    source.template = true;
    let variables = [("color".to_owned(), "blue".to_owned())].into();
    world.apply(&ComposeRequest::up(ComposeSource { variables, ..source.clone() })).await;
    let (env, shown) = (world.env("shop-web").await, world.api().template_variables("shop").await);
    assert_eq!((&env["PASSWORD"], &env["COLOR"][..]), (&shown.unwrap()["password"], "blue"));
    assert_eq!(changes(&world.plan(&ComposeRequest::up(source)).await), "");

    let admin = world.user("admin", "admin", fixture::On::Team("team")).await.api();
    for template in admin.templates().await.unwrap() {
        let source = ComposeSource { files: template.files, template: true, ..Default::default() };
        let plan = admin.plan_compose(&template.name, &ComposeRequest::up(source)).await.unwrap();
        assert_eq!(refusals(&plan), "", "{}", template.name);
    }
}
