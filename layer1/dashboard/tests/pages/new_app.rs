//! Creating an app with its directory, variables and databases, and the pages that remember its source.

use controller_api::Release;
use fixture::{Call, JobBehaviour, On, eventually};
use kit_http::ApiError;
use serde_json::json;

use crate::browser::Site;

const PAGE_URL: &str = "https://me:t0ken@git.example.com/acme/Shop/tree/main/apps/site";

#[tokio::test]
async fn one_form_configures_and_builds_an_app_that_remembers_its_source() {
    let site = Site::start().await;
    let (cluster, api) = (&site.cluster, site.cluster.api());
    let browser = site.login("ada", "admin", On::Team("default")).await;
    let source = [("from", "git"), ("url", PAGE_URL)];
    let suggested = browser.post("/new/suggestions", &source).await.body;
    assert!(
        suggested.contains("\"shop-site\"") && suggested.contains("\"apps/site\""),
        "{suggested}"
    );

    let rest = [("env", "\u{feff}# keys\r\nexport KEY='a b'\r\n"), ("database_postgres", "on")];
    let page = browser.post("/new", &[source, rest].concat()).await;
    assert_eq!(page.location, "/apps/shop-site/builds/1", "{page:?}");
    let claim = api.claim_build().await.unwrap().unwrap();
    let env = cluster.env("shop-site").await;
    assert_eq!((&*env["PROJECT_PATH"], &*env["KEY"]), ("apps/site", "a b"));
    assert!(cluster.provider("postgres").connect(&env["DATABASE_URL"]).is_some());
    api.cancel_build("shop-site", &claim.id).await.unwrap();

    let url = "https://git.example.com/acme/Shop";
    for (path, values) in
        [("/deployments/new", &[url, "main", "apps/site"][..]), ("/repository", &[url, "main"])]
    {
        let shown = browser.get(&format!("/apps/shop-site{path}")).await.attributes("value");
        assert!(values.iter().all(|value| shown.iter().any(|it| it == value)), "{shown:?}");
    }
    let overview = browser.get("/apps/shop-site").await.body;
    assert!(overview.contains(url) && overview.contains("apps/site"), "{overview}");
    assert!(!overview.contains("t0ken") && !overview.contains("Nothing is deployed yet"));
}

#[tokio::test]
async fn bad_input_is_kept_and_leaves_no_app() {
    let site = Site::start().await;
    let browser = site.login("ada", "admin", On::Team("default")).await;
    for (field, value, message) in [
        ("url", "file:///srv/shop", "must be a git URL"),
        ("directory", "../up", "a path in the repository"),
        ("env", "KEY=typed\nOOPS", "line 2"),
    ] {
        let fields = [
            (field, value),
            ("_page", "/new"),
            ("from", "git"),
            ("url", "https://git.example.com/a/shop"),
            ("env", "KEY=typed"),
            ("database_postgres", "on"),
        ];
        let page = browser.post("/new", &fields).await.body;
        let at_field = page.split_once(&format!("-{field}-error\" role=\"alert\">"));
        assert!(at_field.is_some_and(|(_, rest)| rest.contains(message)), "{field}: {page}");
        assert!(page.contains("KEY=typed") && page.contains(" checked"), "{page}");
        assert!(site.cluster.api().app("shop").await.unwrap_err().is_not_found(), "{field}");
    }
    assert!(site.cluster.provider("postgres").databases().is_empty());
}

#[tokio::test]
async fn a_failed_first_release_starts_when_it_gets_a_database() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.post("/apps", r#"{"name": "shop"}"#).await.ok();
    let browser = site.login("ada", "admin", On::App("shop")).await;
    cluster.scheduler.set_rule(|release: &Release| match release.env.get("DATABASE_URL") {
        Some(_) => JobBehaviour::Work,
        None => JobBehaviour::Crash,
    });
    let meta = json!({"git.url": "https://git.example.com/a.git#refs/heads/dev",
        "git.commit": "abcdef0123", "git.message": "Add the cart"});
    let build = json!({"build": {"artifact": cluster.artifact().await, "meta": meta}});
    cluster.post("/apps/shop/deploy-build", &build.to_string()).await.ok();
    cluster.settle("shop").await;
    assert!(browser.get("/apps/shop").await.body.contains("It starts again without a new build"));

    browser.post("/apps/shop/data/providers/postgres", &[]).await;
    let is_running = async || browser.get("/apps/shop").await.body.contains("Requests in 24 h");
    eventually("the build runs", is_running).await;
    cluster.settle("shop").await;
    let page = browser.get("/apps/shop").await.body;
    for text in [">git.example.com/a<", ">dev<", ">abcdef0<", "Add the cart"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(!page.contains("/deployments/redeploy") && !page.contains("/rebuild"), "{page}");
}

#[tokio::test]
async fn a_failed_database_is_reported_without_a_build() {
    let site = Site::start().await;
    let browser = site.login("ada", "admin", On::Team("default")).await;
    for (name, from) in [("pushed", "push"), ("cloned", "git")] {
        let refusal = ApiError::validation_plain("the disk is full");
        site.cluster.provider("postgres").fail_next(Call::Create, refusal);
        let url = "git@git.example.com:a/shop.git";
        let fields = [("name", name), ("from", from), ("url", url), ("database_postgres", "on")];
        let created = browser.post("/new", &fields).await;
        assert_eq!(created.status, 303, "{created:?}");
        let page = browser.get(&created.location).await.body;
        assert!(page.contains("The PostgreSQL database was not added"), "{page}");
        assert!(page.contains("the disk is full"), "{page}");
    }
}
