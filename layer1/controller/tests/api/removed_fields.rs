//! The fields that the API no longer has: in requests, in what 0.6.0's programs send, and in stored releases.

use http::Method;
use serde_json::json;

use crate::examples::demo;
use crate::support::Server;

#[tokio::test]
async fn a_removed_field_is_refused_with_its_replacement() {
    let server = Server::start().await;
    let (app, release) = demo(&server).await;
    let route = json!({"type": "http", "service": "demo-web", "domain": "a.example"});
    let id = server.post("/apps/demo/routes", &route.to_string()).await.field("id");
    let route = format!("/apps/demo/routes/http/{id}");
    let process = |web| json!({"app_id": app, "processes": {"web": web}});

    for (method, path, body, want) in [
        (
            Method::POST,
            "/releases",
            json!({"app_id": app, "artifact": release}),
            "artifact was removed: use `artifacts`",
        ),
        (
            Method::POST,
            "/releases",
            process(json!({"cmd": ["a"]})),
            r#"processes of type "web" have the removed field `cmd`: use `args`"#,
        ),
        (
            Method::POST,
            "/releases",
            process(json!({"entrypoint": ["a"]})),
            r#"processes of type "web" have the removed field `entrypoint`: use `args`"#,
        ),
        (
            Method::POST,
            "/releases",
            process(json!({"data": true})),
            r#"processes of type "web" have the removed field `data`: use `volumes` with the path /data"#,
        ),
        (
            Method::POST,
            "/apps/demo/jobs",
            json!({"release": release, "cmd": ["a"]}),
            "cmd was removed: use `args`",
        ),
        (
            Method::POST,
            "/apps/demo/runs",
            json!({"release": release, "entrypoint": ["a"]}),
            "entrypoint was removed: use `args`",
        ),
        (
            Method::POST,
            "/apps/demo/routes",
            json!({"type": "http", "tls_cert": "a"}),
            "tls_cert was removed: use `certificate.cert`",
        ),
        (
            Method::PUT,
            route.as_str(),
            json!({"tls_key": "a"}),
            "tls_key was removed: use `certificate.key`",
        ),
    ] {
        let refused = server.send(method, path, &body.to_string()).await;
        assert_eq!((refused.status, refused.field("message").as_str()), (400, want));
    }
    server.stop().await;
}

#[tokio::test]
async fn requests_of_0_6_keep_their_meaning() {
    let server = Server::start().await;
    let (app, release) = demo(&server).await;
    let artifacts = server.get(&format!("/releases/{release}")).await.json()["artifacts"].take();

    let web =
        json!({"args": ["a"], "cmd": ["stale"], "data": true, "volumes": [{"path": "/files"}]});
    let echoed = json!({"app_id": app, "artifacts": artifacts, "artifact": artifacts[0], "processes": {"web": web}});
    let created = server.post("/releases", &echoed.to_string()).await.ok();
    assert_eq!(created["artifacts"], artifacts);
    assert_eq!(created["processes"]["web"]["args"], web["args"]);
    assert_eq!(created["processes"]["web"]["volumes"], web["volumes"]);

    let job =
        json!({"release": release, "args": ["ls", "-l"], "entrypoint": ["ls"], "cmd": ["-l"]});
    let run = server.post("/apps/demo/runs", &job.to_string()).await.ok();
    assert_eq!(run["command"], "ls -l");
    server.stop().await;
}

#[tokio::test]
async fn a_stored_release_with_removed_fields_opens() {
    let server = Server::start().await;
    let (_, release) = demo(&server).await;
    server.turn_encryption_off().await;
    let stored = json!({"web": {"args": ["e", "c"], "entrypoint": ["e"], "cmd": ["c"], "data": true, "volumes": [{"path": "/a"}]}});
    server.sql(&format!("UPDATE releases SET processes = '{stored}'")).await;

    let read = server.get(&format!("/releases/{release}")).await.ok();

    assert_eq!(
        read["processes"],
        json!({"web": {"args": ["e", "c"], "volumes": [{"path": "/a"}]}})
    );
    server.stop().await;
}
