//! `flynn login`, `logout`, `whoami`, `user`, `team`, `access` and `token`, and credentials from the environment.

use fixture::{On, PASSWORD};
use serde_json::json;

use crate::controller::Controller;
use crate::demo::{Demo, text};
use crate::invocation::{CommandOutput, TestUser};

const DEV: &str = "dev@example.com";
const NEW_PASSWORD: &str = "another long password";

#[track_caller]
pub(crate) fn check_error(output: &CommandOutput, text: &str) {
    assert!(output.status == 1 && output.out.is_empty() && output.err.contains(text), "{output:?}");
}

/// The key or token in the user's configuration.
fn stored_key(user: &TestUser) -> String {
    user.read_rc().split_once("Key = \"").unwrap().1.split('"').next().unwrap().to_owned()
}

async fn is_valid(demo: &Demo, token: &str) -> bool {
    TestUser::with_key(demo, token).flynn("whoami").await.status == 0
}

/// The code that an authenticator app shows now. It may be used again, which saves waiting for the next one.
async fn one_time_code(demo: &Demo, column: &str) -> String {
    demo.turn_encryption_off().await;
    let client = demo.database.pool().client().await.unwrap();
    let query = format!("UPDATE users SET totp_step = 0 RETURNING {column}");
    let secret: Vec<u8> = client.query_one(&query, &[]).await.unwrap().get(0);
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &secret);
    let tag = aws_lc_rs::hmac::sign(&key, &(chrono::Utc::now().timestamp() / 30).to_be_bytes());
    let bytes = &tag.as_ref()[usize::from(tag.as_ref()[19] % 16)..][..4];
    format!("{:06}", u32::from_be_bytes(bytes.try_into().unwrap()) % (1 << 31) % 1_000_000)
}

/// A user whose cluster has this key.
pub(crate) fn user_with_key(controller: &Controller, key: &str) -> TestUser {
    let user = TestUser::with_images(controller.accept_any_key());
    user.write_rc(&user.read_rc().replace("\"kk\"", &format!("{key:?}")));
    user
}

#[tokio::test]
async fn a_login_is_stored_as_the_key_and_ended_by_logout() {
    let demo = Demo::start().await;
    let (user, dev) = (&demo.user, demo.user("dev", "viewer", On::App("demo")).await);
    demo.set_password(&dev).await;
    let (login, input) = (format!("login --email {DEV} --password-stdin"), format!("{PASSWORD}\n"));
    check_error(&user.flynn_answering(&login, &input).await, "would replace the cluster key");
    check_error(&user.flynn("logout").await, "uses the cluster key, not a login");
    check_error(&user.flynn("login -f").await, "stdin is not a terminal\nhint: use --email");
    check_error(&user.flynn(&format!("login -f --email {DEV}")).await, "use --password-stdin");
    check_error(&user.flynn(&format!("login {DEV}")).await, "invalid cluster domain");
    assert_eq!(demo.proxy.asked(), [""; 0]);

    let forced = format!("{login} -f");
    check_error(&user.flynn_answering(&forced, "wrong\n").await, "error: wrong email address");
    demo.sql("UPDATE users SET totp_secret = 'secret'").await;
    check_error(&user.flynn_answering(&forced, &input).await, "use --totp CODE");
    assert_eq!(stored_key(user), fixture::KEY);
    let done = ["2| Logged in to cluster \"default\" as dev@example.com."];
    let with_code = format!("{forced} --totp {}", one_time_code(&demo, "totp_secret").await);
    TestUser::check(&user.flynn_answering(&with_code, &input).await, 0, &done);
    assert_eq!(demo.proxy.key_of("POST /login"), "");
    let first = stored_key(user);
    let git =
        user.flynn_answering("git-credentials get", "protocol=https\nhost=git.gold.test\n").await;
    assert!(
        git.out.ends_with(&format!("password={first}\n")) && is_valid(&demo, &first).await,
        "{git:?}"
    );
    let config = std::fs::read_to_string(user.home.path().join(".gitconfig")).unwrap();
    assert!(config.contains("helper = /usr/bin/flynn git-credentials"), "{config}");

    // A second login needs no --force, and ends the first session.
    demo.sql("UPDATE users SET totp_secret = NULL").await;
    TestUser::check(&user.flynn_answering(&login, &input).await, 0, &done);
    let second = stored_key(user);
    assert!(!is_valid(&demo, &first).await && is_valid(&demo, &second).await);
    demo.check("logout", 0, &["2| Logged out of cluster \"default\"."]).await;
    assert!(stored_key(user).is_empty() && !is_valid(&demo, &second).await);

    check_error(&user.flynn_answering("login --token-stdin", "key\n").await, "flynn cluster add");
    let token = dev.post("/tokens", r#"{"name":"ci"}"#).await.field("secret");
    let output = user.flynn_answering("login --token-stdin", &format!("{token}\n")).await;
    TestUser::check(&output, 0, &["2| Logged in to cluster \"default\" as …"]);
    assert_eq!(stored_key(user), token);
}

#[tokio::test]
async fn an_invitation_link_sets_the_password_and_prepares_the_push() {
    // Without a domain, links have the address at which the client reaches the controller.
    let cluster =
        fixture::TestCluster::start_with(|config| config.default_route_domain = None).await;
    cluster.team_app("shop", "demo").await;
    let admin = TestUser::of(&cluster);
    let zeros = "A".repeat(39);
    admin.write_rc(&format!("{}  TLSPin = \"a+b/{zeros}=\"\n", admin.read_rc()));
    let invite = format!("user invite {DEV} --role deployer");
    check_error(&admin.flynn(&invite).await, "requires a team or an app");
    check_error(&admin.flynn(&format!("{invite} --team a --app b")).await, "cannot be combined");
    let invited = admin.flynn(&format!("{invite} --team shop")).await;
    let pattern = format!("1| {}/invite#invite_…&pin=a%2Bb%2F{zeros}%3D", cluster.url());
    TestUser::check(&invited, 0, &[&pattern, "2| …"]);

    let mut user = TestUser::with_key(&cluster, "");
    let link = invited.out.trim();
    for copied in
        [link.to_owned(), format!("<{link}>."), format!("~\"{link}\"~"), format!("{link}.")]
    {
        let output =
            user.flynn_answering(&format!("login --password-stdin {copied}"), "short\n").await;
        check_error(&output, "at least 12 characters");
    }
    let (fragment, pin) = (link.find('#').unwrap(), link.find('&').unwrap());
    for end in (fragment..link.len()).filter(|end| *end != pin) {
        check_error(
            &user.flynn(&format!("login {}", &link[..end])).await,
            "the link is incomplete",
        );
    }
    let git = |words: &[&str]| {
        let done =
            std::process::Command::new("git").args(words).current_dir(user.home.path()).output();
        String::from_utf8(done.unwrap().stdout).unwrap()
    };
    git(&["init", "-q"]);
    // The prompt for the address also takes the link.
    user.environment.reads_from_terminal = true;
    let foreign = "https://controller.other.test/invite#c0de\n";
    check_error(
        &user.flynn_answering("login", foreign).await,
        "is for https://controller.other.test",
    );
    let output =
        user.flynn_answering("login --password-stdin", &format!("{link}\n{PASSWORD}\n")).await;
    assert!(output.status == 0 && output.err.contains("as deployer on team shop"), "{output:?}");
    assert_eq!(git(&["remote", "get-url", "flynn"]), "https://git.gold.test/demo.git\n");
    assert!(user.flynn("whoami").await.out.starts_with(DEV));
    assert!(!user.read_rc().contains("TLSPin"), "a link changes no known pin");
    let login =
        user.flynn_answering(&format!("login --email {DEV} --password-stdin"), PASSWORD).await;
    assert_eq!(login.status, 0, "{login:?}");
}

#[tokio::test]
async fn tokens_are_created_listed_and_revoked() {
    let mut demo = Demo::start().await;
    demo.log_in("admin", On::App("demo")).await;
    let mut secrets = Vec::new();
    for words in ["token create ci --app demo", "-a demo token create twin"] {
        let output = demo.succeeds(&format!("{words} --role deployer --expires 90d")).await;
        assert!(!output.err.contains("warning"), "{output:?}");
        secrets.push(output.out.trim().to_owned());
    }
    let (tokens, rows) = (demo.api().tokens().await.unwrap(), demo.succeeds("token").await.rows());
    let ids = ["ci", "twin"].map(|name| {
        let token = tokens.iter().find(|token| token.name == name).unwrap();
        let expiry = token.expires_at.unwrap().0;
        assert_eq!((expiry - token.created_at.0 + chrono::TimeDelta::minutes(1)).num_days(), 90);
        let row = format!(
            "{} {name} {DEV} deployer on app demo {} never",
            token.id,
            expiry.format("%F %R UTC")
        );
        assert!(rows.contains(&row), "{row}: {rows:?}");
        token.id.to_string()
    });
    let output = demo.succeeds("token create twin").await;
    assert!(output.err.ends_with(&format!("flynn token remove {}\n", ids[1])), "{output:?}");
    check_error(&demo.flynn("token create ci --expires 99y").await, "error: --expires ");
    check_error(&demo.flynn("token revoke twin").await, &ids[1]);
    check_error(&demo.flynn("token revoke none").await, "token \"none\" not found");
    demo.check("token revoke ci", 0, &["2| Revoked token ci of dev@example.com."]).await;
    assert!(!is_valid(&demo, &secrets[0]).await && is_valid(&demo, &secrets[1]).await);
}

#[tokio::test]
async fn a_token_is_read_from_the_environment() {
    let mut demo = Demo::start().await;
    let created = demo.succeeds("token create ci --app demo --role deployer --expires 1d").await;
    let token = created.out.trim();
    demo.sql("UPDATE tokens SET expires_at = '2130-01-02T03:04:05Z'").await;
    demo.user.environment.token = Some(token.to_owned());
    let lines =
        ["1| token ci", "1| Roles:    deployer on app demo", "1| Expires:  2130-01-02 03:04 UTC"];
    demo.check("whoami", 0, &lines).await;
    demo.sql("UPDATE tokens SET expires_at = now()").await;
    demo.fails("whoami", "\nhint: FLYNN_TOKEN is set").await;
    demo.succeeds("cluster default default").await;
    assert!(!demo.user.read_rc().contains(token));

    demo.user.environment.token = Some(String::new());
    check_error(&demo.flynn("apps").await, "FLYNN_TOKEN is set, but empty");

    let mut job = TestUser::new();
    check_error(&job.flynn("whoami").await, "no clusters configured\nhint: run `flynn login");
    job.environment.token = Some("flynn_ci".to_owned());
    check_error(&job.flynn("apps").await, "set FLYNN_DOMAIN");
    job.environment.domain = Some("ci.test".to_owned());
    let git =
        job.flynn_answering("git-credentials get", "protocol=https\nhost=git.ci.test\n").await;
    assert!(git.out.ends_with("password=flynn_ci\n") && job.read_rc().is_empty(), "{git:?}");
    for url in ["https://ci.test/", "https://dashboard.ci.test"] {
        job.environment.domain = Some(url.to_owned());
        let request = "protocol=https\nhost=git.ci.test\n";
        assert_eq!(job.flynn_answering("git-credentials get", request).await.out, git.out);
    }
    job.environment.domain = Some("https://ci.test/apps".to_owned());
    check_error(&job.flynn("apps").await, "invalid FLYNN_DOMAIN");

    // The pin is parsed before anything is sent.
    job.environment.domain = Some("localhost:1".to_owned());
    job.environment.tls_pin = Some("short".to_owned());
    check_error(
        &job.flynn_answering("login --token-stdin", "flynn_ci\n").await,
        "decoding tls pin",
    );
}

#[tokio::test]
async fn a_failed_revocation_does_not_look_like_success() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    check_error(&user.flynn(&format!("user remove -y {DEV} -a demo")).await, "does not take -a");
    assert_eq!(controller.changes(), [""; 0]);

    controller.answer("PUT /account/password", "{}");
    let input = format!("old\n{PASSWORD}\n");
    let output = user.flynn_answering("user password --password-stdin --revoke", &input).await;
    check_error(&output, "Changed your password");
    check_error(&output, "error: resource not found");
}

#[tokio::test]
async fn roles_are_granted_and_removed() {
    let demo = Demo::start().await;
    let dev = demo.user("dev", "viewer", On::Team("shop")).await;
    demo.check("create store --team shop", 0, &["2| Created store"]).await;
    let add = format!("-a store access add {DEV} --role admin");
    check_error(
        &TestUser::with_key(&demo, &dev.token).flynn(&add).await,
        "requires the role admin",
    );
    let output = demo.user.flynn_answering(&add, "yes\n").await;
    let lines: Vec<_> = output.err.lines().collect();
    assert!(
        lines[0].starts_with("warning: ")
            && lines[1..] == ["dev@example.com is now admin on app store."],
        "{output:?}"
    );
    let rows = [
        "1| NAME             ROLE    SCOPE",
        "1| dev@example.com  admin   app store",
        "1| dev@example.com  viewer  team shop",
    ];
    demo.check("-a store access", 0, &rows).await;
    let output = demo.succeeds(&format!("-a store access remove {DEV}")).await;
    assert!(output.err.contains("is still viewer on team shop"), "{output:?}");
    assert_eq!(dev.get("/apps/store/role").await.field("role"), "viewer");

    let lines = [
        "1| === shop",
        "1| Apps: store",
        "1| ",
        "1| MEMBER           ROLE",
        "1| dev@example.com  viewer",
    ];
    demo.check("team show shop", 0, &lines).await;
    let apps = demo.succeeds("apps").await.out;
    let teams: Vec<_> = apps.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(teams, ["TEAM", "shop", "default"]);

    demo.grant(DEV, "admin", On::App("store")).await;
    demo.grant(DEV, "viewer", On::App("demo")).await;
    for (name, app) in [("ci", "store"), ("elsewhere", "demo")] {
        let token = serde_json::json!({"name": name, "app": app, "role": "viewer"});
        dev.post("/tokens", &token.to_string()).await.ok();
    }
    let lines = [
        "2| Removed dev@example.com from team shop.",
        "2| Also removed their roles on store.",
        "2| Replace these where CI uses them, because they have lost their access: token \"ci\" of store.",
        "2| hint: their schedules…",
    ];
    demo.check(&format!("team remove shop {DEV}"), 0, &lines).await;
    assert_eq!(
        (dev.get("/apps/store").await.status, dev.get("/apps/demo").await.status),
        (404, 200)
    );
}

#[tokio::test]
async fn users_change_their_password_and_second_factor() {
    let mut demo = Demo::start().await;
    demo.log_in("viewer", On::App("demo")).await;
    let run = async |words: &str, input: &str| {
        demo.user.flynn_answering(&format!("user {words} --password-stdin"), input).await
    };
    let output = run("password", &format!("{PASSWORD}\r\n{NEW_PASSWORD}")).await;
    assert_eq!(output.status, 0, "{output:?}");
    let password = format!("{NEW_PASSWORD}\n");
    let output = run("totp enable", &format!("{password}1\n")).await;
    assert!(output.status == 1 && output.rows()[1].starts_with("otpauth://totp/"), "{output:?}");

    // --totp confirms the pending secret, unless the account has a second factor that the code belongs to.
    let code = one_time_code(&demo, "totp_pending").await;
    let enabled = run(&format!("totp enable --totp {code}"), &password).await;
    assert!(
        enabled.status == 0 && enabled.err.contains("Logins now require a one-time code."),
        "{enabled:?}"
    );
    let replaced =
        run(&format!("totp enable --totp {}", enabled.rows()[0]), &format!("{password}1\n")).await;
    assert!(
        replaced.rows()[1].starts_with("otpauth://totp/") && replaced.out != output.out,
        "{replaced:?}"
    );
    assert_eq!(demo.proxy.last_body("POST /account/totp/confirm"), json!({"totp": "1"}));

    let left = format!(" {} left\n", enabled.rows().len() - 1);
    assert!(demo.succeeds("whoami").await.out.ends_with(&left), "{left}");
    let renewed =
        run(&format!("totp recovery-codes --totp {}", enabled.rows()[1]), &password).await;
    assert!(
        renewed.rows().len() == enabled.rows().len() && renewed.out != enabled.out,
        "{renewed:?}"
    );
}

#[tokio::test]
async fn a_password_change_lists_the_other_credentials_and_offers_to_revoke_them() {
    const SSH_KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti laptop";
    let mut demo = Demo::start().await;
    let dev = demo.log_in("admin", On::Team("shop")).await;
    let mut token = None;
    for (flag, is_terminal, reply, is_revoked) in [
        ("", false, "yes", false),
        ("", true, "no", false),
        ("", true, "yes", true),
        ("--revoke", false, "", true),
    ] {
        if token.is_none() {
            token = Some(text(&dev.post("/tokens", r#"{"name":"ci"}"#).await.ok()["secret"]));
            dev.post("/keys", &json!({"key": SSH_KEY}).to_string()).await.ok();
            let invitation = r#"{"email":"guest@example.com","team":"shop","role":"deployer"}"#;
            dev.post("/invitations", invitation).await.ok();
        }
        demo.set_password(&dev).await;
        demo.user.environment.reads_from_terminal = is_terminal;
        let command = format!("user password --password-stdin {flag}");
        let output = demo
            .user
            .flynn_answering(&command, &format!("{PASSWORD}\n{NEW_PASSWORD}\n{reply}\n"))
            .await;
        assert_eq!(output.status, 0, "{output:?}");
        for listed in ["all roles of its owner", "SHA256:", "deployer on team shop"] {
            assert!(output.out.contains(listed), "{output:?}");
        }
        assert_eq!(is_valid(&demo, token.as_ref().unwrap()).await, !is_revoked, "{output:?}");
        assert_eq!(
            output.err.contains("flynn user credentials --revoke"),
            !is_revoked,
            "{output:?}"
        );
        token.take_if(|_| is_revoked);
    }
}
