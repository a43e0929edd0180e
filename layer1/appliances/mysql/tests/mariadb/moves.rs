//! The steps of a move: the lock, and a comparison that accepts an exact copy and no other.

use appliance_api::provider::{MoveStep, Provisioned};

use crate::awkward::{COLLECTION, query};
use crate::support::{Platform, connect, run, volume};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_database_is_copied_and_compared() {
    let volume = volume();
    let platform = Platform::start(volume.path()).await;
    let (shop, copy) = (platform.create().await, platform.create().await);
    let step = async |on: &Provisioned, step: MoveStep| {
        platform.provider.move_step(on, &step).await.unwrap()
    };
    query(&shop, COLLECTION);
    query(&shop, "CREATE SEQUENCE cached; DO NEXTVAL(cached)");

    let mut session = connect(&shop).await.unwrap();
    step(&shop, MoveStep::Lock).await;
    assert!(session.execute("DO 1").await.is_err() && run(&shop, "DO 1").await.is_err());
    platform.provider.copy(&copy, &shop).await.unwrap().finish(|_| {}).await.unwrap();
    let original = step(&shop, MoveStep::Checksum).await;
    assert!(original.obstacles.is_empty() && original.bytes > 0, "{original:?}");
    step(&copy, MoveStep::Finish(original.clone())).await;
    let differences = async || original.differences(&step(&copy, MoveStep::Checksum).await);
    let stale = differences().await;
    assert!(stale.len() == 4 && stale.iter().all(|it| it.contains("stale_")), "{stale:#?}");

    // The server prints both values as 52.52.
    query(&copy, "UPDATE orders SET lat = 52.52; DO NEXTVAL(tickets); DROP TRIGGER z_first");
    let found = differences().await;
    for name in ["\"orders\"", "\"tickets\"", "\"z_first\""] {
        assert!(found.len() == 7 && found.iter().any(|it| it.contains(name)), "{found:#?}");
    }

    step(&shop, MoveStep::Unlock).await;
    run(&shop, "INSERT INTO audit VALUES ('open again')").await.unwrap();
    platform.stop().await;
}
