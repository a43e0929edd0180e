//! A rotation removes all access that the old password gave, and a move all access to the old copy.

use appliance_mongodb::wire::{Connection, code};
use serde_json::json;

use crate::moves;
use crate::support::{Cluster, TIMEOUT, can_run, login, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_and_a_move_affect_connections_on_all_members() {
    if !can_run() {
        return;
    }
    let cluster = Cluster::start().await;
    let provider = cluster.add_provider(&cluster.add_member("a").await).await;
    let (resource, other) = (provider.create().await, provider.create().await);
    let (old, secondary) = (login(&resource), cluster.add_member("b").await.address.to_string());
    let find = json!({"find": "items", "$readPreference": {"mode": "nearest"}});
    let mut reading = until("the secondary has the user", async || {
        let mut connection = Connection::open(&secondary, &old).await?;
        connection.run(&old.database, find.clone()).await.map(|_| connection)
    })
    .await;
    let mut idle = provider.connect(&resource).await.unwrap();
    idle.insert("items", json!({"_id": 1})).await.unwrap();
    for command in [
        json!({"updateUser": old.user, "pwd": "mine"}),
        json!({"createUser": "another", "pwd": "mine", "roles": []}),
        json!({"createRole": "another", "privileges": [], "roles": []}),
    ] {
        let refused = idle.run(command.clone()).await.unwrap_err();
        assert_eq!(refused.code(), Some(code::UNAUTHORIZED), "{command}");
    }
    let (mut busy, mut admin) =
        (provider.connect(&resource).await.unwrap(), provider.admin().await);
    let mut unrelated = provider.connect(&other).await.unwrap();
    busy.connection.timeout = TIMEOUT;
    let slow = json!({"find": "items", "filter": {"$where": "sleep(600000)"}, "comment": "slow"});
    let (interrupted, rotated) = tokio::join!(busy.run(slow), async {
        until("the query runs", async || {
            let found =
                admin.admin(json!({"currentOp": 1, "command.comment": "slow"})).await.unwrap();
            found["inprog"].get(0).map(drop).ok_or("it is not listed")
        })
        .await;
        let rotated = provider.client.rotate(&resource).await.unwrap();
        assert_eq!(idle.run(find.clone()).await.unwrap_err().code(), Some(code::UNAUTHORIZED));
        rotated
    });
    assert!(interrupted.unwrap_err().code().is_some(), "the server ends the query");
    until("the secondary refuses the connection", async || {
        let error = reading.run(&old.database, find.clone()).await.err();
        error.filter(|error| error.code() == Some(code::UNAUTHORIZED)).ok_or("it can read")
    })
    .await;
    unrelated.insert("items", json!({"_id": 1})).await.unwrap();

    // A rotation that was interrupted leaves no user.
    admin.run(&old.database, json!({"dropUser": old.user})).await.unwrap();
    let rotated = provider.client.rotate(&rotated).await.unwrap();
    assert_eq!(provider.connect(&rotated).await.unwrap().documents("items").await.len(), 1);
    moves::a_lock_applies_to_all_members_and_can_be_undone(&provider, &secondary).await;
    cluster.tasks.shutdown(TIMEOUT).await;
}
