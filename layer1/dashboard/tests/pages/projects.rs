//! Templates and compose projects, from their forms to their deletion.

use fixture::{FakeBuilder, JobBehaviour, On, eventually};
use futures_util::{StreamExt as _, stream};
use tokio::io::AsyncReadExt as _;

use crate::browser::{Browser, Page, Site};

const SHOP: &str = "services:\r\n  web:\r\n    image: shop:1\r\n    environment: [COLOR=$COLOR]\r\n    tty: true\r\n";

/// The page of a project or an operation, once all operations have finished.
pub(crate) async fn finished(site: &Site, browser: &Browser, path: &str) -> Page {
    const IS_IDLE: &str = "SELECT NOT EXISTS (SELECT 1 FROM operations WHERE finished_at IS NULL \
         UNION ALL SELECT 1 FROM compose_operations WHERE finished_at IS NULL)";
    let db = site.cluster.database.pool().client().await.unwrap();
    eventually("it finishes", async || db.query_one(IS_IDLE, &[]).await.unwrap().get(0)).await;

    let page = browser.get(path).await;
    assert!(!page.body.contains("Cancel operation"), "{page:?}");
    page
}

/// Submits a form, and then again with the digest of the plan that it has returned.
pub(crate) async fn deploy(
    site: &Site,
    browser: &Browser,
    path: &str,
    fields: &[(&str, &str)],
) -> Page {
    let digest = browser.post(path, fields).await.field("digest");
    let started = browser.post(path, &[fields, &[("digest", &digest)]].concat()).await;
    finished(site, browser, &started.location).await
}

#[tokio::test]
async fn a_template_is_deployed_and_only_deployers_see_its_credentials() {
    let site = Site::start().await;
    let _builder = FakeBuilder::start(&site.cluster).await;
    let (api, admin) = (site.cluster.api(), site.login("ada", "admin", On::Team("default")).await);
    let marks = include_str!("../../assets/marks.svg");
    for template in api.templates().await.unwrap() {
        assert!(marks.contains(&format!("id=\"{}\"", template.name)), "{}", template.name);
    }
    let found = admin.get("/new/templates?search=BOOKMARK").await.body;
    assert!(found.contains("/new/templates/linkding") && !found.contains("/new/templates/ghost"));

    let form = "/new/templates/linkding";
    let templates = api.templates().await.unwrap();
    let notice = templates.iter().find(|it| it.name == "linkding").unwrap().age_notice();
    assert_eq!(admin.get(form).await.body.contains(" days old, "), notice.is_some());
    let fields = [("_page", form), ("name", "links"), ("variable.admin_user", "grace")];
    assert_eq!(admin.post(form, &fields).await.location, "/projects/links");
    let page = finished(&site, &admin, "/projects/links").await.body;
    let variables = api.template_variables("links").await.unwrap();
    let password = &variables["admin_password"];
    assert_eq!(variables["admin_user"], "grace");
    assert!(page.contains("Open app") && !page.contains(password), "{page}");
    assert!(admin.get("/projects/links?credentials=true").await.body.contains(password));
    assert!(admin.get("/apps/links-web").await.body.contains("href=\"/projects/links\""));
    assert!(admin.post(form, &fields).await.body.contains("A project has this name"));

    let update = "/projects/links/update";
    deploy(&site, &admin, update, &[("_page", update), ("variable.admin_user", "")]).await;
    assert_eq!(api.template_variables("links").await.unwrap(), variables);

    let viewer = site.login("bob", "viewer", On::Team("default")).await;
    let page = viewer.get("/projects/links").await;
    assert!(page.body.contains("links-web") && !page.body.contains("credentials"), "{page:?}");
    assert_eq!(page.attributes("action"), ["/logout"]);
    for rest in ["?credentials=true", "/update", "/revisions/1", "/rollback/1", "/delete"] {
        assert_eq!(viewer.get(&format!("/projects/links{rest}")).await.status, 403, "{rest}");
    }
}

#[tokio::test]
async fn the_plan_of_an_internal_service_names_its_consent() {
    let site = Site::start().await;
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let file = format!("{SHOP}networks: {{default: {{internal: true}}}}");
    let fields = [("_page", "/new/compose"), ("name", "shop"), ("compose", &file), ("env", "")];

    let plan = admin.post("/new/compose", &fields).await.body;
    assert!(plan.contains("can reach the internet") && plan.contains("<li>shop-web"), "{plan}");
    assert!(plan.contains("name=\"digest\""), "{plan}");
}

#[tokio::test]
async fn a_compose_file_is_reviewed_deployed_rolled_back_and_deleted() {
    let site = Site::start().await;
    let (cluster, _builder) = (&site.cluster, FakeBuilder::start(&site.cluster).await);
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let (new, update) = ("/new/compose", "/projects/shop/update");
    let fields =
        |page, file, env| [("_page", page), ("name", "shop"), ("compose", file), ("env", env)];

    let privileged = format!("{SHOP}    privileged: true\r\n");
    let refused = admin.post(new, &fields(new, &privileged, "COLOR=red")).await.body;
    assert!(
        refused.contains("compose.yaml:6: service web: ") && refused.contains("COLOR=red"),
        "{refused}"
    );
    assert!(!refused.contains("name=\"digest\""));
    let stale = [&fields(new, SHOP, "COLOR=red")[..], &[("digest", "0")]].concat();
    let reviewed = admin.post(new, &stale).await.body;
    assert!(
        reviewed.contains("The plan has changed") && reviewed.contains("flynn exec"),
        "{reviewed}"
    );
    assert_eq!(cluster.api().compose_projects().await.unwrap(), []);

    deploy(&site, &admin, new, &fields(new, SHOP, "COLOR=red\r\n")).await;
    deploy(&site, &admin, update, &fields(update, SHOP, "COLOR=blue")).await;
    assert_eq!(cluster.env("shop-web").await["COLOR"], "blue");
    cluster.scheduler.set_rule(|release| match release.env["COLOR"].as_str() {
        "black" => JobBehaviour::Crash,
        _ => JobBehaviour::Work,
    });
    let failed = deploy(&site, &admin, update, &fields(update, SHOP, "COLOR=black")).await.body;
    assert!(failed.contains("service web: web job failed to start"), "{failed}");
    let editor = admin.get(update).await.body;
    assert!(editor.contains("tty: true") && editor.contains("COLOR=black"), "{editor}");
    let changes = admin.get("/projects/shop/revisions/2").await.body;
    assert!(changes.contains("-COLOR=red") && changes.contains("+COLOR=blue"), "{changes}");

    let rollback = "/projects/shop/rollback/1";
    let digest = admin.get(rollback).await.field("digest");
    let stale = admin.post(rollback, &[("_page", rollback), ("digest", "0")]).await;
    assert!(stale.body.contains("The project has changed"), "{stale:?}");
    let started = admin.post(rollback, &[("digest", &digest)]).await;
    assert!(
        finished(&site, &admin, &started.location).await.body.contains("Roll back to revision 1")
    );
    assert_eq!(cluster.env("shop-web").await["COLOR"], "red");

    let deletion = "/projects/shop/delete";
    let digest = admin.get(deletion).await.field("digest");
    let delete = async |name| {
        admin.post(deletion, &[("_page", deletion), ("digest", &digest), ("confirm", name)]).await
    };
    assert_eq!(delete("other").await.status, 422);
    assert_eq!(delete("shop").await.location, "/projects");
    eventually("it is gone", async || admin.get("/projects/shop").await.status == 404).await;

    let id = cluster.api().deleted_compose_projects().await.unwrap().remove(0).id;
    let restore = format!("/deleted-projects/{id}/restore");
    let viewer = site.login("bob", "viewer", On::Team("default")).await;
    let listed = viewer.get("/projects").await.body;
    assert!(listed.contains("Deleted projects") && !listed.contains(&restore), "{listed}");
    assert!(admin.get("/projects").await.body.contains(&restore));
    let started = admin.post(&restore, &[("_page", "/projects")]).await;
    assert!(
        finished(&site, &admin, &started.location).await.body.contains("from the deleted project")
    );
    assert_eq!(cluster.env("shop-web").await["COLOR"], "red");
}

#[tokio::test]
async fn templates_get_a_managed_database_and_come_from_other_catalogs() {
    let site = Site::start().await;
    let (cluster, _builder) = (&site.cluster, FakeBuilder::start(&site.cluster).await);
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let form = "/new/templates/miniflux";
    let started = admin.post(form, &[("_page", form), ("name", "news")]).await;
    let page = finished(&site, &admin, &started.location).await.body;
    assert!(page.contains("Managed postgres"), "{page}");
    for path in ["/", "/?search=db"] {
        let list = admin.get(path).await.body;
        assert!(list.contains("/apps/news-db") && !list.contains("Not deployed"), "{list}");
    }

    let text = |text: &'static str| axum::routing::get(move || std::future::ready(text));
    let catalog = axum::Router::new()
        .route("/meta.json", text(r#"[{"id": "notes", "description": "Takes notes"}]"#))
        .route("/blueprints/notes/template.toml", text("config.env.COLOR = 'red'"))
        .route("/blueprints/notes/docker-compose.yml", text(SHOP));
    let url = format!("http://{}", fixture::serve(&cluster.tasks, catalog).await);
    let gallery = format!("/new/templates?catalog={url}");
    assert!(admin.get(&gallery).await.body.contains("meta.json"));
    cluster.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    assert!(admin.get(&gallery).await.body.contains("Takes notes"));
    let (form, update) = ("/new/templates/notes", "/projects/notes/update");
    let page = format!("{form}?catalog={url}");
    deploy(&site, &admin, form, &[("_page", &page), ("name", "notes"), ("catalog", &url)]).await;
    assert_eq!(cluster.env("notes-web").await["COLOR"], "red");
    assert!(admin.get(update).await.body.contains("From the catalog"));
}

#[tokio::test]
async fn a_repository_with_a_compose_file_is_built_by_a_project_app() {
    let site = Site::start().await;
    let (api, admin) = (site.cluster.api(), site.login("ada", "admin", On::Team("default")).await);
    let form = "/new/compose/git";
    let fields = |url| {
        [("_page", form), ("name", "shop"), ("team", "default"), ("url", url), ("env", "A=1")]
    };
    assert_eq!(admin.post(form, &fields("file:///shop")).await.status, 422);
    assert!(api.app("shop").await.is_err());
    let started = admin.post(form, &fields("https://git.invalid/acme/shop.git#main")).await;
    assert_eq!(started.location, "/apps/shop/builds/1", "{started:?}");
    assert_eq!(api.app("shop").await.unwrap().compose_link().unwrap().project, "shop");
    assert_eq!(site.cluster.env("shop").await["A"], "1");
}

#[tokio::test]
async fn a_project_has_one_log_and_is_started_without_a_rollback() {
    let site = Site::start().await;
    let (cluster, _builder) = (&site.cluster, FakeBuilder::start(&site.cluster).await);
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let file = "services: {web: {image: 'shop:1'}, mail: {image: 'mail:1'}}";
    let fields = [("_page", "/new/compose"), ("name", "shop"), ("compose", file)];
    assert!(
        deploy(&site, &admin, "/new/compose", &fields).await.body.contains("/projects/shop/logs")
    );
    assert_eq!(admin.get("/projects/shop/logs").await.status, 200);

    // The first stream that ends closes the response, so both stay open.
    let log = async || {
        let line = serde_json::json!({"msg": "ready", "source": "app", "stream": "stdout", "timestamp": "2026-01-01T00:00:00Z"});
        let line = stream::iter([Ok::<_, std::io::Error>(format!("{line}\n"))]);
        axum::body::Body::from_stream(line.chain(stream::pending()))
    };
    site.start_aggregator(axum::Router::new().route("/log/{app}", axum::routing::get(log))).await;
    let (mut events, mut text) =
        (admin.request("GET", "/projects/shop/logs/stream", "").await, String::new());
    while !(text.contains(r#""origin":"web "#) && text.contains(r#""origin":"mail "#)) {
        let mut bytes = Vec::new();
        let read = tokio::time::timeout(fixture::DEADLINE, events.read_buf(&mut bytes)).await;
        assert!(matches!(read, Ok(Ok(1..))), "{text}");
        text += &String::from_utf8_lossy(&bytes);
    }
    drop(events);

    admin.post("/projects/shop/stop", &[]).await;
    let start = "/projects/shop/rollback/1";
    assert!(finished(&site, &admin, "/projects/shop").await.body.contains(start));
    cluster.kill_worker().await;
    let digest = admin.get(start).await.field("digest");
    let started = admin.post(start, &[("digest", &digest)]).await;
    let page = admin.get(&started.location).await.body;
    assert!(page.contains(">Deploying<") && !page.contains("Rolling back"), "{page}");
}
