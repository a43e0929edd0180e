//! Existing commands for users who are not cluster admins.

use fixture::On;
use kit_artifact::LayerDigest;
use serde_json::json;

use crate::accounts::{check_error, user_with_key};
use crate::answers::{A, D, F, R};
use crate::controller::Controller;
use crate::demo::{Demo, text};

#[tokio::test]
async fn hidden_values_are_not_printed_as_empty() {
    let mut demo = Demo::start().await;
    let id = text(&demo.add_database("demo", "postgres").await["id"]);
    let names = Vec::from_iter(demo.env("demo").await.into_keys());
    demo.log_in("viewer", On::App("demo")).await;
    let hidden =
        "the values of the variables of demo are hidden: reading them requires the role deployer";
    let output = demo.succeeds("-a demo env").await;
    assert_eq!((output.rows(), output.err), (names, format!("warning: {hidden}\n")));
    assert!(demo.flynn("-a demo env --json").await.out.contains("\"PGUSER\": null"));
    let output = demo.flynn("-a demo release show --json --reveal").await;
    assert!(
        output.out.contains("\"********\"") && output.err.contains("role deployer"),
        "{output:?}"
    );
    for words in ["env get PGUSER", "pg psql", "redis dump -f x"] {
        check_error(&demo.flynn(&format!("-a demo {words}")).await, hidden);
    }
    for words in ["export -f x", "export --oci x", "deploy --image x", "docker push x"] {
        let output = demo.flynn(&format!("-a demo {words}")).await;
        check_error(&output, "requires the role deployer on demo; your role is viewer");
    }
    assert!(demo.succeeds("-a demo pg info").await.out.contains(&id));
}

#[tokio::test]
async fn a_deployer_reads_empty_values_and_removes_no_data() {
    let release =
        json!({"env": {"EMPTY": ""}, "processes": {"web": {"volumes": [{"path": "/data"}]}}});
    let mut demo = Demo::with(release, json!({})).await;
    demo.log_in("deployer", On::App("demo")).await;
    demo.check("-a demo env", 0, &["1| EMPTY="]).await;
    demo.add_database("demo", "postgres").await;
    let before = demo.current().await;
    for words in ["resource remove -y postgres", "volume remove -y web:/data"] {
        check_error(&demo.flynn(&format!("-a demo {words}")).await, "requires the role admin");
    }
    assert_eq!(demo.current().await, before);
}

/// The responses are scripted, because the fixture has no blob store.
#[tokio::test]
async fn an_export_uses_only_endpoints_below_the_app() {
    let controller = Controller::start().await;
    controller
        .answer("GET /apps/demo", &json!({"id": A, "name": "demo", "team": "shop"}).to_string())
        .answer("GET /apps/demo/role", r#"{"role":"admin"}"#);
    let user = user_with_key(&controller, "flynn_token");
    let mut digest = LayerDigest::new();
    digest.update(b"the slug");
    let layer = digest.finish();
    let artifact = json!({
        "id": F, "meta": {"blobstore": "true"}, "manifest": {"rootfs": [{"layers": [layer]}]},
        "layer_url_template": "http://blobstore.discoverd/slugs/layers/{id}.squashfs",
    });
    let route = |domain: &str| json!({"type": "http", "service": "demo-web", "domain": domain});
    let (mut private, mut secure) = (route("private.test"), route("secure.test"));
    private["settings"] = json!({"users": [{"name": "me", "salt": "", "digest": ""}]});
    secure["certificate"] = json!({"cert": "PEM"});
    let download = format!("GET /apps/demo/artifacts/{F}/layers/{}", layer.id);
    controller
        .answer("GET /apps/demo/release", &json!({"id": R, "artifacts": [D, F]}).to_string())
        .answer("GET /apps/demo/routes", &json!([private, secure]).to_string())
        .answer(&format!("GET /artifacts/{D}"), &json!({"id": D}).to_string())
        .answer(&format!("GET /artifacts/{F}"), &artifact.to_string())
        .answer("GET /apps/demo/maintenance", r#"{"enabled":false,"since":null,"page":null}"#)
        .answer("GET /apps/demo/schedules", "[]")
        .answer("GET /apps/demo/scaling", r#"{"processes":[],"decisions":[]}"#)
        .answer("GET /apps/demo/drains", "[]")
        .answer("GET /apps/demo/resources", "[]")
        .answer("GET /apps/demo/consents", "[]")
        .answer(&download, "the")
        .answer(&download, "the slug");
    let export = "-a demo export --no-volumes -f e.tar";
    check_error(&user.flynn(export).await, "cannot download layer");
    let output = user.flynn(export).await;
    assert_eq!(output.status, 0, "{output:?}");
    for lost in ["passwords of route private.test", "TLS key of route secure.test"] {
        assert!(output.err.contains(lost), "{output:?}");
    }
    let asked = controller.asked().join("\n");
    assert!(!asked.contains("/apps/blobstore") && !asked.contains("/apps/gitreceive"), "{asked}");
}
