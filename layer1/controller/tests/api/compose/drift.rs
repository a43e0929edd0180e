//! What `up` does with changes that were made outside the project.

use controller_api::{
    ComposeRequest, ComposeSource, OperationKind, OperationRequest, OperationStatus, files,
};
use fixture::{On, eventually};
use serde_json::json;

use super::world::{World, changes, down, refusals, source, up};

const SHOP: &str = "
services:
  db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
  web: {image: 'shop:1', environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}}
  worker: {image: 'shop:1', environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}}
";

fn shop() -> ComposeRequest {
    ComposeRequest::up(ComposeSource { managed: ["db".to_owned()].into(), ..source(SHOP) })
}

async fn patch(world: &World, path: &str, body: &serde_json::Value) {
    world.patch(&format!("/apps/shop-web/{path}"), &body.to_string()).await.ok();
    world.settle("shop-web").await;
}

/// Forks the database of `shop-web`, and returns the operation's error.
async fn fork(world: &World, api: &controller_api::Client) -> Option<String> {
    let source = world.api().app_resources("shop-web").await.unwrap().remove(0).id.unwrap();
    let request = OperationRequest::for_resource(OperationKind::Fork, "postgres", &source);
    let id = api.start_operation("shop-web", &request).await.unwrap().id;
    let operation = async || api.operation("shop-web", &id).await.unwrap();
    eventually("the fork finishes", async || operation().await.status != OperationStatus::Running)
        .await;
    operation().await.error
}

#[tokio::test]
async fn values_that_were_set_by_hand_stay_until_they_are_overwritten() {
    let world = World::start().await;
    let request = |n: u32| {
        let yaml = format!(
            "services: {{web: {{image: 'shop:1', environment: {{A: a{n}, B: b{n}, C: c{n}}}, command: [v{n}], \
             volumes: ['./app.conf:/app.conf:ro'], deploy: {{replicas: {n}}}}}}}"
        );
        let mut source = source(&yaml);
        source
            .files
            .insert("app.conf".to_owned(), controller_api::ComposeFile::new(format!("v{n}")));
        ComposeRequest::up(source)
    };
    world.apply(&request(1)).await;
    patch(&world, "env", &json!({"set": {"A": "mine", "D": "mine"}, "unset": ["B"]})).await;
    patch(&world, "files", &json!({"remove": ["/app.conf"]})).await;
    let formation = format!("/apps/shop-web/formations/{}", world.current("web").await.id.unwrap());
    world.put(&formation, r#"{"processes": {"web": 3}}"#).await.ok();
    world.settle("shop-web").await;

    let plan = world.plan(&request(1)).await;
    let kept = [
        "keep what was set by hand, and ignore the file's: variable A, variable B, file /app.conf",
        "keep what was added by hand: variable D",
        "keep the count of 3 jobs, and ignore the file's 1",
    ];
    assert_eq!(
        (changes(&plan), &plan.services[0].details[..]),
        (String::new(), &kept.map(str::to_owned)[..])
    );
    world.apply(&request(2)).await;
    let web = world.current("web").await;
    assert_eq!(json!(web.env), json!({"A": "mine", "C": "c2", "D": "mine"}));
    assert_eq!(
        (web.run_settings("web").command, world.counts().await["web"]),
        (Some(vec!["v2".to_owned()]), 3)
    );

    let overwrite = ComposeRequest { overwrite: true, ..request(2) };
    let details = world.plan(&overwrite).await.services.remove(0).details.join("\n");
    assert!(
        details.contains("overwrite what was set by hand: variable A, variable B"),
        "{details}"
    );
    world.apply(&overwrite).await;
    let web = world.current("web").await;
    assert_eq!(json!(web.env), json!({"A": "a2", "B": "b2", "C": "c2", "D": "mine"}));
    assert_eq!(
        (files::get(&web, "/app.conf").unwrap().content, world.counts().await["web"]),
        (b"v2".to_vec(), 2)
    );
}

#[tokio::test]
async fn a_service_loses_its_volume_only_with_consent() {
    let world = World::start().await;
    let yaml = |mounts: &str| {
        up(&format!(
            "services: {{web: {{image: 'shop:1', volumes: [{mounts}]}}}}\nvolumes: {{a: {{}}, b: {{}}}}"
        ))
    };
    world.apply(&yaml("'a:/data'")).await;
    let volume = "INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_type, path, name) \
         SELECT gen_random_uuid(), 'host1', 'data', 'created', id, release_id, '', '', 'a' FROM apps";
    world.sql(volume).await;
    assert_eq!(refusals(&world.plan(&yaml("'a:/moved'")).await), "");
    for (mounts, text) in
        [("", "/data loses the volume a"), ("'b:/data'", "/data gets the volume b instead of a")]
    {
        let error = world.api().start_compose("shop", &yaml(mounts)).await.unwrap_err().to_string();
        assert!(error.contains(text) && error.contains("--allow-detach"), "{error}");
    }
    let mut request = yaml("'b:/data'");
    let plan = world.api().plan_compose_for_review("shop", &mut request).await.unwrap();
    assert_eq!((plan.detached.len(), refusals(&plan)), (1, String::new()));

    // A push has no options, and uses up a stored consent.
    world.api().add_consent("shop-web", controller_api::Risk::DetachData, "").await.unwrap();
    world.apply(&yaml("'b:/data'")).await;
    assert_eq!(world.api().consents("shop-web").await.unwrap(), []);
}

#[tokio::test]
async fn a_fork_moves_all_services_and_needs_a_role_on_all() {
    let world = World::start().await;
    world.apply(&shop()).await;
    let before = world.env("shop-worker").await;
    let admin = world.user("dev", "admin", On::App("shop-web")).await.api();
    let error = fork(&world, &admin).await.unwrap();
    assert!(error.contains("requires the role admin on all services"), "{error}");
    assert_eq!(world.env("shop-web").await, before);

    let old = world.api().app_resources("shop-web").await.unwrap().remove(0).id.unwrap();
    assert_eq!(fork(&world, &world.api()).await, None);
    let after = world.env("shop-worker").await;
    assert!(after["URL"] != before["URL"] && after == world.env("shop-web").await, "{after:?}");
    let plan = world.plan(&shop()).await;
    assert!(plan.services.iter().all(|it| it.details.is_empty()), "{plan:?}");
    let deletable = world.plan(&down(&[])).await.deletable;
    assert_eq!(
        deletable[0].data,
        ["postgres database", &format!("postgres database {old} (replaced)")]
    );
}

#[tokio::test]
async fn a_fork_keeps_the_read_only_login_of_another_service() {
    let world = World::start().await;
    let api = world.api();
    world.team_server("default", "17").await;
    world.apply(&shop()).await;
    let old = api.app_resources("shop-web").await.unwrap().remove(0).id.unwrap();
    api.set_read_only_login("shop-web", &old, true).await.unwrap();
    let reader = async |id| {
        api.resource_urls("shop-web", id).await.unwrap().read_only.expect("a login").primary
    };
    let change = json!({"set": {"REPORTS": reader(&old).await}}).to_string();
    world.patch("/apps/shop-worker/env", &change).await.ok();
    world.settle("shop-worker").await;

    assert_eq!(fork(&world, &api).await, None);
    let mut attached =
        api.app_resources("shop-web").await.unwrap().into_iter().filter_map(|it| it.id);
    let new = attached.find(|id| *id != old).unwrap();
    assert_eq!(world.env("shop-worker").await["REPORTS"], reader(&new).await);
}

/// 0.4.0 recorded no database, and moved only the app that was forked.
#[tokio::test]
async fn a_service_that_uses_another_database_is_moved_only_with_consent() {
    let world = World::start().await;
    world.apply(&shop()).await;
    world.sql("UPDATE compose_services SET state = state - 'external_id'").await;
    world.sql("UPDATE apps SET group_id = NULL WHERE name = 'shop-db'").await;
    assert_eq!(fork(&world, &world.api()).await, None);
    world.sql("UPDATE apps SET group_id = (SELECT id FROM groups) WHERE name = 'shop-db'").await;
    let forked = world.env("shop-web").await;

    let plan = world.plan(&shop()).await;
    assert_eq!(plan.services[1].details, ["keep another database in place of db"]);
    world.apply(&shop()).await;
    assert_eq!(world.env("shop-web").await, forked);
    let overwrite = ComposeRequest { overwrite: true, ..shop() };
    assert!(
        refusals(&world.plan(&overwrite).await).contains("instead of the one that it uses now")
    );
    world.apply(&ComposeRequest { allow_detach: true, ..overwrite }).await;
    assert_eq!(world.env("shop-web").await, world.env("shop-worker").await);
}
