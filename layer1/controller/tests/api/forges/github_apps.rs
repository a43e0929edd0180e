//! GitHub Apps: the manifest flow, installation tokens, and the boundary between teams.

use serde_json::{Value, json};

use super::mock::APP_SECRET;
use super::{Fixture, assert_refused, commit, push};
use crate::users::On;

const APPS: &str = "/teams/retail/github-apps";

#[tokio::test]
async fn a_github_app_serves_only_the_admins_of_its_team() {
    let it = Fixture::start().await;
    it.server.team_app("bank", "vault").await;
    let stranger = it.server.user("stranger", "admin", On::Team("bank")).await;
    let colleague = it.server.user("colleague", "admin", On::Team("retail")).await;
    let owner = it.server.user("owner", "admin", On::App("shop")).await;

    let new = json!({"organization": "acme", "server": it.forge_url});
    let started = it.admin.post("/teams/retail/github-manifests", &new.to_string()).await;
    let (action, manifest) = (
        started.field("action"),
        serde_json::from_str::<Value>(&started.field("manifest")).unwrap(),
    );
    let state = action
        .strip_prefix(&format!("{}/organizations/acme/settings/apps/new?state=", it.forge_url))
        .unwrap();
    assert_eq!(
        manifest["redirect_url"],
        "https://dashboard.example.com:8443/teams/retail/github/callback"
    );
    let url = manifest["hook_attributes"]["url"].as_str().unwrap();
    assert_eq!(it.github(url, "", "ping", &json!({})).await.status, 404);

    let code = |code: &str| json!({"code": code, "state": state}).to_string();
    assert_refused(
        &stranger.post("/teams/bank/github-apps", &code("good")).await,
        400,
        "start again",
    );
    assert_refused(&colleague.post(APPS, &code("good")).await, 400, "start again");
    assert_refused(&it.admin.post(APPS, &code("../expired")).await, 409, "has expired");
    let registered = it.admin.post(APPS, &code("good")).await;
    assert!(
        !registered.body.contains("SECRET") && !registered.body.contains("PRIVATE"),
        "{registered:?}"
    );
    let id = registered.field("id");
    assert_refused(&it.admin.post(APPS, &code("good")).await, 400, "start again");
    let repositories = colleague.api().github_repositories("retail", &id).await.unwrap();
    assert_eq!((repositories.len(), repositories[0].name.as_str()), (101, "acme/shop"));

    let link = |url: &str| json!({"url": url, "github_app": id});
    let picked = link(&repositories[0].url);
    for team in ["retail", "bank"] {
        assert_eq!(
            stranger.get(&format!("/teams/{team}/github-apps/{id}/repositories")).await.status,
            404
        );
    }
    assert_refused(
        &stranger.post("/apps/vault/forge", &picked.to_string()).await,
        404,
        "no such GitHub App",
    );
    assert_refused(&it.connect(&owner, picked.clone()).await, 403, "role admin on team");
    assert_refused(
        &it.connect(&it.admin, link("https://elsewhere.test/acme/shop")).await,
        400,
        "must be a repository on",
    );
    assert_refused(
        &it.connect(&it.admin, link(&format!("{}/other/repo", it.forge_url))).await,
        409,
        "Install the App",
    );
    assert_eq!(it.connect(&it.admin, picked).await.json()["link"]["webhook_url"], url);
    assert_refused(&it.admin.delete(&format!("{APPS}/{id}")).await, 409, "forge remove");

    let mut other = push('0', 'b');
    other["repository"]["id"] = json!(8);
    assert_eq!(it.github(url, APP_SECRET, "push", &other).await.json(), json!({"details": []}));
    assert_eq!(it.github(url, "wrong", "push", &push('0', 'a')).await.status, 401);
    assert_eq!(it.github(url, APP_SECRET, "push", &push('0', 'a')).await.status, 200);
    it.sync().await;
    assert_eq!(
        (it.builds("shop").await, it.states('a')),
        (vec!["/acme/shop.git#refs/heads/main a".to_owned()], vec![json!("pending")])
    );
    // The build's token can only read this repository.
    it.server.turn_encryption_off().await;
    let passwords = it.texts("SELECT input -> 'credential' ->> 'password' FROM builds").await;
    assert_eq!(passwords, ["SECRET-installation-shop-contents"]);
    // A build that has waited gets a new one.
    let expire = r#"UPDATE builds SET input = jsonb_set(input, '{credential,password}', '"expired"');
        UPDATE forge_statuses SET created_at = now() - interval '61 minutes'"#;
    it.server.sql(expire).await;
    let input = it.server.api().claim_build().await.unwrap().unwrap().input;
    let controller_api::BuildInput::Git { credential, .. } = input else { panic!() };
    assert_eq!(credential.unwrap().password, passwords[0]);
    // A build from a URL gets the token only for the connected branch.
    for (reference, want) in [("main", passwords[0].as_str()), ("other", "none")] {
        let git = json!({"url": repositories[0].url, "reference": reference});
        it.admin.post("/apps/shop/setup", &json!({"build": {"git": git}}).to_string()).await.ok();
        let query = "SELECT coalesce(input -> 'credential' ->> 'password', 'none') FROM builds WHERE state = 'queued'";
        assert_eq!(it.texts(query).await, [want]);
    }

    // Calls share one token, and a rename stops nothing, with or without a webhook.
    let issued = it.forge.calls("/access_tokens");
    assert_eq!(issued.iter().filter(|it| it["permissions"]["statuses"] == "write").count(), 1);
    *it.forge.is_renamed.lock() = true;
    assert_eq!(it.admin.api().deploy_forge("shop").await.unwrap().commit, commit('a'));
    let mut renamed = push('a', 'c');
    renamed["repository"]["full_name"] = json!("corp/store");
    *it.forge.head.lock() = commit('c');
    assert_eq!(it.github(url, APP_SECRET, "push", &renamed).await.status, 200);
    it.sync().await;
    assert_eq!(it.builds("shop").await[0], "/corp/store.git#refs/heads/main c");

    assert_refused(
        &it.server.put("/apps/shop/team", r#"{"team": "bank"}"#).await,
        409,
        "GitHub App",
    );
    // A controller that does not know links can move the app.
    it.server.sql("UPDATE apps SET team = 'bank' WHERE name = 'shop'").await;
    *it.forge.head.lock() = commit('b');
    assert_refused(
        &stranger.post("/apps/shop/forge/builds", "").await,
        409,
        "does not have the GitHub App",
    );
    assert_eq!(stranger.delete("/apps/shop/forge").await.status, 200);
    it.admin.api().remove_github_app("retail", &id).await.unwrap();
    assert_eq!(it.github(url, APP_SECRET, "push", &push('a', 'b')).await.status, 404);
    it.stop().await;
}
