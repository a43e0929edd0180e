//! Unit tests of `worker::master_keys`.

use std::collections::BTreeSet;

use controller::MIGRATIONS;
use controller::internals::hosts::Hosts;
use controller::internals::master_keys::distribute;
use fixture::{FakeDiscoverd, FakeHost};
use kit_envelope::MasterKey;
use kit_pg::test_server::TestDatabase;
use kit_tasks::Tasks;

#[tokio::test]
async fn a_round_fails_if_the_hosts_or_the_database_cannot_be_read() {
    kit_tls::install_provider();
    let tasks = Tasks::root("test");
    let discoverd = FakeDiscoverd::start(&tasks).await;
    let first = FakeHost::start(&tasks, &discoverd).await;
    let second = FakeHost::start_as("host1", &tasks, &discoverd).await;
    let keys = BTreeSet::from([MasterKey::generate().unwrap().to_text()]);
    first.set_master_keys(keys.clone());
    let hosts = Hosts::new(Some(discoverd.client()));

    let without_tables = TestDatabase::create().await;
    assert!(distribute(&hosts, without_tables.pool()).await.is_err());
    assert_eq!(second.master_keys(), keys, "the hosts get each other's keys regardless");

    let database = TestDatabase::migrated(MIGRATIONS).await;
    distribute(&hosts, database.pool()).await.unwrap();
    let error = distribute(&Hosts::new(None), database.pool()).await.unwrap_err();
    assert!(error.message().starts_with("cannot list the hosts"), "{error:?}");
}
