//! Passwords, one-time codes, sessions and the limits on attempts.

use aws_lc_rs::hmac;
use futures_util::future::join_all;
use kit_http::Request;
use kit_tasks::Tasks;
use serde_json::json;

use super::{PASSWORD, accept, assert_response, holder, login, post_from, sign_up};
use crate::resources::count;
use crate::support::{DEADLINE, Server, client, config, send};
use crate::users::On;

const DEV: &str = "dev@example.com";
/// The address from which `sign_up` accepts.
const HOME: &str = "192.0.2.1";

/// The code of an authenticator app, `ahead` steps from now.
pub(super) fn code(secret: &str, ahead: i64) -> String {
    let secret = data_encoding::BASE32_NOPAD.decode(secret.as_bytes()).unwrap();
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &secret);
    let tag = hmac::sign(&key, &(chrono::Utc::now().timestamp() / 30 + ahead).to_be_bytes());
    let bytes = &tag.as_ref()[usize::from(tag.as_ref()[19] % 16)..][..4];
    format!("{:06}", u32::from_be_bytes(bytes.try_into().unwrap()) % (1 << 31) % 1_000_000)
}

#[tokio::test]
async fn sessions_begin_with_a_password_and_end() {
    let server = Server::start().await;
    let first = sign_up(&server, "dev").await;
    let second = holder(&server, &login(&server, HOME, "Dev@Example.com", PASSWORD).await);
    let me = second.api().whoami().await.unwrap();
    assert_eq!((me.name.as_str(), me.cluster_admin), (DEV, false));
    assert_eq!(me.user.unwrap().grants[0].team.as_deref(), Some("default"));
    assert_eq!((me.token.unwrap().expires_at.unwrap().0 - chrono::Utc::now()).num_days(), 29);
    assert_eq!(server.get("/whoami").await.field("kind"), "cluster_key");
    let argon2id = "users WHERE password_hash LIKE '$argon2id$v=19$m=19456,t=2,p=1$%'";
    assert_eq!(count(&server, argon2id).await, 1);

    let wrong = login(&server, HOME, DEV, "wrong").await;
    assert_response(&wrong, 401, "wrong email address or password");
    assert_eq!(login(&server, HOME, "nobody@example.com", PASSWORD).await.line(), wrong.line());
    assert_response(&login(&server, HOME, "a\0@b", PASSWORD).await, 400, "email must be");
    let huge = login(&server, HOME, DEV, &"x".repeat(64 << 10)).await;
    assert_response(&huge, 413, "request_body_too_big");

    let ci = server.limited_token(&first, "viewer", On::Cluster).await;
    let change = |old, new| json!({ "password": old, "new_password": new }).to_string();
    let (path, new) = ("/account/password", "another long password");
    assert_response(&first.put(path, &change("wrong", new)).await, 403, "wrong password");
    assert_response(&first.put(path, &change(PASSWORD, "short")).await, 400, "12 to 256");
    assert_response(&ci.put(path, &change(PASSWORD, new)).await, 403, "limited");
    assert_response(&server.put(path, &change(PASSWORD, new)).await, 400, "has no account");
    assert_response(&first.put(path, &change(PASSWORD, new)).await, 200, "ssh_keys");
    assert_eq!(second.get("/whoami").await.status, 401);
    assert_eq!(login(&server, HOME, DEV, PASSWORD).await.status, 401);

    assert_response(&ci.post("/logout", "").await, 400, "not a login session");
    first.api().logout().await.unwrap();
    assert_eq!(first.get("/whoami").await.status, 401);

    // A login ends the least recently used of too many sessions.
    server
        .sql(
            "INSERT INTO tokens (digest, user_id, name, is_session, created_at) \
             SELECT int4send(n), id, 'old-' || n, true, now() - make_interval(mins => n) \
             FROM users, generate_series(1, 50) n",
        )
        .await;
    let third = holder(&server, &login(&server, HOME, DEV, new).await);
    assert_eq!(count(&server, "tokens WHERE is_session").await, 50);
    assert_eq!(count(&server, "tokens WHERE name = 'old-50'").await, 0);
    server.sql("UPDATE tokens SET expires_at = now() WHERE is_session").await;
    assert_eq!(third.get("/whoami").await.status, 401);

    let audit = server.get("/audit").await;
    assert_response(&audit, 200, "Change the password");
    for secret in [PASSWORD, new, &first.token, "invite_"] {
        assert!(!audit.body.contains(secret), "{}", audit.body);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_one_time_code_is_required_and_works_once() {
    let server = Server::start().await;
    let dev = sign_up(&server, "dev").await;
    let password = json!({ "password": PASSWORD }).to_string();
    assert_response(&dev.post("/account/totp", r#"{"password":"x"}"#).await, 403, "wrong password");
    assert_response(
        &dev.post("/account/totp/confirm", r#"{"totp":"1"}"#).await,
        409,
        "enroll first",
    );
    let secret = dev.post("/account/totp", &password).await.field("secret");
    assert_eq!(login(&server, HOME, DEV, PASSWORD).await.status, 200, "it is not confirmed yet");
    assert_response(&dev.post("/account/totp/confirm", r#"{"totp":"1"}"#).await, 403, "wrong");
    let confirmation = code(&secret, 1);
    dev.api().confirm_totp(&confirmation).await.unwrap();

    let with = |password: &str, code: &str| {
        let body = json!({ "email": DEV, "password": password, "totp": code });
        post_from(&server, HOME, "/login", body)
    };
    assert_response(&login(&server, HOME, DEV, PASSWORD).await, 401, "totp_required");
    assert_response(&login(&server, HOME, DEV, "wrong").await, 401, "wrong email address");
    assert_response(&with(PASSWORD, &confirmation).await, 401, "already used");
    // Forgetting the used codes saves waiting for the next one.
    let forget = || server.sql("UPDATE users SET totp_step = 0");
    forget().await;
    let next = code(&secret, 1);
    assert_eq!(with("wrong", &next).await.status, 401);
    let racing = join_all((0..3).map(|_| with(PASSWORD, &next))).await;
    assert_eq!(racing.iter().filter(|response| response.status == 200).count(), 1, "{racing:?}");

    assert_response(&dev.post("/account/totp/disable", &password).await, 403, "totp_required");
    assert_response(&dev.post("/account/totp", &password).await, 403, "totp_required");
    forget().await;
    let proof = json!({ "password": PASSWORD, "totp": code(&secret, 1) }).to_string();
    assert_response(&dev.post("/account/totp/disable", &proof).await, 200, "{}");
    assert_eq!(login(&server, HOME, DEV, PASSWORD).await.status, 200);

    // Wrong codes count as failed attempts.
    server.sql("UPDATE users SET totp_secret = 'secret'; DELETE FROM login_attempts").await;
    assert_eq!(with(PASSWORD, "1").await.status, 401);
    assert_eq!(count(&server, "login_attempts WHERE count = 1").await, 1);
    server.stop().await;
}

#[tokio::test]
async fn attempts_are_limited_without_locking_users_out() {
    let server = Server::start().await;
    let dev = sign_up(&server, "dev").await;
    let mut refusals = Vec::new();
    for email in [DEV, "nobody@example.com"] {
        let addresses: Vec<_> = (0..12).map(|number| format!("198.51.100.{number}")).collect();
        let guesses =
            join_all(addresses.iter().map(|from| login(&server, from, email, "guess"))).await;
        let with_status = |status| guesses.iter().filter(|it| it.status == status).count();
        assert_eq!((with_status(401), with_status(429)), (10, 2));
        refusals.push(login(&server, "203.0.113.1", email, PASSWORD).await);
    }
    for refusal in &refusals {
        assert_response(refusal, 429, "too many failed login attempts: try again in");
        assert_eq!(refusal.json()["retry"], false);
    }
    assert_eq!(count(&server, "login_attempts WHERE key = sha256('203.0.113.1')").await, 0);

    // Another controller has the same counters.
    let tasks = Tasks::root("other");
    let other = client(&controller::start(config(&server.database), &tasks).await.unwrap(), "");
    let body = json!({ "email": DEV, "password": PASSWORD }).to_string();
    let status = async || {
        send(&other, Request::new(http::Method::POST, "/login").body(body.clone())).await.status
    };
    crate::resources::until("the other controller is ready", async || status().await != 503).await;
    assert_eq!(status().await, 429);
    tasks.shutdown(DEADLINE).await;

    assert_eq!(dev.get("/whoami").await.status, 200);
    assert_eq!(login(&server, HOME, DEV, PASSWORD).await.status, 200, "the address is known");
    let reset = server.post("/users/dev@example.com/reset", "").await;
    assert_eq!(accept(&server, &reset, PASSWORD).await.status, 200);
    server.sql("UPDATE login_attempts SET expires_at = now()").await;
    assert_eq!(login(&server, "203.0.113.1", DEV, PASSWORD).await.status, 200);

    // An address is limited across accounts, whatever the client puts before it.
    let spoofed = |number| format!("10.9.9.{number}, 2001:db8::{number}, 10.0.0.1");
    assert_eq!(login(&server, &spoofed(1), "a@example.com", "guess").await.status, 401);
    server.sql("UPDATE login_attempts SET count = 29 WHERE key = sha256('2001:db8::/64')").await;
    assert_eq!(login(&server, &spoofed(2), "b@example.com", "guess").await.status, 401);
    assert_eq!(login(&server, &spoofed(3), "c@example.com", "guess").await.status, 429);
    server.stop().await;
}
