//! `flynn login`, `logout`, `whoami`, `user`, `team`, `access` and `token`, and credentials from the environment.

use serde_json::{Value, json};

use crate::answers::{A, demo};
use crate::controller::Controller;
use crate::invocation::{CommandOutput, TestUser};

const AT: &str = "2030-01-02T03:04:05Z";
const DEV: &str = "dev@example.com";
const PASSWORD: &str = "correct horse battery";

#[track_caller]
pub(crate) fn check_error(output: &CommandOutput, text: &str) {
    assert!(output.status == 1 && output.out.is_empty() && output.err.contains(text), "{output:?}");
}

fn error(code: &str, message: &str, reason: &str) -> String {
    json!({"code": code, "message": message, "detail": {"reason": reason}}).to_string()
}

fn token(id: &str, name: &str) -> Value {
    json!({"id": id, "name": name, "user": DEV, "session": false, "created_at": AT, "expires_at": AT})
}

fn grant(scope: &str, role: &str) -> Value {
    json!({"user": DEV, scope: "demo", "role": role, "created_at": AT})
}

fn invitation() -> Value {
    json!({"id": "i1", "email": DEV, "team": "shop", "role": "deployer", "invited_by": "cluster key",
        "created_at": AT, "expires_at": AT})
}

fn session(secret: &str) -> String {
    json!({"token": token("s1", "laptop"), "secret": secret}).to_string()
}

/// The body of the last request that begins with `call`.
fn body(controller: &Controller, call: &str) -> Value {
    let changes = controller.changes();
    let body = changes.iter().rev().find_map(|change| change.strip_prefix(call));
    serde_json::from_str(body.unwrap_or_else(|| panic!("no {call} in {changes:?}"))).expect("JSON")
}

/// A user whose cluster has this key.
pub(crate) fn user_with_key(controller: &Controller, key: &str) -> TestUser {
    let user = TestUser::with_images(controller.accept_any_key());
    user.write_rc(&user.read_rc().replace("\"kk\"", &format!("{key:?}")));
    user
}

#[tokio::test]
async fn a_login_is_stored_as_the_key_and_ended_by_logout() {
    let controller = Controller::start().await;
    let user = user_with_key(&controller, "kk");
    let (login, input) = (format!("login --email {DEV} --password-stdin"), format!("{PASSWORD}\n"));
    check_error(&user.flynn_answering(&login, &input).await, "would replace the cluster key");
    check_error(&user.flynn("logout").await, "uses the cluster key, not a login");
    check_error(&user.flynn("login -f").await, "stdin is not a terminal\nhint: use --email");
    check_error(&user.flynn(&format!("login -f --email {DEV}")).await, "use --password-stdin");
    check_error(&user.flynn(&format!("login {DEV}")).await, "invalid cluster domain");
    assert_eq!(controller.asked(), [""; 0]);

    controller
        .answer_status("POST /login", 401, "")
        .answer_status("POST /login", 401, &error("unauthorized", "wrong password", ""))
        .answer_status("POST /login", 401, &error("unauthorized", "code", "totp_required"))
        .answer("POST /login", &session("flynn_one"))
        .answer("POST /login", &session("flynn_two"))
        .answer("POST /logout", "{}")
        .answer("GET /ca-cert", "PEM");
    let forced = format!("{login} -f");
    for text in ["does not support accounts", "error: wrong password", "use --totp CODE"] {
        check_error(&user.flynn_answering(&forced, &input).await, text);
        assert!(user.read_rc().contains("Key = \"kk\""));
    }
    let done = ["2| Logged in to cluster \"default\" as dev@example.com."];
    TestUser::check(
        &user.flynn_answering(&format!("{forced} --totp 012345"), &input).await,
        0,
        &done,
    );
    let sent = body(&controller, "POST /login ");
    assert_eq!([&sent["email"], &sent["password"], &sent["totp"]], [DEV, PASSWORD, "012345"]);
    assert_eq!(controller.key_of("POST /login"), "");
    let git =
        user.flynn_answering("git-credentials get", "protocol=https\nhost=git.gold.test\n").await;
    assert!(git.out.ends_with("password=flynn_one\n"), "{git:?}");
    let config = std::fs::read_to_string(user.home.path().join(".gitconfig")).unwrap();
    assert!(config.contains("helper = /usr/bin/flynn git-credentials"), "{config}");

    // A second login needs no --force, and ends the first session.
    TestUser::check(&user.flynn_answering(&login, &input).await, 0, &done);
    assert_eq!(controller.key_of("POST /logout"), "flynn_one");
    TestUser::check(&user.flynn("logout").await, 0, &["2| Logged out of cluster \"default\"."]);
    assert_eq!(controller.key_of("POST /logout"), "flynn_two");
    assert!(user.read_rc().contains("  Key = \"\"\n  ControllerURL"), "{}", user.read_rc());

    let caller = json!({"kind": "token", "name": "token ci", "cluster_admin": false});
    controller.answer("GET /whoami", &caller.to_string());
    check_error(&user.flynn_answering("login --token-stdin", "kk\n").await, "flynn cluster add");
    let output = user.flynn_answering("login --token", "flynn_ci\n").await;
    TestUser::check(&output, 0, &["2| Logged in to cluster \"default\" as token ci."]);
    assert!(user.read_rc().contains("Key = \"flynn_ci\""));
}

#[tokio::test]
async fn an_invitation_link_sets_the_password_and_prepares_the_push() {
    let controller = demo().await;
    let details = json!({"invitation": invitation(), "sets_password": true});
    controller
        .answer(
            "POST /invitations",
            &json!({"invitation": invitation(), "code": "c0de"}).to_string(),
        )
        .answer("POST /invite/inspect", &details.to_string())
        .answer("POST /invite/accept", &session("flynn_new"))
        .answer("GET /ca-cert", "PEM");
    let admin = TestUser::with(&controller);
    let zeros = "A".repeat(39);
    admin.write_rc(&format!("{}  TLSPin = \"a+b/{zeros}=\"\n", admin.read_rc()));
    let invite = format!("user invite {DEV} --role deployer");
    check_error(&admin.flynn(&invite).await, "requires a team or an app");
    check_error(&admin.flynn(&format!("{invite} --team a --app b")).await, "cannot be combined");
    let link = admin.flynn(&format!("{invite} --team shop")).await.out;
    assert_eq!(link, format!("{}/invite#c0de&pin=a%2Bb%2F{zeros}%3D\n", controller.url));
    let sent = json!({"email": DEV, "team": "shop", "role": "deployer"});
    assert_eq!(body(&controller, "POST /invitations "), sent);

    let mut user = user_with_key(&controller, "");
    let output = user.flynn_answering(&format!("login --password-stdin {link}"), "short\n").await;
    check_error(&output, "at least 12 characters");
    let whole = link.trim();
    for copied in [format!("<{whole}>."), format!("~\"{whole}\"~"), format!("{whole}.")] {
        let output =
            user.flynn_answering(&format!("login --password-stdin {copied}"), "short\n").await;
        check_error(&output, "at least 12 characters");
    }
    let whole = whole.replace("c0de", &format!("invite_{}", "0".repeat(64)));
    let (fragment, pin) = (whole.find('#').unwrap(), whole.find('&').unwrap());
    for end in (fragment..whole.len()).filter(|end| *end != pin) {
        check_error(
            &user.flynn(&format!("login {}", &whole[..end])).await,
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
        user.flynn_answering("login --password-stdin", &format!("{link}{PASSWORD}\n")).await;
    assert!(output.status == 0 && output.err.contains("as deployer on team shop"), "{output:?}");
    let sent = body(&controller, "POST /invite/accept ");
    assert_eq!([&sent["code"], &sent["password"]], ["c0de", PASSWORD]);
    assert_eq!(git(&["remote", "get-url", "flynn"]), "https://git.gold.test/demo.git\n");
    let rc = user.read_rc();
    assert!(
        rc.contains("flynn_new") && !rc.contains("TLSPin"),
        "a link changes no known pin: {rc}"
    );
}

#[tokio::test]
async fn tokens_are_created_listed_revoked_and_read_from_the_environment() {
    let controller = demo().await;
    let mut ci = token("t1", "ci");
    (ci["app"], ci["role"]) = (json!("demo"), json!("deployer"));
    controller
        .answer("POST /tokens", &json!({"token": ci, "secret": "flynn_ci"}).to_string())
        .answer("GET /tokens", &json!([ci, token("t2", "old"), token("t3", "old")]).to_string())
        .answer("DELETE /tokens/t1", "{}");
    let mut user = user_with_key(&controller, "kk");
    for words in ["token create ci --app demo", "-a demo token create ci"] {
        let output = user.flynn(&format!("{words} --role deployer --expires 90d")).await;
        assert_eq!((output.status, output.out.as_str()), (0, "flynn_ci\n"), "{output:?}");
        let sent =
            json!({"name": "ci", "app": "demo", "role": "deployer", "expires_in": 7_776_000});
        assert_eq!(body(&controller, "POST /tokens "), sent);
    }
    let invalid = json!({"code": "validation_error", "message": "expires_in is too long", "detail": {"field": "expires_in"}});
    controller
        .answer(
            "POST /tokens",
            &json!({"token": token("t3", "old"), "secret": "flynn_old"}).to_string(),
        )
        .answer_status("POST /tokens", 400, &invalid.to_string());
    assert!(!user.flynn("token create ci").await.err.contains("warning"));
    let output = user.flynn("token create old").await;
    assert!(output.status == 0 && output.err.ends_with("flynn token revoke t2\n"), "{output:?}");
    check_error(&user.flynn("token create ci --expires 99y").await, "error: --expires is too long");
    let row = "t1  ci    dev@example.com  deployer on app demo    2030-01-02 03:04 UTC  never\n";
    let listed = user.flynn("token").await;
    assert!(listed.out.contains(row), "{listed:?}");
    check_error(&user.flynn("token revoke old").await, "t2, t3");
    check_error(&user.flynn("token revoke none").await, "token \"none\" not found");
    TestUser::check(
        &user.flynn("token revoke ci").await,
        0,
        &["2| Revoked token ci of dev@example.com."],
    );

    let caller = json!({"kind": "token", "name": "token ci", "cluster_admin": false, "token": ci});
    let expired = error("unauthorized", "the token has expired", "");
    controller.answer("GET /whoami", &caller.to_string()).answer_status(
        "GET /whoami",
        401,
        &expired,
    );
    user.environment.token = Some("flynn_ci".to_owned());
    let lines =
        ["1| token ci", "1| Roles:    deployer on app demo", "1| Expires:  2030-01-02 03:04 UTC"];
    TestUser::check(&user.flynn("whoami").await, 0, &lines);
    assert_eq!(controller.key_of("GET /whoami"), "flynn_ci");
    check_error(
        &user.flynn("whoami").await,
        "error: the token has expired\nhint: FLYNN_TOKEN is set",
    );
    assert_eq!(user.flynn("cluster default default").await.status, 0);
    assert!(!user.read_rc().contains("flynn_ci"));

    user.environment.token = Some(String::new());
    check_error(&user.flynn("apps").await, "FLYNN_TOKEN is set, but empty");

    let mut job = TestUser::new();
    check_error(&job.flynn("whoami").await, "no clusters configured\nhint: run `flynn login");
    job.environment.token = Some("flynn_ci".to_owned());
    check_error(&job.flynn("apps").await, "set FLYNN_DOMAIN");
    job.environment.domain = Some("ci.test".to_owned());
    let git =
        job.flynn_answering("git-credentials get", "protocol=https\nhost=git.ci.test\n").await;
    assert!(git.out.ends_with("password=flynn_ci\n") && job.read_rc().is_empty(), "{git:?}");
}

#[tokio::test]
async fn roles_are_granted_and_removed() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    for words in ["team", "user", "token", "whoami", "-a demo access", "create --team shop"] {
        check_error(&user.flynn(words).await, "version does not support");
    }
    check_error(&user.flynn(&format!("user remove -y {DEV} -a demo")).await, "does not take -a");
    assert_eq!(controller.changes(), [""; 0]);

    let access = "/apps/demo/access/dev%40example.com";
    let grants = json!({"grants": [grant("app", "admin"), grant("team", "viewer")], "tokens": []});
    let team = json!({"name": "shop", "role": "admin", "apps": ["demo"], "created_at": AT,
        "members": [grant("team", "viewer")]});
    let unverified = error("conflict", "not verified", "unverified_user");
    controller
        .answer_status(
            &format!("PUT {access}"),
            403,
            &error("forbidden", "requires the role admin", ""),
        )
        .answer_status(&format!("PUT {access}"), 409, &unverified)
        .answer(&format!("PUT {access}"), &grant("app", "admin").to_string())
        .answer(&format!("DELETE {access}"), "{}")
        .answer("GET /apps/demo/access", &grants.to_string())
        .answer("GET /teams/shop", &team.to_string())
        .answer("POST /apps", r#"{"name":"demo"}"#)
        .answer(
            "GET /apps",
            &json!([{"id": A, "name": "demo", "team": "shop"}, {"name": "old"}]).to_string(),
        );
    let add = format!("-a demo access add {DEV} --role admin");
    TestUser::check(&user.flynn(&add).await, 1, &["2| error: requires the role admin"]);
    let output = user.flynn_answering(&add, "yes\n").await;
    assert_eq!(output.err, "warning: not verified\ndev@example.com is now admin on app demo.\n");
    assert_eq!(
        body(&controller, &format!("PUT {access} ")),
        json!({"role": "admin", "confirm": true})
    );
    let rows = [
        "1| NAME             ROLE    SCOPE",
        "1| dev@example.com  admin   app demo",
        "1| dev@example.com  viewer  team demo",
    ];
    TestUser::check(&user.flynn("-a demo access").await, 0, &rows);
    let output = user.flynn(&format!("-a demo access remove {DEV}")).await;
    assert!(
        output.status == 0 && output.err.contains("is still viewer on team demo"),
        "{output:?}"
    );

    let lines = [
        "1| === shop",
        "1| Apps: demo",
        "1| ",
        "1| MEMBER           ROLE",
        "1| dev@example.com  viewer",
    ];
    TestUser::check(&user.flynn("team show shop").await, 0, &lines);
    TestUser::check(&user.flynn("create demo --team shop").await, 0, &["2| Created demo"]);
    assert_eq!(body(&controller, "POST /apps ")["team"], "shop");
    let apps = user.flynn("apps").await.out;
    let teams: Vec<_> = apps.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(teams, ["TEAM", "shop", "default"]);
}

#[tokio::test]
async fn users_change_their_password_and_second_factor() {
    let controller = Controller::start().await;
    controller
        .answer("PUT /account/password", "{}")
        .answer("POST /account/totp", r#"{"secret":"ABC","url":"otpauth://totp/x"}"#)
        .answer("POST /account/totp/confirm", "{}");
    let user = TestUser::with(&controller);
    let output =
        user.flynn_answering("user password --password-stdin", &format!("old\r\n{PASSWORD}")).await;
    assert_eq!(output.status, 0, "{output:?}");
    let sent = json!({"password": "old", "new_password": PASSWORD});
    assert_eq!(body(&controller, "PUT /account/password "), sent);
    let output = user.flynn_answering("user totp enable --password-stdin", "old\n012345\n").await;
    assert_eq!((output.status, output.out.as_str()), (0, "ABC\notpauth://totp/x\n"), "{output:?}");
    assert_eq!(body(&controller, "POST /account/totp/confirm "), json!({"totp": "012345"}));

    // --totp confirms the pending secret, unless the account has a second factor that the code belongs to.
    for totp in [false, true] {
        let account = json!({"id": "u1", "email": DEV, "verified": true, "invited_by": "", "totp": totp,
            "grants": [], "created_at": AT});
        let caller =
            json!({"kind": "session", "name": DEV, "cluster_admin": false, "user": account});
        controller.answer("GET /whoami", &caller.to_string());
    }
    let enable = "user totp enable --password-stdin --totp 111111";
    TestUser::check(
        &user.flynn_answering(enable, "old\n").await,
        0,
        &["2| Logins now require a one-time code."],
    );
    assert_eq!(body(&controller, "POST /account/totp/confirm "), json!({"totp": "111111"}));
    assert_eq!(user.flynn_answering(enable, "old\n222222\n").await.status, 0);
    assert_eq!(body(&controller, "POST /account/totp ")["totp"], "111111");
    assert_eq!(body(&controller, "POST /account/totp/confirm "), json!({"totp": "222222"}));
}

#[tokio::test]
async fn a_password_change_lists_the_other_credentials_and_offers_to_revoke_them() {
    const REVOKE: &str = "DELETE /account/credentials";
    let key = json!({"id": "k1", "user": DEV, "key": "", "fingerprint": "SHA256:x", "comment": "laptop",
        "created_at": AT});
    let remaining =
        json!({"tokens": [token("t1", "ci")], "ssh_keys": [key], "invitations": [invitation()]});
    for (flag, is_terminal, reply, is_revoked) in [
        ("", false, "yes", false),
        ("", true, "no", false),
        ("", true, "yes", true),
        ("--revoke", false, "", true),
    ] {
        let controller = Controller::start().await;
        for call in ["PUT /account/password", REVOKE] {
            controller.answer(call, &remaining.to_string());
        }
        let mut user = TestUser::with(&controller);
        user.environment.reads_from_terminal = is_terminal;
        let command = format!("user password --password-stdin {flag}");
        let output = user.flynn_answering(&command, &format!("old\n{PASSWORD}\n{reply}\n")).await;
        assert_eq!(output.status, 0, "{output:?}");
        for listed in ["all roles of its owner", "SHA256:x", "deployer on team shop"] {
            assert!(output.out.contains(listed), "{output:?}");
        }
        assert_eq!(
            controller.changes().iter().any(|call| call == REVOKE),
            is_revoked,
            "{output:?}"
        );
        assert_eq!(
            output.err.contains("flynn user credentials --revoke"),
            !is_revoked,
            "{output:?}"
        );
    }

    // An older controller cannot revoke them, which must not look like success.
    let controller = Controller::start().await;
    controller.answer("PUT /account/password", "{}");
    let (user, input) = (TestUser::with(&controller), format!("old\n{PASSWORD}\n"));
    let output = user.flynn_answering("user password --password-stdin --revoke", &input).await;
    check_error(&output, "Changed your password");
    check_error(&output, "does not support `flynn user credentials`");
}

#[tokio::test]
async fn recovery_codes_are_printed_and_counted() {
    let controller = Controller::start().await;
    let account = json!({"id": "u1", "email": DEV, "verified": true, "invited_by": "", "totp": true,
        "recovery_codes": 2, "grants": [], "created_at": AT});
    let caller = json!({"kind": "session", "name": DEV, "cluster_admin": false, "user": account});
    controller
        .answer("GET /whoami", &caller.to_string())
        .answer("POST /account/totp", r#"{"secret":"ABC","url":"otpauth://totp/x"}"#)
        .answer("POST /account/totp/confirm", r#"{"recovery_codes":["a","b"]}"#)
        .answer("POST /account/totp/recovery-codes", r#"{"recovery_codes":["c","d"]}"#);
    let user = TestUser::with(&controller);
    let output = user.flynn_answering("user totp enable --password-stdin", "old\n012345\n").await;
    assert_eq!(output.out, "ABC\notpauth://totp/x\na\nb\n", "{output:?}");
    let output =
        user.flynn_answering("user totp recovery-codes --password-stdin --totp a", "old\n").await;
    assert_eq!(output.out, "c\nd\n", "{output:?}");
    let sent = body(&controller, "POST /account/totp/recovery-codes ");
    assert_eq!(sent, json!({"password": "old", "totp": "a"}));
    assert!(user.flynn("whoami").await.out.ends_with(" 2 left\n"));
}
