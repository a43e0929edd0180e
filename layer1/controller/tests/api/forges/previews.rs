//! Previews of GitLab's merge requests.

use std::collections::BTreeMap;

use controller_api::PreviewState::{AwaitingApproval, Building, Deployed, Removed, Waiting};
use controller_api::{Preview, PreviewState};
use data_encoding::BASE64;
use serde_json::json;

use super::mock::{REPOSITORY_ID, TOKEN};
use super::{Fixture, assert_refused, commit, sign};
use crate::users::On;

/// Requests from this number on come from a fork.
const FORK: u32 = 10;

impl Fixture {
    /// Sends an event whose time is `seconds` after a fixed time in the future.
    pub(super) async fn merge_request(
        &self,
        number: u32,
        action: &str,
        head: char,
        seconds: i64,
    ) -> String {
        let time =
            chrono::DateTime::from_timestamp(10_000_000_000 + seconds, 0).unwrap().to_rfc3339();
        let last_commit = (head != '-').then(|| json!({"id": commit(head)}));
        let body = json!({"user": {"username": "dev"}, "project": {"id": REPOSITORY_ID, "path_with_namespace": "acme/shop"},
            "object_attributes": {"iid": number, "title": "<b>\u{0}", "action": action, "updated_at": time,
                "state": if action == "close" { "closed" } else { "opened" }, "last_commit": last_commit,
                "source_branch": "fix", "target_branch": "main", "source_project_id": REPOSITORY_ID + u64::from(number >= FORK)}});
        let hook = self.forge.calls("/hooks").remove(0);
        let key = BASE64
            .decode(&hook["signing_token"].as_str().unwrap().as_bytes()["whsec_".len()..])
            .unwrap();
        let signature =
            format!("v1,{}", BASE64.encode(sign(&key, &format!("id.1.{body}")).as_ref()));
        let headers = [
            ("x-gitlab-event", "Merge Request Hook"),
            ("webhook-id", "id"),
            ("webhook-timestamp", "1"),
            ("webhook-signature", &signature),
        ];
        let answer = self.deliver(hook["url"].as_str().unwrap(), &headers, body.to_string()).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.body
    }

    /// The oldest first, once everything has been done.
    pub(super) async fn previews(&self) -> Vec<Preview> {
        self.sync().await;
        self.admin.api().previews("shop").await.unwrap().into_iter().rev().collect()
    }

    async fn preview_states(&self) -> Vec<(u32, PreviewState)> {
        self.previews().await.iter().map(|preview| (preview.number, preview.state)).collect()
    }

    async fn team_apps(&self) -> Vec<String> {
        self.texts(
            "SELECT name FROM apps WHERE team = 'retail' AND deleted_at IS NULL ORDER BY name",
        )
        .await
    }
}

#[tokio::test]
async fn previews_are_isolated_limited_approved_and_deleted() {
    let it = Fixture::start().await;
    let (api, deployer) =
        (it.admin.api(), it.server.user("dev", "deployer", On::App("shop")).await);
    assert_eq!(
        it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await.json()["link"]["preview_limit"],
        3
    );
    let release = json!({"app_id": api.app("shop").await.unwrap().id, "env": {"LIVE": "SECRET"}});
    let release = it.admin.post("/releases", &release.to_string()).await.field("id");
    assert_eq!(
        it.admin.put("/apps/shop/release", &json!({"id": release}).to_string()).await.status,
        200
    );
    let route = json!({"type": "http", "domain": "shop.test", "service": "shop-web", "drain_backends": true, "settings": {"allow": ["192.0.2.0/24"]}});
    it.admin.post("/apps/shop/routes", &route.to_string()).await.field("id");
    assert_eq!(
        deployer
            .post("/apps/shop/preview-env", r#"{"KEY": "SECRET-preview", "GONE": null}"#)
            .await
            .status,
        200
    );

    it.merge_request(1, "open", 'a', 1).await;
    it.merge_request(FORK, "open", 'f', 1).await;
    assert_eq!(it.preview_states().await, [(1, Building), (FORK, AwaitingApproval)]);
    assert_eq!(it.team_apps().await, ["shop", "shop-pr-1"]);
    assert_eq!(it.builds("shop-pr-1").await, ["/acme/shop.git#refs/heads/fix "]);
    let env = async |app: &str| api.app_release(app).await.unwrap().env;
    let want = [
        ("FLYNN_PREVIEW_DOMAIN", "shop-pr-1.example.com"),
        ("FLYNN_PULL_REQUEST", "1"),
        ("KEY", "SECRET-preview"),
    ];
    assert_eq!(
        env("shop-pr-1").await,
        BTreeMap::from(want.map(|(name, value)| (name.to_owned(), value.to_owned())))
    );
    // With a formation, its first build would start no jobs.
    assert!(api.formations("shop-pr-1").await.unwrap().is_empty());
    let policy = api.scaling("shop-pr-1").await.unwrap().processes[0].policy;
    assert_eq!(policy.sleep_after.unwrap().duration().as_secs(), 15 * 60);
    let routes = it.admin.get("/apps/shop-pr-1/routes").await.json();
    assert_eq!(
        (&routes[0]["domain"], &routes[0]["settings"]),
        (&json!("shop-pr-1.example.com"), &route["settings"])
    );
    let app = api.app("shop-pr-1").await.unwrap();
    assert_eq!(app.network_team(), format!("preview.{}", app.id.as_ref().unwrap()));
    assert_refused(
        &it.admin.post("/apps/shop-pr-1/meta", r#"{"meta": {}}"#).await,
        403,
        "cluster-admin",
    );

    // An approval is for one commit, which must still be the head.
    assert_eq!(it.states('f'), ["pending"]);
    it.merge_request(FORK, "update", 'e', 2).await;
    let approve = async |commit: &str| {
        deployer
            .post("/apps/shop/previews/10/approval", &json!({"commit": commit}).to_string())
            .await
    };
    assert_refused(&approve(&commit('f')).await, 409, "not the head");
    assert_refused(&approve("eeeeeee").await, 400, "full ID");
    assert_eq!(approve(&commit('e')).await.field("state"), "waiting");
    it.merge_request(FORK, "update", 'd', 3).await;
    assert_eq!(it.preview_states().await, [(1, Building), (FORK, AwaitingApproval)]);
    assert_eq!(it.builds("shop-pr-10").await, ["/acme/shop.git#refs/merge-requests/10/head e"]);
    assert!(
        api.app("shop-pr-10").await.unwrap().is_fork_preview()
            && !env("shop-pr-10").await.contains_key("KEY")
    );
    it.finish_builds("succeeded").await;
    let status = it.forge.calls(&commit('e')).pop().unwrap();
    assert_eq!(
        (&status["context"], &status["description"]),
        (&json!("flynn/shop/preview"), &json!("Deployed to shop-pr-10.example.com"))
    );
    assert_eq!(status["ref"], "refs/merge-requests/10/head");
    assert_eq!(it.forge.calls(&commit('a'))[0]["ref"], json!(null));

    // The team's quota, then the limit. Another team has taken the first name.
    it.server.team_app("other", "shop-pr-2").await;
    for app in ["shop", "shop-pr-1"] {
        let moved = it.server.put(&format!("/apps/{app}/team"), r#"{"team": "other"}"#).await;
        assert_refused(&moved, 409, "preview");
    }
    assert_eq!(it.server.put("/teams/retail/quota", r#"{"apps": 3}"#).await.status, 200);
    it.merge_request(2, "open", 'b', 1).await;
    it.merge_request(3, "open", 'c', 1).await;
    assert!(it.previews().await[1].error.as_ref().unwrap().contains("app quota"));
    assert_eq!(it.server.put("/teams/retail/quota", r#"{"apps": 9}"#).await.status, 200);
    let previews = it.previews().await;
    assert!(previews[1].app.as_ref().unwrap().starts_with("shop-pr-2-"), "{previews:?}");
    assert!(
        previews[2].state == Waiting && previews[2].error.as_ref().unwrap().contains("limit of 3"),
        "{previews:?}"
    );
    assert_eq!((previews[0].state, previews[0].title.as_str()), (Deployed, "<b> "));

    // Closing frees a place, and a late event does not open the request again.
    it.merge_request(2, "close", 'b', 3).await;
    assert!(it.merge_request(2, "update", '9', 2).await.contains("a later event"));
    assert_eq!(it.preview_states().await, [(1, Deployed), (3, Building), (FORK, AwaitingApproval)]);
    assert_eq!(it.team_apps().await, ["shop", "shop-pr-1", "shop-pr-10", "shop-pr-3"]);

    // Expiry, removal, and deletion of the app itself.
    for (number, age) in [(1, "7 days 1 minute"), (3, "6 days 23 hours")] {
        let aged =
            format!("jsonb_set(request, '{{active_at}}', to_jsonb(now() - interval '{age}'))");
        it.server
            .sql(&format!("UPDATE previews SET request = {aged} WHERE number = {number}"))
            .await;
    }
    deployer.api().remove_preview("shop", FORK).await.unwrap();
    assert_eq!(it.preview_states().await, [(1, Removed), (3, Building), (FORK, Removed)]);
    assert_eq!(it.team_apps().await, ["shop", "shop-pr-3"]);
    assert_eq!(it.admin.delete("/apps/shop-pr-3").await.status, 200);
    it.merge_request(1, "update", '1', 2).await;
    assert_eq!(it.preview_states().await, [(1, Building), (3, Removed), (FORK, Removed)]);
    assert_eq!(it.team_apps().await, ["shop", "shop-pr-1"]);

    assert_eq!(it.admin.delete("/apps/shop").await.status, 200);
    super::until("the link is gone", async || {
        it.texts("SELECT id::text FROM forge_links").await.is_empty()
    })
    .await;
    assert_eq!((it.team_apps().await.len(), it.forge.calls("DELETE").len()), (0, 2));
    it.stop().await;
}

#[tokio::test]
async fn gitlab_may_omit_commits_deny_statuses_and_know_the_key() {
    let it = Fixture::start().await;
    *it.forge.existing_key.lock() = Some("added by hand");
    assert_eq!(it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await.status, 200);
    assert!(it.merge_request(3, "open", '-', 1).await.contains("has no commit"));
    it.merge_request(1, "open", 'a', 1).await;
    it.merge_request(2, "open", 'b', 1).await;
    assert_eq!(it.preview_states().await, [(1, Building), (2, Building)]);

    // A status that is denied does not hold up the others, and is sent again.
    *it.forge.fault.lock() = Some((commit('a'), 403));
    it.finish_builds("succeeded").await;
    assert_eq!((it.states('a'), it.states('b')), (vec![], vec![json!("success")]));
    assert!(it.link().await.last_error.unwrap().contains("403"));
    *it.forge.fault.lock() = None;
    it.sync().await;
    assert_eq!((it.states('a'), it.link().await.last_error), (vec![json!("success")], None));

    it.merge_request(1, "close", '-', 2).await;
    assert_eq!(it.preview_states().await, [(2, Deployed)]);
    assert_eq!(it.team_apps().await, ["shop", "shop-pr-2"]);

    let owner = it.server.user("owner", "admin", On::App("shop")).await;
    assert_refused(&owner.put(super::FORGE, "{}").await, 403, "previews are on");

    // A token that cannot set statuses is refused, and another branch ends the previews.
    *it.forge.fault.lock() = Some((commit('0'), 403));
    let update = json!({"token": TOKEN, "branch": "next"}).to_string();
    assert_refused(
        &it.admin.put(super::FORGE, &update).await,
        409,
        "Maintainer. Nothing was changed",
    );
    *it.forge.fault.lock() = None;
    assert_eq!(it.admin.put(super::FORGE, &update).await.field("branch"), "next");
    assert_eq!(it.preview_states().await, []);
    assert_eq!(it.team_apps().await, ["shop"]);
    let reserved = it.admin.post("/apps/shop/preview-env", r#"{"FLYNN_PULL_REQUEST": "9"}"#).await;
    assert_refused(&reserved, 400, "each preview has its own");
    assert_eq!(it.admin.delete(super::FORGE).await.json(), json!({"warnings": []}));
    assert_eq!(
        (it.forge.calls("/hooks/11").len(), it.forge.calls("/deploy_keys/12").len()),
        (1, 0)
    );
    it.stop().await;
}

#[tokio::test]
async fn a_renamed_preview_is_detached_and_never_deleted() {
    let it = Fixture::start().await;
    let api = it.admin.api();
    it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await;
    for number in [1, 2, FORK] {
        it.merge_request(number, "open", 'a', 1).await;
    }
    let approval = json!({"commit": commit('a')}).to_string();
    it.admin.post("/apps/shop/previews/10/approval", &approval).await;
    it.sync().await;
    let renamed = it.admin.post("/apps/shop-pr-1/rename", r#"{"name": "staging"}"#).await;
    assert!(renamed.body.contains("staging is no longer a preview"), "{renamed:?}");
    let fork = it.admin.post("/apps/shop-pr-10/rename", r#"{"name": "fork"}"#).await;
    assert_refused(&fork, 400, "preview of a fork");
    assert_eq!(it.preview_states().await, [(1, Removed), (2, Building), (FORK, Building)]);
    // Its unfinished build must not be reported as one of the app itself.
    it.server.sql("UPDATE builds SET state = 'running', commit_id = repeat('a', 40)").await;
    it.sync().await;
    let statuses = it.forge.calls(&commit('a'));
    let running =
        statuses.iter().filter(|status| status["description"] == "Building and deploying");
    assert_eq!(running.count(), 3);
    assert!(
        statuses.iter().all(|status| status["context"] == "flynn/shop/preview"),
        "{statuses:?}"
    );
    it.merge_request(1, "update", 'b', 2).await;
    assert!(it.previews().await[0].app.as_ref().unwrap().starts_with("shop-pr-1-"));
    assert_eq!(it.builds("staging").await.len(), 1);

    // An earlier version has renamed this one.
    let rename =
        "UPDATE apps SET former_names = ARRAY[name], name = 'demo' WHERE name = 'shop-pr-2'";
    it.server.sql(rename).await;
    for number in [1, 2, FORK] {
        it.merge_request(number, "close", 'b', 3).await;
    }
    assert_eq!(it.preview_states().await, []);
    assert_eq!(it.team_apps().await, ["demo", "shop", "staging"]);
    for app in ["demo", "staging"] {
        assert!(!api.app(app).await.unwrap().is_preview());
    }
    it.stop().await;
}

#[tokio::test]
async fn a_preview_runs_its_predestroy_script_once_before_it_is_deleted() {
    let it = Fixture::start().await;
    let api = it.server.api();
    it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await;
    let add_script = async || {
        it.sync().await;
        let app = api.app("shop-pr-1").await.unwrap().id;
        let release = json!({"app_id": app, "meta": {registry_api::META_PREDESTROY: "clean"}});
        let id = it.server.post("/releases", &release.to_string()).await.field("id");
        it.server.put("/apps/shop-pr-1/release", &json!({"id": id}).to_string()).await.ok();
    };
    let finish_script = async |result: &str| {
        it.sync().await;
        let active = "SELECT name FROM apps JOIN runs ON app_id = apps.id \
            WHERE finished_at IS NULL AND deleted_at IS NULL";
        assert_eq!(it.texts(active).await.len(), 1);
        it.server.sql(&format!("UPDATE runs SET finished_at = now(), {result}")).await;
    };
    it.merge_request(1, "open", 'a', 1).await;
    add_script().await;
    it.merge_request(1, "close", 'a', 2).await;
    it.sync().await;
    // The script has removed what the app needs, so a reopened request gets a new one.
    it.merge_request(1, "reopen", 'b', 3).await;
    assert_eq!(it.preview_states().await, [(1, Waiting)]);
    finish_script("state = 'failed', error = 'exit status 3'").await;
    assert_eq!(it.preview_states().await, [(1, Building)]);
    assert_eq!(it.builds("shop-pr-1").await.len(), 1);
    let notice = "Deleted shop-pr-1, whose pr-predestroy script failed: exit status 3";
    assert_eq!(it.notices().await, [notice]);

    add_script().await;
    assert_eq!(it.admin.delete(super::FORGE).await.status, 200);
    finish_script("state = 'succeeded'").await;
    super::until("it is deleted", async || it.team_apps().await == ["shop"]).await;
    assert_eq!(it.notices().await, [notice]);
    it.stop().await;
}

#[tokio::test]
async fn the_preview_of_an_app_without_routes_has_none() {
    let it = Fixture::start().await;
    it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await;
    it.server.sql("DELETE FROM routes").await;
    it.merge_request(1, "open", 'a', 1).await;
    assert_eq!(it.preview_states().await, [(1, Building)]);
    assert_eq!(it.server.get("/apps/shop-pr-1/routes").await.ok(), json!([]));
}

#[tokio::test]
async fn previews_inherit_the_restrictions_of_paths() {
    let it = Fixture::start().await;
    it.connect(&it.admin, json!({"type": "gitlab", "token": TOKEN})).await;
    let add = async |domain: &str, path: &str, more: serde_json::Value| {
        let mut route = json!({"type": "http", "domain": domain, "path": path, "service": "shop-web", "drain_backends": true});
        route.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        it.admin.post("/apps/shop/routes", &route.to_string()).await.field("id");
    };
    let rules = async |app: &str| {
        let rule = |route: controller_api::Route| {
            assert_eq!(route.domain, format!("{app}.example.com"));
            assert_eq!(route.service, format!("{app}-web"));
            let settings = route.settings.unwrap_or_default();
            let mut words = vec![route.path];
            words.extend(settings.allow.iter().map(ToString::to_string));
            let users = settings.users.into_iter().filter(|user| user.is(b"ann", b"secret"));
            words.extend(users.map(|user| user.name).chain(route.rate_limit));
            words.join(" ")
        };
        let routes = it.server.get(&format!("/apps/{app}/routes")).await;
        let routes: Vec<_> = serde_json::from_str(&routes.body).unwrap();
        let mut rules = Vec::from_iter(routes.into_iter().map(rule));
        rules.sort();
        rules
    };
    let ann = controller_api::BasicUser::new("ann", "secret", [7; 16]);
    add("shop.test", "/", json!({})).await;
    add("shop.test", "/admin", json!({"settings": {"users": [ann]}})).await;
    add("shop.test", "/blog", json!({})).await;
    it.merge_request(1, "open", 'a', 1).await;
    assert_eq!(it.preview_states().await, [(1, Building)]);
    assert_eq!(rules("shop-pr-1").await, ["/", "/admin/ ann"]);

    // The whole app is behind a stripped prefix, which needs the password of /admin too. A rate limit must not open a
    // path below a restricted one.
    let settings = json!({"allow": ["192.0.2.1"], "other_routes": "keep"});
    let office = json!({"strip_prefix": true, "settings": settings});
    add("shop.test", "/office", office).await;
    add("www.shop.test", "/", json!({"rate_limit": "100/m"})).await;
    add("www.shop.test", "/admin/login", json!({"rate_limit": "5/m"})).await;
    it.server.sql("UPDATE routes SET compress = false WHERE domain = 'shop.example.com'").await;
    it.merge_request(1, "update", 'b', 2).await;
    it.merge_request(2, "open", 'c', 2).await;
    assert_eq!(it.preview_states().await, [(1, Building), (2, Building)]);
    for (app, compresses) in [("shop-pr-1", true), ("shop-pr-2", false)] {
        let routes = it.server.api().app_routes(app).await.unwrap();
        assert!(routes.iter().all(|route| route.compresses() == compresses), "{app}");
    }
    let want =
        ["/ 192.0.2.1 ann 100/m", "/admin/ 192.0.2.1 ann 100/m", "/admin/login/ 192.0.2.1 ann 5/m"];
    for app in ["shop-pr-1", "shop-pr-2"] {
        assert_eq!(rules(app).await, want, "{app}");
    }
    it.stop().await;
}
