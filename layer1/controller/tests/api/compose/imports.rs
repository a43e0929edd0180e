//! Projects that are created again, from a definition or after their deletion: locks, limits and audit entries.

use fixture::{Answer, On};
use serde_json::{Value, json};

use super::world::{World, down, follow, run, up};
use crate::audit::lines;

const SHOP: &str = "services: {web: {image: 'shop:1'}}";

/// Deploys `shop`, creates its copy in the team `copies` with the same image, and returns the definition.
async fn import(world: &World) -> Value {
    world.apply(&up(SHOP)).await;
    world.team("copies").await;
    let definition = world.get("/compose/shop/definition").await.ok();
    let request = json!({"team": "copies", "definition": definition});
    world.post("/compose/copy/import", &request.to_string()).await.ok();
    let app = world.get("/apps/copy-web").await.field("id");
    let release = json!({"app_id": app, "artifacts": world.current("web").await.artifacts});
    let release = world.post("/releases", &release.to_string()).await.ok();
    world.put("/apps/copy-web/release", &release.to_string()).await.ok();
    definition
}

async fn start(world: &World, definition: &Value, url: &str) -> Answer {
    let mut request = json!({"definition": definition});
    let web = &mut request["definition"]["data"]["services"]["web"];
    web["state"]["deployed"]["service"]["env"]["URL"] = json!({"text": url});
    world.post("/compose/copy/import/start", &request.to_string()).await
}

#[tokio::test]
async fn the_replacement_of_domains_is_bounded() {
    let world = World::start().await;
    let mut definition = import(&world).await;
    definition["data"]["domain"] = json!("x");
    definition["data"]["services"]["web"]["app"] = json!("w");
    let refusal = start(&world, &definition, &"w.x".repeat(500_000)).await;
    assert!(refusal.status == 400 && refusal.body.contains("8 MiB"), "{:.300}", refusal.line());

    let started = start(&world, &definition, "http://w.x/é?to=other.x,w.x").await.ok();
    assert_eq!(follow(&world.api(), serde_json::from_value(started).unwrap()).await.error, None);
    let expected = "http://copy-web.example.test/é?to=other.x,copy-web.example.test";
    let saved = world.get("/compose/copy/definition").await.ok();
    let deployed = &saved["data"]["services"]["web"]["state"]["deployed"];
    assert_eq!(deployed["service"]["env"]["URL"]["text"], expected);
}

#[tokio::test]
async fn a_project_without_routes_needs_no_route_lock_and_its_team_sees_it() {
    let world = World::start().await;
    let definition = import(&world).await;
    let deletion = run(&world.api(), "shop", &down(&["web"])).await;
    let restore = format!("/deleted-projects/{}/restore", deletion.id);
    let mut db = world.database.pool().client().await.unwrap();
    let lock = db.transaction().await.unwrap();
    lock.batch_execute("SELECT pg_advisory_xact_lock(hashtextextended('routes', 0))")
        .await
        .unwrap();
    start(&world, &definition, "").await.ok();
    world.post(&restore, "").await.ok();
    drop(lock);

    for (team, expected) in [
        (
            "default",
            vec![
                "/compose/shop/operations",
                "/compose/shop/definition",
                "/compose/shop/operations",
                &restore,
            ],
        ),
        ("copies", vec!["/compose/copy/import", "/compose/copy/import/start"]),
    ] {
        let lines = lines(&world.user(team, "admin", On::Team(team)).await.api(), None).await;
        let paths = lines.iter().filter_map(|line| line.split('|').nth(1)?.split(' ').nth(1));
        let paths = paths.filter(|it| it.starts_with("/compose/") || it.starts_with("/deleted-"));
        assert_eq!(Vec::from_iter(paths), expected);
    }
}
