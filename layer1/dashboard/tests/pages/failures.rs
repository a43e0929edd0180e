//! The banners of failed builds, and their fixes.

use controller_api::{
    BuildOutcome, BuildQueue, BuildReport, Client, ConsentRequired, Failure, FailureKind,
    GitSource, NewBuild, Risk,
};
use fixture::On;

use crate::browser::Site;

const URL: &str = "https://example.com/shop.git";

/// Fails the app's queued build, as gitreceive would.
async fn fail(api: &Client, failure: Failure) {
    let claim = api.claim_build_from(BuildQueue::Apps).await.unwrap().unwrap();
    let report = BuildReport {
        token: claim.token,
        outcome: Some(BuildOutcome::Failed),
        error: failure.summary.clone(),
        failure: Some(Box::new(failure)),
        ..BuildReport::default()
    };
    api.report_build(&claim.id, &report).await.unwrap();
}

#[tokio::test]
async fn each_cause_is_named_and_its_fix_builds_again() {
    let site = Site::start().await;
    let api = site.cluster.api();
    site.cluster.post("/apps", r#"{"name": "shop"}"#).await;
    let deployer = site.login("ada", "deployer", On::App("shop")).await;
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    let git = Some(GitSource::parse(URL));
    api.create_build("shop", &NewBuild { git, ..NewBuild::default() }).await.unwrap();
    let of = |kind| Failure {
        lines: vec!["starting".to_owned(), "error: <b>".to_owned()],
        directories: vec!["api".to_owned(), "apps/site".to_owned()],
        variables: vec!["API_KEY".to_owned()],
        ..Failure::new(kind, "the cause", "")
    };
    let cases: [(_, _, &[_]); 4] = [
        (FailureKind::WrongDirectory, "fix/directory/1", &[]),
        (FailureKind::MissingVariable, "fix/variables", &[("variable-API_KEY", "k")]),
        (FailureKind::BuildOutOfMemory, "fix/memory", &[("memory", "3GB")]),
        (FailureKind::BuildError, "again", &[]),
    ];
    for (index, (kind, fix, fields)) in cases.into_iter().enumerate() {
        fail(&api, of(kind)).await;
        let build = format!("/apps/shop/builds/{}", index + 1);
        let action = format!("{build}/{fix}");
        for path in [build.as_str(), "/apps/shop"] {
            let page = deployer.get(path).await.body;
            for part in [kind.title(), "The cause", "<mark>error: &#60;b", &action] {
                assert!(page.contains(part), "{part} is not in {page}");
            }
            let page = viewer.get(path).await.body;
            assert!(page.contains(kind.title()) && !page.contains(&action), "{page}");
        }
        assert!(viewer.get("/").await.body.contains(kind.title()));
        let response = deployer.post(&action, fields).await;
        let builds = api.builds("shop").await.unwrap();
        assert_eq!((builds.len(), builds[0].source.as_str()), (index + 2, URL), "{response:?}");
    }
    let release = site.cluster.release("shop").await;
    assert_eq!(release["env"], serde_json::json!({"PROJECT_PATH": "apps/site", "API_KEY": "k"}));
    assert_eq!(release["processes"]["slugbuilder"]["resources"]["memory"]["limit"], 3_i64 << 30);
    let old = deployer.get("/apps/shop/builds/1").await.body;
    assert!(old.contains("has been deployed again") && !old.contains("fix/directory"), "{old}");
}

#[tokio::test]
async fn the_risk_of_a_refused_build_is_accepted_and_its_consent_removed() {
    let site = Site::start().await;
    let api = site.cluster.api();
    site.cluster.post("/apps", r#"{"name": "shop"}"#).await;
    let deployer = site.login("ada", "deployer", On::App("shop")).await;
    let git = Some(GitSource::parse(URL));
    api.create_build("shop", &NewBuild { git, ..NewBuild::default() }).await.unwrap();
    let risk = Risk::PublicSite;
    let required = ConsentRequired { app: "shop".to_owned(), risk, subject: String::new() };
    fail(&api, required.failure("the site is public", "add a password")).await;
    let page = deployer.get("/apps/shop/builds/1").await.body;
    assert!(page.contains("Accept this risk") && page.contains("1/fix/consent"), "{page}");

    let accepted = deployer.post("/apps/shop/builds/1/fix/consent", &[]).await;
    assert_eq!(accepted.location, "/apps/shop/builds/2", "{accepted:?}");
    let remove = "/apps/shop/consents/public-site/remove";
    let page = deployer.get("/apps/shop/settings").await.body;
    assert!(page.contains(remove), "{page}");
    assert_eq!(deployer.post(remove, &[]).await.status, 303);
    assert_eq!(api.consents("shop").await.unwrap(), []);

    api.add_consent("shop", Risk::IncompleteRestore, "<b>").await.unwrap();
    let page = deployer.get("/apps/shop/settings").await.body;
    assert!(page.contains("incomplete-restore &#60;b"), "{page}");
}

#[tokio::test]
async fn a_failed_upload_is_not_replaced_by_an_example() {
    let site = Site::start().await;
    let api = site.cluster.api();
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let fields = [("from", "example"), ("example", "static"), ("name", "shop")];
    let created = admin.post("/new", &fields).await;
    assert_eq!(created.location, "/apps/shop/builds/1", "{created:?}");
    fail(&api, Failure::new(FailureKind::BuildError, "the cause", "")).await;
    let page = admin.get(&created.location).await.body;
    assert!(page.contains("Choose a source") && !page.contains("from=example"), "{page}");
}

#[tokio::test]
async fn a_failed_upload_shows_that_its_directory_is_saved() {
    let site = Site::start().await;
    let admin = site.login("ada", "admin", On::Team("default")).await;
    let fields = [("from", "example"), ("example", "static"), ("name", "shop")];
    let build = admin.post("/new", &fields).await.location;
    let failure = Failure::new(FailureKind::WrongDirectory, "the cause", "");
    let directories = vec!["api".to_owned(), "apps/site".to_owned()];
    fail(&site.cluster.api(), Failure { directories, ..failure }).await;
    assert!(admin.get(&build).await.body.contains("Use apps/site"));
    admin.post(&format!("{build}/fix/directory/1"), &[]).await;
    let page = admin.get(&build).await.body;
    for text in ["The directory is saved", "Upload the code again", "Use api"] {
        assert!(page.contains(text), "{text} is not in {page}");
    }
    assert!(!page.contains("Use apps/site"), "{page}");
}

#[tokio::test]
async fn a_failed_push_is_shown_with_its_subject_and_cannot_be_started_again() {
    let site = Site::start().await;
    let api = site.cluster.api();
    site.cluster.post("/apps", r#"{"name": "shop"}"#).await;
    let deployer = site.login("ada", "deployer", On::App("shop")).await;
    let push = r#"{"commit": {"commit": "abcdef0123", "message": "Add the <b>cart"}}"#;
    let claim =
        api.record_push("shop", &serde_json::from_str(push).unwrap()).await.unwrap().unwrap();
    assert!(deployer.get("/apps/shop/builds/1").await.body.contains("Cancel build"));
    let report = BuildReport {
        token: claim.token,
        outcome: Some(BuildOutcome::Failed),
        failure: Some(Box::new(Failure::new(FailureKind::BuildError, "the cause", ""))),
        ..BuildReport::default()
    };
    api.report_build(&claim.id, &report).await.unwrap();
    for path in ["/apps/shop", "/apps/shop/deployments", "/apps/shop/builds/1"] {
        let page = deployer.get(path).await.body;
        assert!(page.contains("Add the &#60;b&#62;cart") && !page.contains("/again"), "{page}");
    }
}
