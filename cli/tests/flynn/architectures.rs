//! Releases, exports, images and engines of another CPU architecture than the cluster's.

use controller_api::META_PROVIDER;
use serde_json::{Value, json};

use crate::demo::{Demo, release, text};

const MISMATCH: &str =
    "the release is built for arm64, but the cluster runs amd64: build the app again";

/// Adds an app whose current release is built for arm64, as a restore leaves it.
async fn restored(demo: &Demo, name: &str, counts: Value) -> String {
    let mut release = release();
    release["artifacts"] = json!([demo.arm64_artifact().await]);
    demo.app_with(name, release, counts).await
}

/// The count of `web` in the formation of the app's current release.
async fn web_count(demo: &Demo, app: &str) -> Value {
    let id = text(&demo.release(app).await["id"]);
    demo.get(&format!("/apps/{app}/formations/{id}")).await.ok()["processes"]["web"].clone()
}

#[tokio::test]
async fn a_foreign_release_keeps_its_settings_and_counts_until_it_is_replaced() {
    let demo = Demo::start().await;
    let app = restored(&demo, "old", json!({"web": 2})).await;
    demo.succeeds("-a old env set A=1").await;
    assert_eq!(web_count(&demo, "old").await, 2);
    demo.fails("-a old redeploy", MISMATCH).await;
    let foreign = demo.release("old").await;
    let job = json!({"release": foreign["id"], "args": ["/bin/true"]});
    let run = demo.post("/apps/old/jobs", &job.to_string()).await;
    assert!(run.status == 400 && run.body.contains(MISMATCH), "{run:?}");

    demo.succeeds("-a old export --no-volumes -f e.tar").await;
    let output = demo.succeeds("import -f e.tar -n copy").await;
    let warning = "copy has its settings and data, but is not started: it is built for arm64";
    assert!(output.err.contains(warning) && !output.err.contains("--rebuild"), "{output:?}");
    assert_eq!(demo.env("copy").await["A"], "1");
    assert_eq!(web_count(&demo, "copy").await, 2);

    let mut native = release();
    (native["app_id"], native["artifacts"]) = (json!(app), json!([demo.artifact().await]));
    let id = demo.post("/releases", &native.to_string()).await.field("id");
    demo.post("/apps/old/deploy", &json!({"id": id}).to_string()).await.ok();
    fixture::eventually("the new release is current", async || {
        demo.release("old").await["id"] == id
    })
    .await;
    assert_eq!(web_count(&demo, "old").await, 2);
    let back = demo.post("/apps/old/deploy", &json!({"id": foreign["id"]}).to_string()).await;
    assert!(back.status == 400 && back.body.contains(MISMATCH), "{back:?}");
}

#[tokio::test]
async fn mongodb_is_refused_on_arm64_and_left_out_of_an_import() {
    let demo = Demo::start().await;
    demo.add_database("demo", "mongodb").await;
    demo.succeeds("-a demo export --no-volumes -f e.tar").await;
    restored(&demo, "engine", json!({})).await;
    let url = demo.get("/providers/mongodb").await.field("url");
    let meta = json!({"flynn-system-app": "true", META_PROVIDER: url});
    demo.sql(&format!("UPDATE apps SET meta = '{meta}' WHERE name = 'engine'")).await;

    let reason = "MongoDB is not available on arm64";
    demo.empty_app("new").await;
    demo.fails("-a new resource add mongodb", reason).await;
    let output = demo.succeeds("import -f e.tar -n copy").await;
    let is_reported = output.err.contains("keep mongodb.dump") && output.err.contains(reason);
    assert!(is_reported && output.out.contains("provisioned 0 resources"), "{output:?}");
}

#[tokio::test]
async fn images_are_selected_for_the_architecture_that_the_cluster_reports() {
    let mut demo = Demo::start().await;
    demo.user.use_images_of(&demo.proxy);
    demo.proxy.answer("GET /domain", r#"{"architecture": "arm64"}"#);
    for command in ["deploy --image img:1", "docker push img:1"] {
        let error = "the image is built for linux/amd64, but the cluster runs linux/arm64";
        demo.fails(&format!("-a demo {command}"), error).await;
    }
    demo.assert_unchanged();
}
