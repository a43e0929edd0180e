//! Kept builds and `flynn redeploy`, against the real controller.

use controller_api::Release;
use fixture::{JobBehaviour, TestCluster};
use serde_json::json;

use crate::invocation::TestUser;

#[tokio::test]
async fn changes_start_a_failed_first_build_and_redeploy_repeats_it() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.post("/apps", r#"{"name": "shop"}"#).await;
    let output = user.flynn("-a shop redeploy").await;
    assert!(output.status == 1 && output.err.contains("shop has no build"), "{output:?}");
    cluster.scheduler.set_rule(|release: &Release| {
        let works = release.env.contains_key("A") && release.env.contains_key("DATABASE_URL");
        if works { JobBehaviour::Work } else { JobBehaviour::Crash }
    });
    let meta = json!({"image": "nginx:1", "image.source": "nginx:1"});
    let build = json!({"build": {"artifact": cluster.artifact().await, "meta": meta}});
    cluster.post("/apps/shop/deploy-build", &build.to_string()).await;
    cluster.settle("shop").await;

    let output = user.flynn("-a shop env set A=1").await;
    let warning = "warning: the change was saved, but the build did not start: web job failed";
    assert!(output.status == 0 && output.err.contains(warning), "{output:?}");
    let output = user.flynn("-a shop resource add postgres").await;
    assert!(output.status == 0 && output.err.contains("Released v5: Deploy"), "{output:?}");
    assert_eq!(cluster.release("shop").await["meta"], meta);

    let output = user.flynn("-a shop redeploy").await;
    let lines = "Deploying image nginx:1 again.\nReleased v6: Redeploy";
    assert!(output.status == 0 && output.err.starts_with(lines), "{output:?}");
    let output = user.flynn("-a shop redeploy --rebuild --detach").await;
    assert_eq!((output.status, output.out.as_str()), (0, "1\n"), "{output:?}");
    assert_eq!(cluster.api().builds("shop").await.unwrap()[0].source, "nginx:1");
}
