//! Whole objects sent back, with null, empty and unknown fields and with numbers such as `3.0`; and missing objects.

use http::Method;
use kit_http::Request;

use crate::examples::demo;
use crate::support::{Server, send, with_header};

/// Method, path, body, and a part of the answer.
type Exchange = (Method, &'static str, &'static str, &'static str);

const JOB: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

const EXCHANGES: &[Exchange] = &[
    (
        Method::POST,
        "/apps",
        r#"{"id":"","name":"old","meta":null,"strategy":"","release":"","deploy_timeout":0,"created_at":null,"updated_at":"0001-01-01T00:00:00Z","color":"red"}"#,
        r#""name":"old","meta":{"gc.max_inactive_slug_releases":"10"},"strategy":"all-at-once","deploy_timeout":120"#,
    ),
    (
        Method::POST,
        "/apps/demo",
        r#"{"id":"<A>","name":"demo","meta":null,"strategy":"one-by-one","deploy_timeout":60.0,"created_at":"2021-02-03T04:05:06+02:00"}"#,
        r#""strategy":"one-by-one","deploy_timeout":60"#,
    ),
    (Method::POST, "/apps/demo/meta", r#"{"name":"demo","meta":{"a":null}}"#, "anyOf"),
    (Method::POST, "/apps/demo/meta", r#"{"name":"demo","meta":{"a":"b"}}"#, r#""meta":{"a":"b"}"#),
    (
        Method::POST,
        "/artifacts",
        r#"{"id":"","type":"flynn","uri":"http://h/old.json","meta":null,"hashes":null,"size":3.0,"created_at":null,"manifest":{"_type":"t","rootfs":[{"platform":null,"layers":[{"id":"bb22","length":1}]}]}}"#,
        r#""uri":"http://h/old.json""#,
    ),
    // The current release with one variable more.
    (
        Method::POST,
        "/releases",
        r#"{"id":"","app_id":"<A>","artifacts":["<F>"],"env":{"K":"v","EMPTY":null},"meta":null,"created_at":"2021-02-03T04:05:06.123456789Z","processes":{"web":{"args":["web"],"cmd":null,"env":null,"ports":[{"port":8080.0,"proto":"tcp","service":null}],"resources":{"cpu":{"request":null,"limit":500.0}},"volumes":null}}}"#,
        r#""env":{"EMPTY":"","K":"v"}"#,
    ),
    (Method::PUT, "/apps/demo/release", r#"{"id":"<R>","app_id":"<A>","env":{}}"#, r#""id":"<R>""#),
    (
        Method::PUT,
        "/apps/demo/formations/<R>",
        r#"{"processes":{"web":1.0},"tags":null,"created_at":"0001-01-01T00:00:00Z"}"#,
        r#""app":"<A>","release":"<R>","processes":{"web":1}"#,
    ),
    (
        Method::PUT,
        "/apps/demo/scale/<R>",
        r#"{"id":"","app":"<A>","release":"<R>","state":"pending","new_processes":{"web":2},"created_at":null,"updated_at":null}"#,
        r#""app":"<A>","release":"<R>","state":"pending""#,
    ),
    (
        Method::PUT,
        "/apps/<A>/scale/<R>",
        r#"{"app":"","release":"","state":"pending","old_processes":null,"new_processes":{"web":0},"new_tags":null,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z"}"#,
        r#""new_processes":{"web":0}"#,
    ),
    (
        Method::POST,
        "/apps/demo/deploy",
        r#"{"id":"<R>","app":"<A>","status":"","created_at":null}"#,
        r#""status":"complete""#,
    ),
    (
        Method::PUT,
        "/apps/demo/jobs/x",
        r#"{"id":"host0-<J>","uuid":"<J>","host_id":"host0","app":"<A>","release":"<R>","type":"web","state":"down","args":null,"volumes":null,"meta":null,"exit_status":1.0,"host_error":null,"run_at":"0001-01-01T00:00:00Z","restarts":null}"#,
        r#""state":"down","exit_status":1"#,
    ),
    // Understood, and refused for want of hosts.
    (
        Method::POST,
        "/apps/demo/jobs",
        r#"{"release":"<R>","artifacts":null,"release_env":true,"args":["ls"],"cmd":null,"entrypoint":null,"env":{"TERM":"xterm"},"meta":null,"tty":false,"tty_columns":80.0,"tty_lines":0,"resources":{"memory":{"request":null,"limit":null}},"partition":"","profiles":null,"mounts_from":""}"#,
        r#""code":"service_unavailable""#,
    ),
    (
        Method::POST,
        "/providers",
        r#"{"id":"typed","url":"http://h/res","name":"pg","created_at":null}"#,
        r#""name":"pg""#,
    ),
    (
        Method::PUT,
        "/providers/pg/resources/<J>",
        r#"{"id":"","provider":"pg","external_id":"/x","env":null,"apps":["demo"],"created_at":null}"#,
        r#""external_id":"/x","apps":["<A>"]"#,
    ),
    (
        Method::POST,
        "/apps/demo/routes",
        r#"{"type":"http","id":"","parent_ref":"","service":"demo-web","port":0,"leader":false,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z","domain":"www.example.com","certificate":null,"tls_cert":"","tls_key":"","sticky":null}"#,
        r#""domain":"www.example.com""#,
    ),
    (
        Method::PUT,
        "/volumes/x",
        r#"{"id":"<J>","host_id":"host0","type":"data","state":"created","app":"<A>","release":"<R>","job":"","job_type":"web","path":"/data","meta":null,"created_at":"0001-01-01T00:00:00Z","decommissioned_at":null}"#,
        r#""path":"/data""#,
    ),
    (
        Method::PUT,
        "/apps/demo/volumes/<J>/decommission",
        r#"{"id":"<J>","host_id":"host0","type":"data","state":"created","app":"<A>","release":"","decommissioned_at":null}"#,
        r#""decommissioned_at":"2"#,
    ),
];

#[tokio::test]
async fn null_empty_and_unknown_fields_are_accepted() {
    let server = Server::start().await;
    let (app, release) = demo(&server).await;
    let stored = server.get(&format!("/releases/{release}")).await;
    let fill_in = |text: &str| {
        let text = text.replace("<A>", &app).replace("<R>", &release).replace("<J>", JOB);
        text.replace("<F>", stored.json()["artifacts"][0].as_str().unwrap())
    };
    for (method, path, body, want) in EXCHANGES {
        let (path, body) = (fill_in(path), fill_in(body));
        let answer = server.send(method.clone(), &path, &body).await;
        let want = fill_in(want);
        assert!(answer.body.contains(&want), "{method} {path} {body}\nwanted {want}: {answer:?}");
    }
    // A route sent back with an empty certificate, as `route update` does without one.
    let mut route = server.get("/apps/demo/routes").await.json()[0].clone();
    let path = format!("/apps/demo/routes/http/{}", route["id"].as_str().unwrap());
    route["sticky"] = true.into();
    let never = "0001-01-01T00:00:00Z";
    route["certificate"] =
        serde_json::json!({"cert": "", "key": "", "created_at": never, "updated_at": never});
    let updated = server.put(&path, &route.to_string()).await;
    assert!(updated.body.contains(r#""sticky":true"#), "{updated:?}");
    // Calls without a body state a type all the same.
    let gc = Request::new(Method::POST, "/apps/demo/gc");
    let gc = send(&server.http, with_header(gc, "content-type", "application/json")).await;
    assert_eq!(gc.line(), "200 ");
    server.stop().await;
}

#[tokio::test]
async fn what_does_not_exist_is_named() {
    let server = Server::start().await;
    let (_, release) = demo(&server).await;
    for (path, want) in [
        ("/apps/nosuch", r#"app "nosuch" not found"#),
        ("/apps/nosuch/formations/x", r#"app "nosuch" not found"#),
        ("/apps/nosuch/release", r#"app "nosuch" not found"#),
        ("/apps/demo/release", r#"app "demo" has no release yet"#),
        ("/apps/demo/formations/x", r#"release "x" not found"#),
        ("/apps/demo/jobs/x", r#"job "x" not found"#),
        ("/apps/demo/routes/http/x", r#"route "http/x" not found"#),
        ("/providers/nosuch/resources", r#"provider "nosuch" not found"#),
        ("/releases/x%0a%C3%A9", r#"release "x\n\u{e9}" not found"#),
        ("/events?app_id=nosuch", r#"app "nosuch" not found"#),
    ] {
        assert_eq!(server.get(path).await.line(), "404 ", "{path}");
        let error = server.http.get_json::<kit_http::Ignored>(path).await.unwrap_err();
        assert!(error.is_not_found(), "{path}: {error:?}");
        assert_eq!(error.api().unwrap().message, want, "{path}");
        let kind =
            if want.ends_with("no release yet") { Some("release") } else { want.split(' ').next() };
        assert_eq!(error.missing_kind(), kind, "{path}");
    }
    assert_eq!(server.get(&format!("/releases/{release}")).await.status, 200);
    server.stop().await;
}
