//! Unit tests of `state::hub`.

use std::time::Duration;

use controller::MIGRATIONS;
use controller::internals::change::{Change, Op};
use controller::internals::hub::{Hub, LargeEvents, SubscriptionLost};
use controller_api::{Event, EventType};
use kit_pg::Pool;
use kit_pg::test_server::TestDatabase;
use kit_tasks::Tasks;

#[tokio::test]
async fn a_subscriber_that_stops_reading_does_not_keep_large_events() {
    let (hub, mut large) = (Hub::new(), LargeEvents::default());
    let (mut reading, mut stalled) = (hub.subscribe(), hub.subscribe());
    for id in 0..100 {
        let event = Event { id, data: "x".repeat(1 << 20).into(), ..Event::default() };
        hub.live.send(large.add(event)).unwrap();
        assert_eq!(reading.next_event().await.unwrap().id, id);
    }
    assert_eq!(large.0.len(), 63);
    assert!(matches!(stalled.next_event().await, Err(SubscriptionLost::Overflow)));
}

#[tokio::test]
async fn an_event_right_after_start_is_delivered() {
    let database = TestDatabase::create().await;
    kit_pg::migrate(database.settings(), MIGRATIONS).await.unwrap();
    // With one connection in the pool, each query waits for the one before.
    let pool = Pool::new(database.settings(), 1).unwrap();
    let tasks = Tasks::root("test");
    let hub = Hub::new();
    let listener = kit_pg::listen(&tasks, database.settings(), "events");
    hub.start(&tasks, &pool, listener).await;
    let mut subscription = hub.subscribe();
    let mut client = pool.client().await.unwrap();
    let mut change = Change::begin(&mut client).await.unwrap();
    change.announce(None, EventType::App, "first", Op::Other, &serde_json::json!({})).unwrap();
    change.commit().await.unwrap();
    drop(client);
    let event = tokio::time::timeout(Duration::from_secs(60), subscription.next_event());
    assert_eq!(event.await.expect("in time").unwrap().object_id, "first");
    tasks.shutdown(Duration::from_secs(60)).await;
}
