//! The stored sources of a project, and templates from another catalog.

use axum::Router;
use axum::routing::get;
use controller_api::{
    ComposeAction, ComposeFile, ComposeGoal, ComposeRequest, ComposeSelection, ComposeSource,
    REGISTRY_AUTH,
};
use fixture::{JobBehaviour, On};

use super::world::{World, run, source};
use crate::support::serve;

const FILE: &str = "services:\n  web:\n    image: shop:1\n    environment: [COLOR=$COLOR]\n";

fn colored(color: &str, comment: &str) -> ComposeSource {
    let mut colored = source(&format!("{FILE}{comment}"));
    colored.files.insert(".env".to_owned(), ComposeFile::new(format!("COLOR={color}\n")));
    colored
}

#[tokio::test]
async fn each_revision_and_the_latest_attempt_keep_their_source() {
    let world = World::start().await;
    let api = world.api();
    let stored = async |revision: Option<u32>| api.compose_source("shop", revision).await.unwrap();
    let mut first = colored("crimson", "");
    first.variables.insert(REGISTRY_AUTH.to_owned(), "me:secret@registry.invalid".to_owned());
    let env = format!("{REGISTRY_AUTH}=me:secret@registry.invalid\nCOLOR=crimson\n");
    first.files.insert(".env".to_owned(), ComposeFile::new(env));
    world.apply(&ComposeRequest::up(first)).await;
    assert_eq!(world.current("web").await.meta[controller_api::META_IMAGE], "shop:1");
    world.apply(&ComposeRequest::up(colored("blue", ""))).await;
    assert_eq!(
        world.apply(&ComposeRequest::up(colored("blue", "# note\n"))).await.revision,
        Some(2)
    );
    assert_eq!(stored(Some(1)).await, colored("crimson", ""));
    assert_eq!(stored(Some(2)).await, colored("blue", "# note\n"));
    assert_eq!(world.count("compose_sources WHERE source::text LIKE '%compose.yaml%'").await, 0);

    world.scheduler.set_rule(|release| match release.env["COLOR"].as_str() {
        "black" => JobBehaviour::Crash,
        _ => JobBehaviour::Work,
    });
    assert!(run(&api, "shop", &ComposeRequest::up(colored("black", ""))).await.error.is_some());
    assert_eq!(stored(None).await, colored("black", ""));
    world
        .apply(&ComposeRequest {
            revision: Some(1),
            ..ComposeRequest::new(ComposeAction::Rollback)
        })
        .await;
    for revision in [None, Some(3)] {
        assert_eq!(stored(revision).await, colored("crimson", ""));
    }
    assert!(api.compose_source("shop", Some(9)).await.unwrap_err().is_conflict());
    let viewer = world.user("bob", "viewer", On::Team("default")).await;
    assert_eq!(viewer.get("/compose/shop/source").await.status, 403);

    world.sql("DELETE FROM compose_revisions WHERE number = 1").await;
    world.apply(&ComposeRequest::up(colored("green", ""))).await;
    assert_eq!(world.count("compose_sources WHERE number = 1").await, 0);
}

#[tokio::test]
async fn registry_credentials_are_removed_from_every_env_file() {
    let world = World::start().await;
    let config = "  \"auths\": {\"registry.invalid\": {\"auth\": \"bWU6c2VjcmV0\"}}\n}'\n";
    let with_env = |secret: &str| {
        let mut source = source(FILE);
        source.env_files = vec!["./live.env".to_owned(), ".env".to_owned()];
        for path in ["live.env", ".env"] {
            source.files.insert(path.to_owned(), ComposeFile::new(format!("{secret}COLOR=red\n")));
        }
        source
    };
    let stored = async || world.api().compose_source("shop", None).await.unwrap();
    world.apply(&ComposeRequest::up(with_env(&format!("{REGISTRY_AUTH}='{{\n{config}")))).await;
    assert_eq!(stored().await, with_env(""));

    // The default file is beside the first compose file.
    let nested = |secret: &str| {
        let mut source = source(FILE);
        let file = source.files.remove("compose.yaml").unwrap();
        source.compose_files = vec!["deploy/compose.yaml".to_owned()];
        source.files.insert("deploy/compose.yaml".to_owned(), file);
        let env = ComposeFile::new(format!("{secret}COLOR=red\n"));
        source.files.insert("deploy/.env".to_owned(), env);
        source
    };
    world.apply(&ComposeRequest::up(nested(&format!("{REGISTRY_AUTH}='{{\n{config}")))).await;
    assert_eq!(stored().await, nested(""));

    // Version 0.5.0 stored the value without its first line.
    let earlier = serde_json::to_string(&with_env(config)).unwrap();
    world.sql(&format!("UPDATE compose_sources SET source = $json${earlier}$json$")).await;
    assert_eq!(stored().await, with_env(""));
}

#[test]
fn sources_are_compared_by_line() {
    let old = source("a\nb\nc\nd\ne\nf\ng\nh\ni\n");
    let mut new = source("b\nc\nd\ne\nf\ng\nH\ni\nj\n");
    new.files.insert("icon".to_owned(), ComposeFile::new([0, 1]));
    new.variables.insert("A".to_owned(), "1".to_owned());
    let found =
        old.differences(&new).into_iter().map(|it| format!("{}: {}", it.name, it.lines.join(",")));
    assert_eq!(
        Vec::from_iter(found),
        ["(variables): +A=1", "compose.yaml: -a, b, c,@@, f, g,-h,+H, i,+j", "icon: +(not text)"]
    );
    assert!(old.differences(&old).is_empty());
    let [long, other] = ["x", "y"].map(|line| source(&format!("{line}\n").repeat(2000)));
    assert_eq!(long.differences(&other)[0].lines.len(), 4000);
}

#[tokio::test]
async fn a_catalog_is_fetched_from_allowed_addresses_for_deployers() {
    let world = World::start().await;
    let catalog = Router::new()
        .route("/meta.json", get(async || r#"[{"id": "notes", "version": "2"}, {"id": "../x"}]"#))
        .route("/blueprints/notes/template.toml", get(async || "variables.color = 'red'"))
        .route("/blueprints/notes/docker-compose.yml", get(async || FILE));
    let (url, api) = (format!("http://{}", serve(&world.tasks, catalog).await), world.api());
    assert!(api.catalog(&url).await.unwrap_err().to_string().contains("cannot read meta.json"));
    world.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    assert_eq!(
        Vec::from_iter(api.catalog(&url).await.unwrap().into_iter().map(|it| it.name)),
        ["notes"]
    );
    let notes = api.catalog_template(&url, "notes").await.unwrap();
    assert_eq!((notes.files.len(), notes.variables["color"].as_deref()), (2, Some("red")));
    assert!(api.catalog_template(&url, "other").await.unwrap_err().to_string().contains("404"));
    assert!(
        api.catalog(&format!("{url}/meta.json?")).await.unwrap_err().to_string().contains("query")
    );
    let viewer = world.user("bob", "viewer", On::Team("default")).await;
    assert!(viewer.api().catalog(&url).await.unwrap_err().to_string().contains("role deployer"));
}

#[tokio::test]
async fn run_prepares_the_new_image_and_changes_neither_the_source_nor_the_rollback() {
    let world = World::start().await;
    let file = |tag: u32| {
        source(&format!("services: {{task: {{image: 'shop:{tag}', x-flynn: {{once: true}}}}}}"))
    };
    for tag in [1, 2] {
        world.apply(&ComposeRequest::up(file(tag))).await;
    }
    let (services, goal) = (["task".to_owned()].into(), Some(ComposeGoal::Prepare));
    let selection = Some(ComposeSelection { services, no_deps: false, goal });
    let prepared = world.apply(&ComposeRequest { selection, ..ComposeRequest::up(file(3)) }).await;
    assert!(prepared.steps.iter().all(|it| it.run.is_none()), "{prepared:?}");
    assert_eq!(world.current("task").await.meta[controller_api::META_IMAGE], "shop:3");
    assert_eq!(world.api().compose_source("shop", None).await.unwrap(), file(2));
    world.apply(&ComposeRequest::new(ComposeAction::Rollback)).await;
    assert_eq!(world.current("task").await.meta[controller_api::META_IMAGE], "shop:1");
}
