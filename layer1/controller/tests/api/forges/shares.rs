//! One team's slow forge leaves workers for the other teams.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::middleware::{Next, from_fn};

use super::*;

#[tokio::test]
async fn a_slow_forge_takes_only_its_teams_share_of_the_workers() {
    let it = Fixture::start().await;
    let hangs = Arc::new(AtomicBool::new(false));
    let switch = hangs.clone();
    let slow = it.forge.router().layer(from_fn(move |request, next: Next| {
        let hangs = switch.load(Ordering::SeqCst);
        async move { if hangs { std::future::pending().await } else { next.run(request).await } }
    }));
    let url = format!("http://{}/acme/shop", serve(&it.tasks, slow).await);
    let mut body = json!({"type": "github", "token": TOKEN});
    assert_eq!(it.connect(&it.admin, body.clone()).await.status, 200);
    body["url"] = json!(url);
    let admin = it.server.user("slow", "admin", On::Team("slow")).await;
    for number in 0..6 {
        it.server.team_app("slow", &format!("slow{number}")).await;
        let connected = admin.post(&format!("/apps/slow{number}/forge"), &body.to_string()).await;
        assert_eq!(connected.status, 200, "{connected:?}");
    }
    it.sync().await;
    let before = it.builds("shop").await.len();

    hangs.store(true, Ordering::SeqCst);
    *it.forge.head.lock() = commit('b');
    let push = format!(
        "UPDATE forge_links SET pushes = pushes + 1, pushed_commit = '{}', \
           due_at = now() - CASE team WHEN 'slow' THEN interval '1 hour' ELSE interval '0' END \
         FROM apps WHERE apps.id = app_id",
        commit('b')
    );
    it.server.sql(&push).await;
    let claimed = "SELECT name FROM forge_links JOIN apps ON apps.id = app_id \
         WHERE team = 'slow' AND claimed_until IS NOT NULL";
    until("the other team's push is built", async || {
        let is_built = it.builds("shop").await.len() > before;
        let waiting = it.texts(claimed).await;
        assert!(waiting.len() <= 3, "{waiting:?} wait for the slow forge");
        is_built
    })
    .await;
    it.stop().await;
}
