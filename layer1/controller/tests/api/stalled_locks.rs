//! A controller that stalls or dies in a transaction soon loses the locks that all others need.

use std::time::Duration;

use controller::internals::change::{Change, Op};
use controller::internals::fencing::lock_fencing_token;
use controller_api::{App, EventType};

use crate::support::{Server, until_true};

/// Below the statement timeout, after which a request for the lock fails.
const TIMEOUT: Duration = Duration::from_secs(25);
const EVENT_LOCK: i64 = 0x6576_656e_7473;

#[tokio::test]
async fn a_stalled_transaction_loses_the_fencing_row_and_the_event_lock() {
    let server = Server::start().await;
    let pool = server.database.pool();
    let mut slow_client = pool.client().await.unwrap();
    let mut earlier = Change::begin(&mut slow_client).await.unwrap();
    lock_fencing_token(&earlier).await.unwrap();
    earlier.announce(None, EventType::App, "earlier", Op::Other, &App::default()).unwrap();
    earlier.commit().await.unwrap();
    let slow = Change::begin(&mut slow_client).await.unwrap();

    let mut fenced_client = pool.client().await.unwrap();
    let fenced = Change::begin(&mut fenced_client).await.unwrap();
    lock_fencing_token(&fenced).await.unwrap();

    // The commit is polled only until it waits for the lock, and stalls once it has it.
    let blocker = pool.client().await.unwrap();
    blocker.execute("SELECT pg_advisory_lock($1)", &[&EVENT_LOCK]).await.unwrap();
    let mut stalled_client = pool.client().await.unwrap();
    let mut stalled = Change::begin(&mut stalled_client).await.unwrap();
    stalled.announce(None, EventType::App, "stalled", Op::Other, &App::default()).unwrap();
    let mut commit = Box::pin(stalled.commit());
    let is_waiting = "SELECT count(*) > 0 FROM pg_locks JOIN pg_database ON oid = database \
         WHERE locktype = 'advisory' AND NOT granted AND datname = current_database()";
    tokio::select! {
        result = &mut commit => panic!("committed without the lock: {result:?}"),
        () = until_true(&server, is_waiting) => {}
    }
    blocker.execute("SELECT pg_advisory_unlock($1)", &[&EVENT_LOCK]).await.unwrap();

    let api = server.api();
    let app = App::named("demo");
    let (turn, created) = tokio::join!(
        tokio::time::timeout(TIMEOUT, api.next_scheduler_turn()),
        tokio::time::timeout(TIMEOUT, api.create_app(&app)),
    );
    assert!(matches!((&turn, &created), (Ok(Ok(_)), Ok(Ok(_)))), "{turn:?} {created:?}");
    assert!(commit.await.unwrap_err().is_transient());
    assert!(fenced.commit().await.unwrap_err().is_transient());
    slow.commit()
        .await
        .expect("a transaction without these locks may wait, for a host for example");
    server.stop().await;
}
