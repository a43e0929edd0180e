//! What an app may be called and may claim: names that DNS can hold, limits under which something can start,
//! services that no other app has.

use crate::examples::demo;
use crate::support::{Server, database_at_v3};

#[tokio::test]
async fn numbers_and_names_out_of_range_are_refused_by_name() {
    let server = Server::start().await;
    let (app, _) = demo(&server).await;
    let longest = "a".repeat(59);
    assert_eq!(server.post("/apps", &format!(r#"{{"name":"{longest}"}}"#)).await.status, 200);
    for (path, body, want) in [
        ("/apps", format!(r#"{{"name":"{longest}b"}}"#), "name must have at most 59 characters"),
        ("/apps", r#"{"deploy_timeout":-5}"#.into(), "1 or more. Got -5"),
        ("/apps", r#"{"meta":{"flynn-deploy-batch-size":"0"}}"#.into(), r#"Got \"0\""#),
        (
            "/apps/demo",
            r#"{"deploy_timeout":0}"#.into(),
            "deploy_timeout must be a number of seconds",
        ),
        ("/apps/demo", r#"{"deploy_timeout":-1}"#.into(), "Got -1"),
        ("/apps/demo", r#"{"meta":{"gc.max_inactive_slug_releases":"many"}}"#.into(), "many"),
        (
            "/releases",
            format!(
                r#"{{"app_id":"{app}","processes":{{"web":{{"resources":{{"cpu":{{"limit":0}}}}}}}}}}"#
            ),
            "cpu is limited to 0, the minimum is 1",
        ),
    ] {
        let answer = server.post(path, &body).await;
        assert_eq!((answer.status, answer.field("code")), (400, "validation_error".to_owned()));
        assert!(answer.body.contains(want), "{body}: {answer:?}");
    }
    // What was there before the limit stays usable.
    let long = "b".repeat(90);
    server.sql(&format!("UPDATE apps SET name = '{long}', meta = '{{\"flynn-deploy-batch-size\":\"x\"}}' WHERE name = 'demo'")).await;
    let sent_back =
        format!(r#"{{"name":"{long}","meta":{{"flynn-deploy-batch-size":"x","a":"b"}}}}"#);
    assert_eq!(server.post(&format!("/apps/{long}"), &sent_back).await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn a_limit_too_low_to_start_is_refused_unless_the_app_has_it() {
    let server = Server::start().await;
    let (app, first) = demo(&server).await;
    let release = async |web: u32, worker: u32| {
        let limited = |bytes| format!(r#"{{"resources":{{"memory":{{"limit":{bytes}}}}}}}"#);
        let types = format!(r#"{{"web":{},"worker":{}}}"#, limited(web), limited(worker));
        server.post("/releases", &format!(r#"{{"app_id":"{app}","processes":{types}}}"#)).await
    };
    // An app that runs nothing may store what it likes.
    let stored = release(512, 512).await.field("id");
    server.put("/apps/demo/release", &format!(r#"{{"id":"{first}"}}"#)).await;
    let refused = release(512, 1 << 30).await;
    let want =
        r#"of type \"web\" could not start: memory is limited to 512, the minimum is 4194304"#;
    assert!(refused.body.contains(want), "{refused:?}");
    // With two wrong limits, each can be corrected alone.
    server.put("/apps/demo/release", &format!(r#"{{"id":"{stored}"}}"#)).await;
    assert_eq!(release(512 << 20, 512).await.status, 200);
    assert_eq!(release(512, 511).await.status, 400);
    server.stop().await;
}

#[tokio::test]
async fn a_layer_whose_id_is_no_digest_is_refused() {
    let server = Server::start().await;
    for id in ["", "x", "../../repos/a", "#", "AA"] {
        let body = format!(
            r#"{{"type":"flynn","uri":"http://h/m","manifest":{{"rootfs":[{{"layers":[{{"id":"{id}"}}]}}]}}}}"#
        );
        let answer = server.post("/artifacts", &body).await;
        assert!(answer.body.contains("lower-case hex digits"), "{id:?}: {answer:?}");
    }
    assert_eq!(server.get("/artifacts").await.body, "[]");
    server.stop().await;
}

#[tokio::test]
async fn a_service_belongs_to_one_app() {
    let server =
        Server::start_with(|config| config.default_route_domain = Some("d.test".to_owned())).await;
    let made = async |name: &str| {
        server.post("/apps", &format!(r#"{{"name":"{name}"}}"#)).await.field("id")
    };
    let release = async |app: &str, process: &str, service: &str| {
        let body = format!(
            r#"{{"app_id":"{app}","processes":{{"{process}":{{"service":"{service}","ports":[{{"port":8080,"proto":"tcp","service":{{"name":"{service}"}}}}]}}}}}}"#
        );
        server.post("/releases", &body).await
    };
    let shop = made("shop").await;
    let first = release(&shop, "admin-web", "shop-admin-web").await;
    assert_eq!(first.status, 200);
    // The name is taken when the app that would have it comes: its route leads past the stranger.
    let admin = made("shop-admin").await;
    let routes = server.get("/apps/shop-admin/routes").await.json();
    assert_eq!(routes[0]["service"], controller_api::free_service_name("shop-admin", "web"));
    let refused = release(&admin, "web", "shop-admin-web").await;
    assert_eq!(refused.status, 400);
    assert!(refused.body.contains(r#"belongs to app \"shop\""#), "{refused:?}");
    assert_eq!(refused.json()["detail"]["service"], "shop-admin-web");
    assert_eq!(release(&admin, "web", "shop-admin--web").await.status, 200);
    // Who has it keeps it, until no release names it.
    assert_eq!(release(&shop, "admin-web", "shop-admin-web").await.status, 200);
    server.sql(&format!("UPDATE releases SET deleted_at = now() WHERE app_id = '{shop}'")).await;
    assert_eq!(release(&admin, "web", "shop-admin-web").await.status, 200);
    // The other way round: the app was there first.
    let taken = release(&shop, "admin-web", "shop-admin-web").await;
    assert!(taken.body.contains(r#"belongs to app \"shop-admin\""#), "{taken:?}");
    server.stop().await;
}

/// Two apps that answered each other's requests, and one whose deployments failed at once.
const BEFORE: &str = r#"
    INSERT INTO apps (id, name, deploy_timeout) VALUES
      ('00000000-0000-4000-8000-00000000000a', 'shop', 0),
      ('00000000-0000-4000-8000-00000000000b', 'shop-admin', 60);
    INSERT INTO releases (app_id, created_at, processes) VALUES
      ('00000000-0000-4000-8000-00000000000a', now() - interval '1 day',
       '{"admin-web": {"service": "shop-admin-web", "ports": [{"port": 8080}]}, "worker": {}}'),
      ('00000000-0000-4000-8000-00000000000b', now(),
       '{"web": {"ports": [{"port": 8080, "service": {"name": "shop-admin-web"}}]}}')"#;

#[tokio::test]
async fn apps_stored_with_one_service_between_them_keep_working() {
    let database = database_at_v3().await;
    let before = database.pool().client().await.unwrap();
    before.batch_execute(BEFORE).await.unwrap();
    let server = Server::start_on(database, |_| {}).await;
    assert_eq!(server.get("/apps/shop").await.json()["deploy_timeout"], 120);
    let third = server.post("/apps", r#"{"name":"third"}"#).await.field("id");
    for (app, status) in [
        ("00000000-0000-4000-8000-00000000000a", 200),
        ("00000000-0000-4000-8000-00000000000b", 200),
        (third.as_str(), 400),
    ] {
        let body =
            format!(r#"{{"app_id":"{app}","processes":{{"web":{{"service":"shop-admin-web"}}}}}}"#);
        assert_eq!(server.post("/releases", &body).await.status, status, "{app}");
    }
    server.stop().await;
}
