//! A restore from the URL of a database outside the cluster.

use appliance_api::provider::Source;
use controller_api::{OperationKind, OperationRequest, Risk};
use fixture::{Call, SOURCE_DATA, TestCluster};
use kit_http::ApiError;
use tokio::net::TcpListener;

use super::texts;
use super::world::{DATA, World};
use crate::resources::count;
use crate::stages::{Rounds, Tier, cancel};

const ALLOW_LOOPBACK: &str = "INSERT INTO egress_networks VALUES ('127.0.0.1/32')";

/// A port that accepts connections, and its URL.
async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://ada:s3cret%2F@{}/shop", listener.local_addr().unwrap());
    (listener, url)
}

fn request(world: &World<'_>, url: &str) -> OperationRequest {
    OperationRequest { from: Some(url.to_owned()), ..world.plain_request(OperationKind::Restore) }
}

fn data(world: &World<'_>) -> Vec<u8> {
    world.provider().connect(&world.url).unwrap().data
}

#[tokio::test]
async fn a_source_is_checked_before_anything_is_replaced() {
    let cluster = TestCluster::start().await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let (_listener, url) = listen().await;
    let with = |options: &str| format!("{url}?{options}");
    for invalid in [
        with("host=127.0.0.2"),
        with("sslmode=require&hostaddr=127.0.0.2"),
        with("%68ost=127.0.0.2"),
        with("passfile=/missing"),
        with("sslkey=/missing"),
        with("sslrootcert=/missing"),
        with("service=other"),
        url.replace("/shop", ",127.0.0.2:5432/shop"),
        url.replace("/shop", ""),
        url.replace("postgres:", "mysql:"),
        url.replace("s3cret%2F", "12/s3cret"),
        "postgres://ada:s3cret@%2Fmissing/shop".to_owned(),
        "host=127.0.0.1 password=s3cret".to_owned(),
    ] {
        let started = cluster.api().start_operation(&world.owner, &request(&world, &invalid)).await;
        let error = started.expect_err(&invalid).to_string();
        assert!(error.contains("from is ") && !error.contains("s3cret"), "{invalid}: {error}");
    }

    let fails_with = async |url: &str, cause: &str| {
        let done = world.run(&world.owner, &request(&world, url)).await;
        assert!(done.error.as_ref().is_some_and(|it| it.contains(cause)), "{done:?}");
        assert!(texts(&done).ends_with("The database is unchanged."), "{done:?}");
        assert_eq!(data(&world), DATA);
    };
    fails_with(&url, "it is a loopback address").await;
    fails_with("postgres://ada@leader.postgres.discoverd/shop", ":5432 is not allowed").await;
    cluster.sql(ALLOW_LOOPBACK).await;
    for call in [Call::InspectSource, Call::Restore] {
        world.provider().fail_next(call, ApiError::validation_plain("wrong password"));
        fails_with(&url, "wrong password").await;
    }
    world.provider().set_usable_space(1);
    fails_with(&url, "not enough free disk space").await;
    world.provider().set_usable_space(1 << 30);

    let unverified =
        || world.provider().fail_next(Call::InspectSource, Source::unverified("no CA", "AB:CD"));
    for accepted in ["12:34", "AB:CD"] {
        unverified();
        fails_with(&url, "a-owner consent add unverified-server AB:CD`").await;
        cluster.api().add_consent(&world.owner, Risk::UnverifiedServer, accepted).await.unwrap();
    }
    unverified();

    let copying = world.provider().pause_before(Call::Restore);
    let request = request(&world, &with("sslmode=verify-full"));
    let started = world.start(&world.owner, &request).await;
    copying.reached().await;
    // The running copy lacks what was written since it began.
    assert!(cluster.api().start_operation(&world.owner, &request).await.unwrap_err().is_conflict());
    for table in ["operations", "worker_jobs", "events", "audit_entries"] {
        let leaks = format!("{table} AS stored WHERE stored::text LIKE '%s3cret%'");
        assert_eq!(count(&cluster, &leaks).await, 0, "{table}");
    }
    drop(copying);
    assert_eq!(world.follow(started).await.error, None);
    assert_eq!(data(&world), SOURCE_DATA);
    let source = world.provider().last_source().unwrap();
    assert_eq!(source.accepted_server.as_deref(), Some("AB:CD"));
    let left = cluster.api().consents(&world.owner).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|consent| consent.subject.as_str())), ["12:34"]);
    let sent = [source.user, source.password, source.database, source.ssl_mode];
    assert_eq!(sent, ["ada", "s3cret/", "shop", "verify-full"]);
    assert!(source.address.is_loopback());

    // A cancellation after the swap, whose response has not arrived, is too late.
    let swapped = world.provider().pause_after(Call::Restore);
    let started = world.start(&world.owner, &request).await;
    swapped.reached().await;
    cancel(&cluster, &started.id).await;
    let done = world.follow(started).await;
    assert!(done.error.is_none() && texts(&done).contains("could not be canceled"), "{done:?}");
}

async fn interrupt(calls: &[Call], tier: Tier) {
    let cluster = TestCluster::start().await;
    cluster.sql(ALLOW_LOOPBACK).await;
    let world = World::with_jobs(&cluster, "a", [0, 0]).await;
    let mut rounds = Rounds::start(&cluster, "operations", tier).await.without_updates();
    rounds.add_calls(world.provider(), calls);
    while let Some(round) = rounds.next() {
        let (_listener, url) = listen().await;
        world.provider().set_data(&world.resource.external_id, DATA);
        let start = async || world.start(&world.owner, &request(&world, &url)).await.id;
        let outcome = rounds.run(&round, start).await;
        assert_eq!(outcome.error.is_some(), outcome.is_canceled, "{round:?}: {outcome:?}");
        let expected = if outcome.is_canceled { DATA } else { SOURCE_DATA };
        assert_eq!(data(&world), expected, "{round:?}");
    }
}

#[tokio::test]
async fn an_interrupted_restore_reports_which_data_the_database_has() {
    interrupt(&[Call::Restore], Tier::Stages).await;
}

#[tokio::test]
async fn every_commit() {
    interrupt(&[], Tier::Commits).await;
}
