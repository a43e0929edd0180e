//! Planning against a mock of a discoverd follower.

use axum::http::Uri;
use axum::routing::get;
use discoverd_api::{Instance, RaftMember};
use kit_http::{ApiError, Json};
use kit_tasks::Tasks;

use super::*;

const LEADER_INDEX: u64 = 2;

/// A follower with the record at `local_index` and this many voters. In the leader's record, the fourth host is the
/// only candidate.
async fn follower(tasks: &Tasks, local_index: u64, voters: u8) -> Client {
    let read = move |uri: Uri| async move {
        let candidates = [Ipv4Addr::new(192, 0, 2, 4)].into();
        let record = Record { candidates, is_planning: true, ..Record::default() };
        let index = if uri.query().is_some() { LEADER_INDEX } else { local_index };
        Json(ServiceMeta::replace(index, &record).unwrap())
    };
    let write = |Json(meta): Json<ServiceMeta>| async move { Json(meta) };
    let members = move || async move {
        let member =
            |host| RaftMember { addr: format!("192.0.2.{host}:1111"), votes: host <= voters };
        Json([1, 2, 3, 4].map(member))
    };
    let routes = axum::Router::new()
        .route("/store", get(async || ApiError::object_not_found("no external store")))
        .route("/raft/members", get(members))
        .route("/services/{service}/instances", get(async || Json(Vec::<Instance>::new())))
        .route("/services/{service}/meta", get(read).put(write));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = kit_http::serve(tasks, listener, routes).unwrap().addr();
    Client::new(&Servers::parse(&format!("http://{address}"))).unwrap()
}

#[tokio::test]
async fn a_follower_that_has_missed_the_third_voter_plans_no_fourth() {
    let tasks = Tasks::root("test");
    let error = replan(&follower(&tasks, LEADER_INDEX - 1, 2).await).await.unwrap_err();
    assert_eq!(error.to_string(), "this host's discoverd has not caught up with the leader");

    let (record, view) = replan(&follower(&tasks, LEADER_INDEX, 3).await).await.unwrap().unwrap();
    assert_eq!((record.plan.len(), view.voters.len()), (0, 3));
}
