//! `flynn sso`, `flynn trust`, and logins through a browser or with a CI job's token.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::http::HeaderMap;
use axum::routing::get;
use axum::{Json, Router};
use fixture::oidc::{CLIENT_SECRET, Provider};
use fixture::{eventually, serve};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::accounts::check_error;
use crate::demo::{Demo, text};
use crate::invocation::{CommandOutput, TestUser};

async fn start() -> (Demo, Provider) {
    let demo = Demo::start().await;
    demo.register_dashboard().await;
    let provider = Provider::start(&demo).await;
    (demo, provider)
}

/// Runs a login, which the provider's current user approves.
async fn approved(demo: &Demo, provider: &Provider, user: &TestUser, words: &str) -> CommandOutput {
    const REDEEM: &str = "POST /login/redeem";
    let polls = || demo.proxy.changes().iter().filter(|call| call.starts_with(REDEEM)).count();
    let earlier = polls();
    let session = provider.log_in(demo).await.unwrap().session.unwrap();
    let approve = async {
        eventually("the command polls", async || polls() > earlier).await;
        let id = hex::encode(Sha256::digest(text(&demo.proxy.last_body(REDEEM)["secret"])));
        let browser = fixture::server::client(&demo.running, &session.secret);
        controller_api::Client::from_http(browser).approve_login_request(&id).await.unwrap();
    };
    tokio::join!(user.flynn(words), approve).0
}

#[tokio::test]
async fn a_refused_login_is_explained_and_its_address_can_be_trusted() {
    let (demo, provider) = start().await;
    demo.api().set_sso(&provider.settings()).await.unwrap();
    provider.set_user("ada", &[]);
    provider.set_claim("email", json!(["ada@other.test"]));
    provider.set_claim("email_verified", json!(false));
    provider.set_claim("upn", json!("ada@example.com"));
    provider.set_claim("groups", json!({"accounting": {}}));
    provider.log_in(&demo).await.unwrap_err();
    eventually("the audit log has the claims", async || {
        let log = demo.succeeds("audit --all").await.out;
        let notes = ["email=ada@other.test", "email_verified=false", r#"groups=["accounting"]"#];
        notes.iter().all(|note| log.contains(note))
    })
    .await;

    demo.succeeds("sso set --email-claim upn").await;
    provider.log_in(&demo).await.unwrap_err();
    demo.succeeds("sso set --trust-email on").await;
    // An older client neither gets nor sends these settings, and does not reset them.
    let settings = demo.api().sso().await.unwrap().settings.unwrap();
    assert_eq!(settings.email, None);
    demo.api().set_sso(&settings).await.unwrap();
    assert_eq!(provider.log_in(&demo).await.unwrap().email, "ada@example.com");
    assert!(demo.succeeds("sso").await.rows().contains(&"Trust email: on".to_owned()));

    let other = Provider::start(&demo).await;
    assert!(!demo.api().set_sso(&other.settings()).await.unwrap().email.trusted);
}

#[tokio::test]
async fn single_sign_on_is_configured_required_and_used() {
    let (demo, provider) = start().await;
    demo.fails("sso map ops=cluster-admin", "is not configured").await;
    demo.fails("sso map ops=shop", "invalid role").await;
    let set =
        format!("sso set --issuer {} --client-id flynn --map ops=cluster-admin", provider.issuer);
    let mistake = demo.flynn(&format!("{set} --client-secret {CLIENT_SECRET}")).await;
    assert!(mistake.status == 1 && !mistake.err.contains(CLIENT_SECRET), "{mistake:?}");
    let (set, secret) = (format!("{set} --client-secret-file -"), format!("{CLIENT_SECRET}\n"));
    let saved = ["2| Saved the settings. Single sign-on is optional."];
    TestUser::check(&demo.user.flynn_answering(&set, &secret).await, 0, &saved);
    demo.succeeds("sso map devs=default:admin qa=default:viewer").await;
    demo.succeeds("sso set --map devs=default:deployer --domains example.com").await;
    demo.succeeds("sso unmap qa").await;
    demo.fails("sso unmap qa", "no such mapping").await;
    let mut rows = demo.succeeds("sso").await.rows();
    rows.retain(|row| row.starts_with("Mapping"));
    rows.sort();
    assert_eq!(rows, ["Mapping: devs=default:deployer", "Mapping: ops=cluster-admin"]);

    demo.fails("sso require on", "lock you out").await;
    provider.set_user("root", &["ops"]);
    provider.log_in(&demo).await.unwrap();
    demo.succeeds("sso require on").await;
    let mut user = TestUser::at(&demo.proxy.url, "");
    let password = "login --email ada@example.com --password-stdin";
    check_error(&user.flynn_answering(password, "password\n").await, "flynn login --browser");
    provider.set_user("ada", &[]);
    user.environment.reads_from_terminal = true;
    let lines = [
        "1| https://dashboard.example.com/login/cli?request=…",
        "2| Open this URL…",
        "2| Logged in to cluster \"default\" as ada@example.com.",
    ];
    TestUser::check(&approved(&demo, &provider, &user, "login").await, 0, &lines);

    let link = demo.succeeds("user invite ada@example.com --team default --role viewer").await.out;
    let code = link.trim().split_once('#').unwrap().1;
    let words = format!("login {}/invite#{code}", demo.proxy.url);
    let output = approved(&demo, &provider, &user, &words).await;
    assert!(output.status == 0 && user.flynn("apps").await.out.contains("demo"), "{output:?}");

    // The link of `flynn-host restore-access` for a new address needs no provider.
    let link = demo.succeeds("user invite new@example.com --role cluster-admin").await.out;
    let code = link.trim().split_once('#').unwrap().1;
    let words = format!("login --password-stdin {}/invite#{code}", demo.proxy.url);
    let new = TestUser::at(&demo.proxy.url, "");
    let output = new.flynn_answering(&words, "a long enough password\n").await;
    assert_eq!(output.status, 0, "{output:?}");
    demo.succeeds("sso unlink ada@example.com").await;
    demo.succeeds("sso disable -y").await;
    assert!(demo.json("sso --json").await.get("settings").is_none());
}

#[tokio::test]
async fn a_github_subject_without_ids_gets_a_warning() {
    let demo = Demo::start().await;
    for (name, subject, warns) in [
        ("names", "repo:acme/shop:ref:refs/heads/a@b", true),
        ("ids", "repo:acme@1/shop@2:*", false),
    ] {
        let issuer = "https://token.actions.githubusercontent.com";
        let add = format!("-a demo trust add {name} --issuer {issuer} --subject {subject}");
        assert_eq!(demo.succeeds(&add).await.err.contains("OWNER@OWNER_ID"), warns, "{subject}");
    }
}

#[tokio::test]
async fn a_ci_job_logs_in_with_its_own_token() {
    const LOGIN: &str = "login --oidc-app demo";
    let (demo, provider) = start().await;
    let add = format!(
        "-a demo trust add main --issuer {} --subject repo:acme/shop:main",
        provider.issuer
    );
    demo.fails(&format!("{add} --claim id=1 --claim id=2"), "given twice").await;
    demo.succeeds(&format!("{add} --claim id=1")).await;
    assert!(demo.succeeds("-a demo trust").await.rows()[1].ends_with("- id=1"));
    let audience = demo.proxy.url.clone();
    let sign = |subject: &str| provider.sign(&json!({"sub": subject, "aud": audience, "id": "1"}));
    let (token, of_fork) = (sign("repo:acme/shop:main"), sign("repo:fork/shop:main"));

    let mut job = TestUser::at(&demo.proxy.url, "");
    check_error(&job.flynn(LOGIN).await, "id-token: write");
    let from_stdin = format!("{LOGIN} --oidc-token-file -");
    check_error(&job.flynn_answering(&from_stdin, &of_fork).await, "no trust rule");
    let done = [
        "2| Logged in to cluster \"default\" as deployer on app demo.",
        "2| To push to an app, run in its repository: flynn -a APP remote add",
    ];
    TestUser::check(&job.flynn_answering(&from_stdin, &token).await, 0, &done);
    job.environment.variables = [("FLYNN_OIDC_TOKEN".to_owned(), token.clone())].into();
    TestUser::check(&job.flynn(LOGIN).await, 0, &done);

    let actions = async move |headers: HeaderMap, Query(query): Query<BTreeMap<String, String>>| {
        assert_eq!(headers["authorization"], "Bearer runner");
        assert_eq!((query["v"].as_str(), &query["audience"]), ("2", &audience));
        Json(json!({"value": token}))
    };
    let addr = serve(&demo.tasks, Router::new().route("/token", get(actions))).await;
    job.environment.variables = BTreeMap::from([
        ("ACTIONS_ID_TOKEN_REQUEST_URL".to_owned(), format!("http://{addr}/token?v=2")),
        ("ACTIONS_ID_TOKEN_REQUEST_TOKEN".to_owned(), "runner".to_owned()),
    ]);
    TestUser::check(&job.flynn(LOGIN).await, 0, &done);
    let git = job.flynn_answering("git-credentials get", "protocol=https\nhost=git.gold.test\n");
    assert!(git.await.out.contains("password=flynn_"));
    let output = job.flynn("-a demo env set BY=ci").await;
    assert!(output.status == 0 && demo.env("demo").await["BY"] == "ci", "{output:?}");
    demo.succeeds("-a demo trust remove main").await;
    assert_eq!(job.flynn("whoami").await.status, 1);
}
