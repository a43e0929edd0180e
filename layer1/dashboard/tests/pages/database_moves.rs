//! The move of a database: its rehearsal, its progress, its cancellation and its undo.

use fixture::{Call, On, eventually};

use crate::database_servers::{DATA, Shop, assert_shows, form};
use crate::projects::finished;

async fn server_in_use(shop: &Shop) -> String {
    shop.site.cluster.env("shop").await["FLYNN_POSTGRES"].clone()
}

#[tokio::test]
async fn a_move_is_rehearsed_canceled_and_completed() {
    let shop = Shop::start().await;
    let Shop { site, admin, database, .. } = &shop;
    let start = form(&admin.get(database).await, "/move");
    let deployer = site.login("bob", "deployer", On::App("shop")).await;
    assert!(!deployer.get(database).await.attributes("action").contains(&start));
    assert_eq!(deployer.post(&start, &[]).await.status, 403);
    assert_shows(&admin.post(&start, &[("max_pause", "soon")]).await, &["Enter a duration"]);
    assert_shows(&shop.start_move(&[("dry_run", "on")]).await, &["Expect a pause of"]);
    assert_eq!(server_in_use(&shop).await, "postgres");

    let loading = shop.provider.pause_before(Call::Import);
    let operation = admin.post(&start, &[]).await.location;
    loading.reached().await;
    let has_progress = async || admin.get(database).await.body.contains("Rehearsal: ");
    eventually("the progress is shown", has_progress).await;
    let page = admin.get(database).await;
    assert!(!page.attributes("action").contains(&start), "{page:?}");
    assert!(!page.body.contains("alert danger"), "a move is not a problem: {page:?}");
    admin.post(&form(&page, "/cancel"), &[]).await;
    drop(loading);
    let is_canceled = async || admin.get(&operation).await.body.contains(">Canceled<");
    eventually("the move is canceled", is_canceled).await;
    assert_eq!(server_in_use(&shop).await, "postgres");

    // Progress is stored after a second, so this rehearsal takes longer than the maximum.
    let loading = shop.provider.pause_before(Call::Import);
    let operation = admin.post(&start, &[("max_pause", "1s")]).await.location;
    loading.reached().await;
    eventually("the progress is shown", has_progress).await;
    drop(loading);
    assert_shows(&finished(site, admin, &operation).await, &["maximum pause of 1 s"]);

    let (upgraded, _) = site.cluster.team_server("default", "18").await;
    shop.start_move(&[("version", "18"), ("max_pause", "5m")]).await;
    assert_eq!(server_in_use(&shop).await, upgraded);
    let page = admin.get(database).await;
    assert_shows(&page, &["default-postgres-18", "The old copy expires"]);
    admin.post(&form(&page, "/purge"), &[("confirm", "shop")]).await;
    assert_eq!(site.cluster.provider("postgres").databases(), []);
    assert!(!admin.get(database).await.body.contains("The old copy expires"));
}

#[tokio::test]
async fn an_undo_shows_the_lost_writes_before_it_is_confirmed() {
    let shop = Shop::on_team_server().await;
    let Shop { site, admin, database, .. } = &shop;
    let (upgraded, provider) = site.cluster.team_server("default", "18").await;
    shop.start_move(&[("version", "18")]).await;
    provider.set_data(&shop.id, b"5 rows (checksum b)");
    let check = admin.post(&form(&admin.get(database).await, "/undo"), &[]).await.location;
    let page = finished(site, admin, &check).await;
    assert_shows(&page, &["table data has 5 rows instead of 3", "Return to the old copy"]);
    let deployer = site.login("bob", "deployer", On::App("shop")).await;
    assert!(!deployer.get(&check).await.attributes("action").contains(&check));
    assert_eq!(deployer.post(&check, &[("confirm", "shop")]).await.status, 403);
    assert_ne!(admin.post(&check, &[("confirm", "yes")]).await.status, 303);
    assert_eq!(server_in_use(&shop).await, upgraded);

    finished(site, admin, &admin.post(&check, &[("confirm", "shop")]).await.location).await;
    assert_eq!(server_in_use(&shop).await, shop.name);
    assert_eq!(shop.provider.databases()[0].data, DATA);
    // Submitting the form again would otherwise return to the newer copy.
    assert_shows(&admin.post(&check, &[("confirm", "shop")]).await, &["out of date"]);
}
