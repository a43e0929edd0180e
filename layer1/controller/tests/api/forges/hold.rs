//! A held copy shares the original's webhook and deploy key, and must not remove them.

use serde_json::json;

use super::mock::TOKEN;
use super::{FORGE, Fixture, assert_refused, until};

#[tokio::test]
async fn a_held_copy_calls_the_forge_only_after_its_release() {
    let mut it = Fixture::start().await;
    assert_eq!(it.connect(&it.admin, json!({"type": "github", "token": TOKEN})).await.status, 200);
    it.sync().await;
    it.server.sql(crate::hold::HOLD).await;
    it.server = it.server.restart().await;
    let calls = it.forge.calls("").len();

    assert_refused(&it.server.delete(FORGE).await, 412, "held copy");
    assert_eq!(it.server.delete("/apps/shop").await.status, 200);
    // A controller that is not held claims the link as soon as it starts.
    it.server = it.server.restart().await;
    assert_eq!(it.forge.calls("").len(), calls);

    it.server.api().release_hold().await.unwrap();
    until("the webhook and the key are removed", async || it.forge.calls("DELETE ").len() == 2)
        .await;
    it.stop().await;
}
