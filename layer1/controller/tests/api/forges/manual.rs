//! A connection to GitLab without a token, where the webhooks alone decide what is built.

use serde_json::{Value, json};

use super::{FORGE, Fixture, commit, push};

const PINNED: &str = "gitlab.test ssh-ed25519 AAAA";

#[tokio::test]
async fn previews_use_pinned_host_keys_and_no_real_push_is_ignored() {
    let it = Fixture::start().await;
    let connected = it.connect(&it.admin, json!({"url": "git@gitlab.test:acme/shop.git"})).await;
    let setup = connected.json()["setup"].clone();
    let [url, secret] = ["webhook_url", "secret"].map(|field| setup[field].as_str().unwrap());
    let send = async |event: &str, mut body: Value| {
        body["project"] = json!({"id": 1, "path_with_namespace": "acme/shop"});
        let headers = [("x-gitlab-event", event), ("x-gitlab-token", secret)];
        let response = it.deliver(url, &headers, body.to_string()).await;
        it.sync().await;
        response.body
    };

    let api = it.server.api();
    let shop = api.app("shop").await.unwrap().id;
    let release = json!({"app_id": shop, "env": {"BUILD_SSH_HOSTS": PINNED}});
    let release = json!({"id": it.admin.post("/releases", &release.to_string()).await.field("id")});
    assert_eq!(it.admin.put("/apps/shop/release", &release.to_string()).await.status, 200);
    let request = json!({"iid": 1, "title": "Fix", "action": "open", "state": "opened",
        "updated_at": chrono::Utc::now().to_rfc3339(), "last_commit": {"id": commit('f')},
        "source_branch": "fix", "target_branch": "main", "source_project_id": 1});
    send("Merge Request Hook", json!({"object_attributes": request})).await;
    let claim = api.claim_build().await.unwrap().unwrap();
    assert_eq!(Some(claim.app), api.app("shop-pr-1").await.unwrap().id);
    assert_eq!(claim.known_hosts, format!("{PINNED}\n"));

    let deploys = async |branch: &str, before: char, after: char| {
        let (count, mut body) = (it.builds("shop").await.len(), push(before, after));
        body["ref"] = json!(format!("refs/heads/{branch}"));
        send("Push Hook", body).await;
        it.builds("shop").await.len() > count
    };
    // After a forced push back, GitLab sends the same body again.
    for (before, after) in [('a', 'b'), ('b', 'a'), ('a', 'b'), ('b', 'c')] {
        assert!(deploys("main", before, after).await, "{before} to {after}");
    }
    assert!(!deploys("main", 'b', 'c').await && !deploys("main", 'a', 'b').await);

    // Another branch can move to commits that the former one has had.
    for (branch, after) in [("staging", 'c'), ("production", 'b')] {
        assert_eq!(it.admin.put(FORGE, &json!({"branch": branch}).to_string()).await.status, 200);
        assert!(deploys(branch, '1', after).await, "{branch}");
    }
    it.stop().await;
}
