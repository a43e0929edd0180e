//! What changes on the forge during a connection's life: policies, tokens, names, pipelines and rate limits.

use super::mock::{NEW_TOKEN, WEAK_TOKEN};
use super::*;

#[tokio::test]
async fn a_connection_that_cannot_fetch_is_refused() {
    let it = Fixture::start().await;
    let github = json!({"type": "github", "token": TOKEN});
    *it.forge.fault.lock() = Some(("/keys".to_owned(), 422));
    assert_refused(
        &it.connect(&it.admin, github.clone()).await,
        409,
        "or connect with a GitHub App",
    );
    for name in ["private", "missing"] {
        let manual = json!({"type": "github", "url": format!("{}/acme/{name}", it.forge_url)});
        assert_refused(&it.connect(&it.admin, manual).await, 400, "is private or does not exist");
    }
    assert_eq!(
        (it.texts("SELECT id::text FROM forge_links").await, it.forge.calls("/hooks")),
        (vec![], vec![])
    );

    // A key that somebody has added is enough, and is not Flynn's to remove.
    let key = it.admin.api().deploy_key("shop").await.unwrap().public_key;
    *it.forge.keys.lock() = vec![json!({"id": 12, "key": key, "enabled": false})];
    assert_eq!(it.connect(&it.admin, github.clone()).await.status, 409);
    it.forge.keys.lock()[0]["enabled"] = json!(true);
    assert_eq!(it.connect(&it.admin, github).await.status, 200);
    assert_eq!(it.admin.put(FORGE, &json!({"token": NEW_TOKEN}).to_string()).await.status, 200);
    *it.forge.fault.lock() = Some(("limit=100".to_owned(), 403));
    assert_eq!(it.admin.put(FORGE, &json!({"token": WEAK_TOKEN}).to_string()).await.status, 200);
    it.admin.api().disconnect_forge("shop").await.unwrap();
    assert!(it.forge.calls("/keys/12").is_empty());
    it.stop().await;
}

#[tokio::test]
async fn a_new_token_takes_over_the_deploy_key() {
    let it = Fixture::start().await;
    it.connect_github(&[]).await;
    let owners = || Vec::from_iter(it.forge.keys.lock().iter().map(|key| key["token"].clone()));
    let replace = async |token| it.admin.put(FORGE, &json!({"token": token}).to_string()).await;
    assert_refused(&replace(WEAK_TOKEN).await, 409, "The token was not replaced");
    assert_eq!(owners(), [TOKEN]);
    assert!(!crate::encrypted_columns::dump(&it.server).contains(TOKEN));
    it.server.turn_encryption_off().await;
    assert_eq!(it.texts("SELECT settings ->> 'token' FROM forge_links").await, [TOKEN]);
    assert_eq!((replace(NEW_TOKEN).await.status, owners()), (200, vec![json!(NEW_TOKEN)]));
    // The token was deleted first, and its key with it.
    it.forge.keys.lock().clear();
    assert_eq!((replace(TOKEN).await.status, owners()), (200, vec![json!(TOKEN)]));

    // Disconnecting leaves the key behind, and the next connection replaces it.
    *it.forge.fault.lock() = Some(("/keys/12".to_owned(), 500));
    it.admin.api().disconnect_forge("shop").await.unwrap();
    *it.forge.fault.lock() = None;
    assert_eq!(owners(), [TOKEN]);
    let connected = it.connect(&it.admin, json!({"type": "github", "token": NEW_TOKEN})).await;
    assert_eq!((connected.status, owners()), (200, vec![json!(NEW_TOKEN)]));
    // Its title identifies a key whose ID was not recorded, also after the app was renamed.
    it.server.sql("UPDATE forge_links SET settings = settings - 'deploy_key_id'").await;
    it.forge.keys.lock()[0]["title"] = json!("Flynn: store");
    assert_eq!((replace(TOKEN).await.status, owners()), (200, vec![json!(TOKEN)]));
    it.stop().await;
}

#[tokio::test]
async fn the_token_is_not_replaced_if_the_deploy_key_is_disabled() {
    let it = Fixture::start().await;
    it.connect_github(&[]).await;
    let key = it.admin.api().deploy_key("shop").await.unwrap().public_key;
    // An ID that Flynn did not record, so that the key cannot be removed and added again.
    *it.forge.keys.lock() = vec![json!({"id": 13, "key": key, "enabled": false})];
    it.server.sql("UPDATE forge_links SET settings = settings - 'deploy_key_id'").await;
    let replaced = it.admin.put(FORGE, &json!({"token": NEW_TOKEN}).to_string()).await;
    assert_refused(&replaced, 409, "The token was not replaced");
    it.stop().await;
}

#[tokio::test]
async fn an_unbuilt_push_is_reported_until_a_later_one_is_built() {
    let it = Fixture::start().await;
    it.connect_github(&[]).await;
    let problem = async || it.admin.api().app_info("shop").await.unwrap().unbuilt_push;
    it.push_to_github(&push('a', 'b')).await;
    assert_eq!(problem().await, None);
    it.server.sql("UPDATE builds SET error = E'access denied\\nits output'").await;
    it.finish_builds("failed").await;
    it.sync().await;
    let failed = "main bbbbbbb was not built: build 1 failed: access denied";
    assert_eq!(problem().await.unwrap(), failed);
    assert_eq!(it.notices().await, [format!("The push of {failed}")]);

    it.server.sql("UPDATE grants SET role = 'viewer'").await;
    it.push_to_github(&push('b', 'c')).await;
    assert!(
        problem()
            .await
            .unwrap()
            .starts_with("main ccccccc was not built: admin@example.com connected")
    );
    assert_eq!(it.notices().await.len(), 2);
    it.server.sql("UPDATE grants SET role = 'admin'").await;

    // The repository has been transferred meanwhile. The API, and not the webhook, says where to.
    *it.forge.is_renamed.lock() = true;
    let mut moved = push('c', 'd');
    moved["repository"]["full_name"] = json!("stranger/code");
    it.push_to_github(&moved).await;
    it.finish_builds("succeeded").await;
    assert_eq!(it.builds("shop").await[0], "git@forge.test:corp/store.git#refs/heads/main d");
    assert_eq!((problem().await, it.states('d').pop()), (None, Some(json!("success"))));
    assert_eq!(it.link().await.repository, "corp/store");
    assert_eq!(it.notices().await[2], "The repository acme/shop has moved to corp/store");
    it.stop().await;
}

#[tokio::test]
async fn a_rate_limit_pauses_calls_but_not_deployments() {
    let it = Fixture::start().await;
    it.connect_github(&[]).await;
    *it.forge.limited_calls.lock() = Some(0);
    it.push_to_github(&push('a', 'b')).await;
    it.finish_builds("succeeded").await;
    it.sync().await;
    assert_eq!((it.builds("shop").await.len(), it.forge.limited_calls.lock().take()), (1, Some(1)));
    assert!(it.link().await.last_error.unwrap().contains("resume within 10 min"));
    it.server.sql("UPDATE forge_links SET paused_until = now()").await;
    it.sync().await;
    assert_eq!((it.states('b'), it.link().await.last_error), (vec![json!("success")], None));
    it.stop().await;
}

#[tokio::test]
async fn gitlab_statuses_stay_in_their_pipeline() {
    let it = Fixture::start().await;
    it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await;
    it.admin.api().deploy_forge("shop").await.unwrap();
    it.sync().await;
    it.server.sql("UPDATE builds SET state = 'running'").await;
    it.sync().await;
    it.finish_builds("succeeded").await;
    let statuses = it.forge.calls("POST /api/v4/projects/7/statuses/");
    let [first, running, last] = [0, 1, 2].map(|index| &statuses[index]["pipeline_id"]);
    assert!(first.is_null() && running.is_u64() && running == last, "{statuses:?}");
    it.stop().await;
}

#[tokio::test]
async fn a_public_repository_behind_a_login_is_fetched_with_the_key() {
    let it = Fixture::start().await;
    let url = format!("{}/acme/private", it.forge_url);
    it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN, "url": url})).await;
    it.admin.api().deploy_forge("shop").await.unwrap();
    assert!(it.builds("shop").await[0].starts_with("git@forge.test:"));
    it.stop().await;
}

#[tokio::test]
async fn without_a_credential_a_renamed_repository_deploys_nothing() {
    let it = Fixture::start().await;
    let setup = it.connect(&it.admin, json!({"type": "github"})).await.json()["setup"].clone();
    let [url, secret] = ["webhook_url", "secret"].map(|field| setup[field].as_str().unwrap());
    let mut renamed = push('b', 'c');
    renamed["repository"]["full_name"] = json!("corp/store");
    for body in [push('a', 'b'), renamed] {
        it.github(url, secret, "push", &body).await;
        it.sync().await;
    }
    assert_eq!(it.builds("shop").await.len(), 1);
    it.stop().await;
}
