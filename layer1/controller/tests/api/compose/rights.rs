//! What a plan refuses, and what each role and team may do with a project.

use controller_api::{App, ComposeRequest, ComposeSource, OperationStatus};
use fixture::{On, eventually};
use serde_json::json;

use super::world::{World, down, follow, refusals, run, source, up};

const WEB: &str = "services:\n  web: {image: 'shop:1', ports: ['8080:80'], environment: [A=1]}\n";

#[tokio::test]
async fn all_refusals_come_before_any_change() {
    let world = World::start().await;
    let admin = world.user("admin", "admin", On::Team("team")).await.api();
    world.team_app("team", "shop-taken").await;
    world.team_app("other", "bank").await;
    let route = json!({"type": "http", "domain": "bank.example.com", "service": "bank-web", "drain_backends": true});
    world.post("/apps/bank/routes", &route.to_string()).await.ok();
    let quota = json!({"memory": 1 << 30, "databases": 0}).to_string();
    world.put("/teams/team/quota", &quota).await.ok();
    let yaml = "
services:
  cache: {image: 'redis:7'}
  taken: {image: 'shop:1'}
  root: {image: 'shop:1', privileged: true}
  web:
    image: shop:1
    environment: ['CACHE_URL=redis://cache:6379']
    expose: [80]
    x-flynn: {domains: [bank.example.com]}
";
    let request =
        ComposeRequest::up(ComposeSource { managed: ["cache".to_owned()].into(), ..source(yaml) });
    let text = refusals(&admin.plan_compose("shop", &request).await.unwrap());
    let error = admin.start_compose("shop", &request).await.unwrap_err().to_string();
    for part in [
        "service taken: the app shop-taken exists and is not part of this project",
        "service web: cannot add the route bank.example.com: the domain bank.example.com belongs to another app",
        "compose.yaml:5: service root: privileged",
        "exceed the memory quota",
        "exceed the database quota",
    ] {
        assert!(text.contains(part) && error.contains(part), "{part}\n{text}\n{error}");
    }
    assert_eq!((world.count("apps").await, world.count("groups").await), (2, 0));
}

#[tokio::test]
async fn a_deployer_updates_a_project_and_other_teams_see_nothing() {
    let world = World::start().await;
    let admin = world.user("admin", "admin", On::Team("team")).await.api();
    let deployer = world.user("deployer", "deployer", On::Team("team")).await.api();
    let viewer = world.user("viewer", "viewer", On::Team("team")).await;
    let stranger = world.user("stranger", "admin", On::Team("other")).await;
    // The app that a project's repository belongs to has its name.
    admin.create_app(&App { private: true, ..App::named("shop") }).await.unwrap();
    let error = deployer.plan_compose("shop", &up(WEB)).await.unwrap_err().to_string();
    assert!(error.contains("requires the role admin"), "{error}");
    let (other, request) = (stranger.api(), up(WEB));
    let (first, second) =
        tokio::join!(run(&admin, "shop", &request), run(&other, "blog", &request));
    assert_eq!((first.error.as_ref(), second.error), (None, None));
    let membership = async |app| world.api().app(app).await.unwrap().group.unwrap();
    let (shop, blog) = (membership("shop-web").await, membership("blog-web").await);
    assert!(shop.names == blog.names && shop.id != blog.id);
    assert_eq!(world.builder.built().len(), 2, "teams share no images");

    assert_eq!(run(&deployer, "shop", &up(&WEB.replace("A=1", "A=2"))).await.revision, Some(2));
    let more = format!("{}  worker: {{image: 'shop:1'}}", WEB.replace("'8080:80'", "'3022:22'"));
    let text = refusals(&deployer.plan_compose("shop", &up(&more)).await.unwrap());
    let lines = Vec::from_iter(text.lines().map(|line| line.contains("requires the role admin")));
    assert_eq!(lines, [true; 3], "{text}");
    let text = refusals(&deployer.plan_compose("shop", &down(&["web"])).await.unwrap());
    assert!(text.contains("cannot delete it: this requires the role admin"), "{text}");
    assert_eq!(viewer.get("/compose/shop").await.status, 200);
    assert_eq!(viewer.get("/compose/shop/variables").await.status, 403);

    for path in ["", "/variables", &format!("/operations/{}", first.id)] {
        assert_eq!(stranger.get(&format!("/compose/shop{path}")).await.status, 404);
    }
    assert_eq!(stranger.api().compose_projects().await.unwrap().len(), 1);
    let plan = stranger.api().plan_compose("shop", &up(WEB)).await.unwrap();
    let taken = "the name \"shop\" is in use in this cluster: choose another project name with -p";
    assert_eq!((refusals(&plan), plan.running), (taken.to_owned(), None));
}

#[tokio::test]
async fn an_operation_stops_when_its_author_loses_the_role() {
    let world = World::start().await;
    let admin = world.user("admin", "admin", On::Team("team")).await.api();
    world.builder.pause();
    let started = admin.start_compose("shop", &up(WEB)).await.unwrap();
    eventually("the build runs", async || world.builder.built().len() == 1).await;
    world.kill_worker().await;
    world.builder.resume();
    eventually("it is built", async || world.count("builds WHERE state = 'succeeded'").await == 1)
        .await;
    world.sql("UPDATE grants SET role = 'viewer'").await;
    world.start_worker().await;
    let done = follow(&admin, started).await;
    assert_eq!(done.status, OperationStatus::Failed);
    assert!(done.error.as_ref().unwrap().contains("requires the role deployer"), "{done:#?}");
    assert_eq!(world.count("releases").await + world.count("routes").await, 0);
}
