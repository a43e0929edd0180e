//! Single sign-on: the pages with the fixture's identity provider, and the whole flow in Chromium with a real one.

use std::process::Stdio;

use controller_api::{LoginRedemption, SsoSettings};
use fixture::oidc::{CLIENT_ID, CLIENT_SECRET, Provider};
use fixture::{DEADLINE, On, PASSWORD};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::browser::{Browser, Page, Site};

async fn start() -> (Site, Provider) {
    let site = Site::start().await;
    site.cluster.register_dashboard().await;
    let provider = Provider::start(&site.cluster).await;
    (site, provider)
}

/// Submits the form that starts a login, and returns the path with which the provider sends the browser back.
async fn visit(provider: &Provider, browser: &mut Browser, fields: &[(&str, &str)]) -> String {
    let login = browser.get("/login").await;
    browser.keep_cookies(&login).await;
    let page = browser.post("/login/sso", fields).await;
    browser.keep_cookies(&page).await;
    let url = page.attributes("href").into_iter().find(|url| url.starts_with(&provider.issuer));
    let url = url.unwrap_or_else(|| panic!("no link to the provider: {page:?}"));
    provider.authorize(&url).replace("https://dashboard.example.com", "")
}

async fn log_in(provider: &Provider, browser: &mut Browser, fields: &[(&str, &str)]) -> Page {
    let callback = visit(provider, browser, fields).await;
    let page = browser.get(&callback).await;
    browser.keep_cookies(&page).await;
    page
}

#[track_caller]
fn assert_shows(page: &Page, status: u16, text: &str) {
    assert!(page.status == status && page.body.contains(text), "{status} {text}: {page:?}");
}

#[tokio::test]
async fn only_the_browser_that_began_a_login_finishes_it() {
    let (site, provider) = start().await;
    assert!(!site.stranger().get("/login").await.body.contains("single sign-on"));
    site.cluster.api().set_sso(&provider.settings()).await.unwrap();
    provider.set_user("ada", &[]);
    let (mut ada, mut other) = (site.stranger(), site.stranger());
    let callback = visit(&provider, &mut ada, &[("next", "//example.com")]).await;
    assert_shows(&other.get(&callback).await, 403, "another browser");
    visit(&provider, &mut other, &[]).await;
    assert_shows(&other.get(&callback).await, 403, "another browser");
    let refused = other.get("/login/sso/callback?error=access_denied%3Cb%3E").await;
    assert_shows(&refused, 403, "refused the login: access_denied&#60;b");
    assert_shows(&refused, 403, "Go to the login page");

    let page = ada.get(&callback).await;
    assert_eq!((page.status, page.location.as_str()), (303, "/"), "{page:?}");
    assert_shows(&ada.get(&callback).await, 403, "already used");
    ada.keep_cookies(&page).await;
    let account = ada.get("/account").await;
    assert_shows(&account, 200, "ada@example.com");
    assert!(!account.body.contains("Change password"), "{account:?}");

    // The account has no password with which it could accept an invitation.
    let invitation = r#"{"email":"ada@example.com","team":"default","role":"viewer"}"#;
    let code = site.cluster.post("/invitations", invitation).await.field("code");
    assert_shows(&ada.post("/invite", &[("code", &code)]).await, 200, "/invite/claim");
    let claimed = ada.post("/invite/claim", &[("code", &code)]).await;
    assert!(claimed.notice.contains("default"), "{claimed:?}");
}

#[tokio::test]
async fn an_admin_configures_links_and_requires_single_sign_on() {
    let (site, provider) = start().await;
    let mut root = site.login("root", "cluster-admin", On::Cluster).await;
    let form = |secret: &'static str, mappings: &'static str| {
        let issuer = provider.issuer.as_str();
        [
            ("_page", "/cluster/sso"),
            ("issuer", issuer),
            ("client_id", CLIENT_ID),
            ("client_secret", secret),
            ("mappings", mappings),
        ]
    };
    let invalid = root.post("/cluster/sso", &form(CLIENT_SECRET, "ops=admin")).await;
    assert_shows(&invalid, 422, "expected GROUP=TEAM:ROLE");
    // The second form keeps the secret, which the login below needs.
    for secret in [CLIENT_SECRET, ""] {
        let saved = root.post("/cluster/sso", &form(secret, "cn=ops=default:admin\r\n")).await;
        assert_eq!(saved.status, 303, "{saved:?}");
    }
    let page = root.get("/cluster/sso").await;
    assert_shows(&page, 200, "cn=ops=default:admin");
    assert!(!page.body.contains(CLIENT_SECRET) && !invalid.body.contains(CLIENT_SECRET));
    let require = [("_page", "/cluster/sso")];
    assert_shows(&root.post("/cluster/sso/require", &require).await, 409, "lock you out");

    provider.set_user("other-address", &["cn=ops"]);
    let page = log_in(&provider, &mut root, &[("link", "on"), ("next", "/account")]).await;
    assert_shows(&root.get(&page.location).await, 200, "other-address@example.com");
    let link = |password: &'static str| {
        [("_page", "/login/sso/link"), ("email", "root@example.com"), ("password", password)]
    };
    assert_shows(&root.post("/login/sso/link", &link("wrong")).await, 422, "is incorrect");
    let linked = root.post("/login/sso/link", &link(PASSWORD)).await;
    assert_eq!(linked.location, "/account", "{linked:?}");
    root.keep_cookies(&linked).await;

    assert_eq!(root.post("/cluster/sso/require", &require).await.status, 303);
    assert_shows(&root.get("/cluster/sso").await, 200, "other-address");
    let login = site.stranger().get("/login").await;
    assert!(login.body.contains("single sign-on") && !login.body.contains("type=\"password\""));

    // The link of `flynn-host restore-access` for a new address needs no provider.
    let invitation = r#"{"email":"new@example.com","role":"cluster-admin"}"#;
    let code = site.cluster.post("/invitations", invitation).await.field("code");
    let mut new = site.stranger();
    new.keep_cookies(&login).await;
    assert_shows(&new.post("/invite", &[("code", &code)]).await, 200, "New password");
    let accepted = new.post("/invite/accept", &[("code", &code), ("password", PASSWORD)]).await;
    assert_eq!(accepted.status, 303, "{accepted:?}");
}

#[tokio::test]
async fn a_login_of_the_command_line_needs_a_confirmation() {
    let (site, _provider) = start().await;
    let (ada, api) =
        (site.login("ada", "viewer", On::Team("default")).await, site.cluster.anonymous());
    let request = api.create_login_request().await.unwrap();
    let path = request.url.replace("https://dashboard.example.com", "");
    assert!(site.stranger().get(&path).await.location.starts_with("/login?next=%2Flogin%2Fcli"));
    assert_shows(&ada.get(&path[..path.len() - 1]).await, 422, "incomplete");
    let page = ada.get(&path).await;
    assert_shows(&page, 200, &request.code);

    let id = page.field("request");
    let fields = [("_page", path.as_str()), ("request", id.as_str()), ("confirmed", "on")];
    assert_shows(&ada.post("/login/cli", &fields[..2]).await, 422, "Confirm that");
    let redemption = LoginRedemption { secret: request.secret, name: None };
    assert!(api.redeem_login_request(&redemption).await.unwrap().is_none());
    assert_eq!(ada.post("/login/cli", &fields).await.status, 303);
    let session = api.redeem_login_request(&redemption).await.unwrap().unwrap();
    assert_eq!(session.token.user.as_deref(), Some("ada@example.com"));
}

/// Runs `flynn`, with stdout and stderr in one pipe.
async fn flynn(words: &str, environment: &cli::Environment, pipe: &std::io::PipeWriter) -> u8 {
    let (mut out, mut err, mut input) = (pipe, pipe, std::io::empty());
    let streams = cli::Streams { out: &mut out, err: &mut err, input: &mut input };
    cli::run(words.split(' ').map(str::to_owned).collect(), environment, streams).await
}

#[tokio::test]
async fn chromium_and_the_command_line_log_in_through_a_real_provider() {
    const URL: &str = "http://dashboard.localhost";
    let modules = std::env::var_os("FLYNN_TEST_NODE_MODULES");
    let modules = modules.expect("set FLYNN_TEST_NODE_MODULES=$(script/fetch/browser-packages)");
    let site = Site::start_at(URL).await;
    let cluster = &site.cluster;
    cluster.register_dashboard_at(URL).await;
    cluster.team("shop").await;
    cluster.sql("INSERT INTO egress_networks VALUES ('127.0.0.1/32')").await;

    let (stdin, to_browser) = std::io::pipe().unwrap();
    let mut node = tokio::process::Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/browser/sso.js"))
        .env("NODE_PATH", modules)
        .envs([("DASHBOARD_URL", URL), ("CLIENT_SECRET", CLIENT_SECRET)])
        .env("DASHBOARD_ADDRESS", site.addr.to_string())
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    // The pipe stays open for the provider's notices.
    let mut stdout = BufReader::new(node.stdout.take().unwrap()).lines();
    let home = tempfile::tempdir().unwrap();
    let rc = format!(
        "[[cluster]]\nName = \"test\"\nKey = \"\"\nControllerURL = \"{}\"\n",
        cluster.url()
    );
    std::fs::write(home.path().join(".flynnrc"), rc).unwrap();
    let environment = cli::Environment {
        home: Some(home.path().to_owned()),
        directory: home.path().to_owned(),
        ..cli::Environment::default()
    };

    let login = async {
        // Without an issuer the script has failed, and its error follows.
        let issuer = stdout.next_line().await.unwrap()?;
        let settings = SsoSettings {
            issuer,
            client_id: CLIENT_ID.to_owned(),
            client_secret: Some(CLIENT_SECRET.to_owned()),
            mappings: vec!["developers=shop:deployer".parse().unwrap()],
            ..SsoSettings::default()
        };
        cluster.api().set_sso(&settings).await.unwrap();
        Some(flynn("login --browser --no-git", &environment, &to_browser).await)
    };
    let browser = async {
        let output = node.wait_with_output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let both = tokio::time::timeout(DEADLINE * 4, async { tokio::join!(login, browser) });
    assert_eq!(both.await.unwrap().0, Some(0));

    let (output, pipe) = std::io::pipe().unwrap();
    let status = flynn("whoami", &environment, &pipe).await;
    drop(pipe);
    let output = std::io::read_to_string(output).unwrap();
    let has_role = output.contains("ada@example.com") && output.contains("deployer");
    assert!(status == 0 && has_role && output.contains("shop"), "{output}");
}
