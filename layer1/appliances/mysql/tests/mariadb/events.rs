//! Events run on the primary of a database that is in use, and nowhere else.

use appliance_api::provider::{MoveStep, Provisioned};
use appliance_driver::{Engine as _, Leadership, Neighbour};
use kit_tasks::Tasks;

use crate::engine::follow;
use crate::support::{Platform, admin, column, run, server, until, volume};

const SUSPENDED: &str = "SLAVESIDE_DISABLED";

/// The platform's account reads this, because a client of the app would start its events.
async fn read(server: &Neighbour, sql: &str) -> Vec<String> {
    column(&mut admin(server).await.unwrap(), sql).await.unwrap_or_default()
}

/// A column of the events `off` and `tick`.
async fn events(server: &Neighbour, of: &Provisioned, column: &str) -> Vec<String> {
    let database = &of.env["MYSQL_DATABASE"];
    read(server, &format!("SELECT {column} FROM mysql.event WHERE db = '{database}' ORDER BY name"))
        .await
}

async fn until_it_ticks(server: &Neighbour, of: &Provisioned) {
    let count = format!("SELECT COUNT(*) FROM `{}`.ticks", of.env["MYSQL_DATABASE"]);
    let before = read(server, &count).await;
    until("the event runs", async || read(server, &count).await != before).await;
    assert_eq!(events(server, of, "status").await, ["DISABLED", "ENABLED"]);
    let definer = format!("{}@%", of.env["MYSQL_USER"]);
    assert_eq!(events(server, of, "definer").await, [definer.clone(), definer]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_follow_the_primary_and_wait_in_copies() {
    let volumes = [volume(), volume()];
    let tasks = Tasks::root("replica");
    let platform = Platform::start(volumes[0].path()).await;
    let first = &platform.server;
    let (mut replica, second) = server("two", volumes[1].path(), &tasks);
    follow(&mut replica, 1, first).await;
    let app = platform.create().await;
    for sql in [
        "CREATE TABLE ticks (n int)",
        "CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO ticks VALUES (1)",
        "CREATE EVENT off ON SCHEDULE EVERY 1 SECOND DISABLE DO DELETE FROM ticks",
    ] {
        run(&app, sql).await.unwrap();
    }
    until_it_ticks(first, &app).await;

    let mut copy = platform.create().await;
    let kept = platform.create().await;
    for target in [&copy, &kept] {
        platform.restore(target, platform.dump(&app).await).await.unwrap();
    }
    platform.provider.move_step(&kept, &MoveStep::Unlock).await.unwrap();
    until_it_ticks(first, &kept).await;
    platform.provider.move_step(&kept, &MoveStep::Lock).await.unwrap();
    assert_eq!(events(first, &kept, "status").await, ["DISABLED", SUSPENDED]);

    until("the replica knows which events are not enabled", async || {
        events(&second, &copy, "originator").await == ["0", "0"]
            && events(&second, &kept, "originator").await == ["0", "0"]
    })
    .await;
    assert_eq!(read(&second, "SELECT @@event_scheduler").await, ["OFF"]);
    platform.stop().await;
    replica.detach().await.unwrap();
    let leadership = Leadership { generation: 2, sync: None, writable: true };
    replica.lead(&leadership).await.unwrap();
    let mut platform = Platform::with_provider(replica, second.clone(), None, tasks).await;
    until_it_ticks(&second, &app).await;

    platform.engine.stop().await;
    platform.engine.lead(&leadership).await.unwrap();
    until_it_ticks(&second, &app).await;
    for waiting in [&copy, &kept] {
        assert_eq!(events(&second, waiting, "status").await, ["DISABLED", SUSPENDED]);
    }

    copy.env.insert("MYSQL_PORT".to_owned(), second.port.to_string());
    until("a client starts the copy's events", async || {
        run(&copy, "DO 1").await.unwrap();
        events(&second, &copy, "status").await[1] == "ENABLED"
    })
    .await;
    until_it_ticks(&second, &copy).await;
    platform.stop().await;
}
