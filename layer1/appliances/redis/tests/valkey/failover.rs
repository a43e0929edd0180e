//! Three servers, of which one or all fail.

use std::time::{Duration, Instant};

use appliance_api::driver::{AloneRequest, ClusterState, FailoverRequest, Status};
use appliance_redis::connection::Connection;
use discoverd_api::ServiceMeta;
use kit_http::Request;
use kit_tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{Discoverd, PASSWORD, Peer, is_refused, until};

const SERVICE: &str = "redis-test";

struct Cluster {
    peers: Vec<Peer>,
    discoverd: Discoverd,
    _tasks: Tasks,
}

impl Cluster {
    /// Three servers that all have the key `kept`.
    async fn start() -> Self {
        let tasks = Tasks::root("test");
        let discoverd = Discoverd::start(&tasks).await;
        let mut peers: Vec<_> = (0..3).map(|_| Peer::new(SERVICE, &discoverd.servers)).collect();
        peers[0].start();
        discoverd.call(SERVICE, PASSWORD, &["SET", "kept", "yes"]).await;
        peers[1..].iter_mut().for_each(Peer::start);
        let cluster = Self { peers, discoverd, _tasks: tasks };
        cluster.until_complete().await;
        cluster
    }

    async fn call(&self, command: &[&str]) -> String {
        self.discoverd.call(SERVICE, PASSWORD, command).await
    }

    async fn state(&self) -> Option<ClusterState> {
        self.discoverd.client.meta(SERVICE).await.ok()??.parse().ok()
    }

    /// Waits until each server has caught up with the one before it, and returns them in that order.
    async fn until_complete(&self) -> [usize; 3] {
        until("the chain is complete", async || {
            let state = self.state().await.filter(|state| state.synced)?;
            let index = |addr: &str| self.peers.iter().position(|peer| peer.addr() == addr);
            let chain: Option<Vec<_>> = state.instances().map(|it| index(&it.addr)).collect();
            let chain: [usize; 3] = chain?.try_into().ok()?;
            for (place, peer) in chain.iter().enumerate() {
                let (api, mut admin) =
                    (self.peers[*peer].api(1).build().ok()?, self.peers[*peer].admin().await.ok()?);
                api.get_json::<kit_http::Ignored>(kit_http::STATUS_PATH).await.ok()?;
                let Status { database, .. } = api.get_json("/status").await.ok()?;
                let info = admin.call(&["INFO", "persistence"]).await.ok()?;
                let is_on_disk = info.contains("aof_rewrite_in_progress:0")
                    && info.contains("aof_rewrite_scheduled:0");
                let copied =
                    std::fs::read_to_string(self.peers[*peer].config.volume.join("peer/copied"));
                let has_copy = place == 0 || copied.ok()? == state.generation.to_string();
                (is_on_disk && has_copy && (place == 2 || database.synced_downstream.is_some()))
                    .then_some(())?;
            }
            Some(chain)
        })
        .await
    }

    /// Only the primary lets apps read its settings, and only the others have the platform's password among them.
    async fn check_config_get(&self) {
        let chain = self.until_complete().await;
        for (place, peer) in chain.map(|index| &self.peers[index]).into_iter().enumerate() {
            let mut admin = peer.admin().await.unwrap();
            let allowed = admin.call(&["ACL", "DRYRUN", "default", "CONFIG", "GET", "*"]).await;
            assert_eq!(allowed.unwrap() == "OK", place == 0);
        }
        let mut app = TcpStream::connect(self.peers[chain[0]].addr()).await.unwrap();
        let commands = format!("AUTH {PASSWORD}\r\nCONFIG GET primaryauth\r\nQUIT\r\n");
        app.write_all(commands.as_bytes()).await.unwrap();
        let mut replies = String::new();
        app.read_to_string(&mut replies).await.unwrap();
        assert_eq!(replies, "+OK\r\n*2\r\n$11\r\nprimaryauth\r\n$0\r\n\r\n+OK\r\n");
    }

    /// Waits for the next write, which must not be on the server `old`, and checks that the data is there.
    #[expect(clippy::print_stderr, reason = "the measured time is part of the output")]
    async fn until_failed_over(&self, old: &str, fault: &str, since: Instant) {
        let is_new = async || self.state().await?.primary.filter(|primary| primary.addr != old);
        until("another server is the primary", is_new).await;
        self.call(&["SET", "probe", "1"]).await;
        eprintln!("{fault}: next write after {:?}", since.elapsed());
        assert_eq!(self.call(&["GET", "kept"]).await, "yes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_primary_is_replaced_and_an_emptied_one_does_not_lead() {
    let mut cluster = Cluster::start().await;
    let [primary, ..] = cluster.until_complete().await;
    let (old, since) = (cluster.peers[primary].addr(), Instant::now());
    cluster.peers[primary].kill();
    cluster.until_failed_over(&old, "primary killed", since).await;
    cluster.peers[primary].start();

    // It is back before anybody misses it, with its identity but without its data.
    let [primary, ..] = cluster.until_complete().await;
    cluster.peers[primary].kill();
    std::fs::remove_dir_all(cluster.peers[primary].config.volume.join("valkey")).unwrap();
    cluster.peers[primary].start();
    let has_data = async || {
        let mut admin = cluster.peers[primary].admin().await.ok()?;
        admin.call(&["GET", "kept"]).await.ok().filter(|value| value == "yes")
    };
    until("the emptied server has copied the data", has_data).await;
    assert_eq!(cluster.call(&["GET", "kept"]).await, "yes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_still_connecting_joins_the_next_generation() {
    let mut cluster = Cluster::start().await;
    let [primary, sync, last] = cluster.until_complete().await;
    // The last server may follow the primary while the sync reconnects.
    let upstreams = [primary, sync];
    let delay_copies = async |cluster: &Cluster, seconds: &str| {
        for upstream in upstreams {
            let mut admin = cluster.peers[upstream].admin().await.unwrap();
            admin.call(&["CONFIG", "SET", "repl-diskless-sync-delay", seconds]).await.unwrap();
        }
    };
    delay_copies(&cluster, "3600").await;
    cluster.peers[last].stop();
    cluster.peers[last].start();
    let port = cluster.peers[last].config.port;
    let until_waiting = async |generation: u64| {
        until(&format!("the replica waits for its copy in generation {generation}"), async || {
            let mut info = String::new();
            for upstream in upstreams {
                let mut admin = cluster.peers[upstream].admin().await.ok()?;
                info += &admin.call(&["INFO", "replication"]).await.ok()?;
            }
            info.contains(&format!(".{generation},port={port},state=wait_bgsave")).then_some(())
        })
        .await;
    };
    until_waiting(cluster.state().await.unwrap().generation).await;

    let client = &cluster.discoverd.client;
    let next = until("the next generation is declared", async || {
        let meta = client.meta(SERVICE).await.ok()??;
        let mut state: ClusterState = meta.parse().unwrap();
        state.generation += 1;
        client.set_meta(SERVICE, &ServiceMeta::replace(meta.index, &state).unwrap()).await.ok()?;
        Some(state.generation)
    });
    until_waiting(next.await).await;

    delay_copies(&cluster, "0").await;
    cluster.until_complete().await;
    let mut replica = cluster.peers[last].admin().await.unwrap();
    assert_eq!(replica.call(&["GET", "kept"]).await.unwrap(), "yes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_primary_is_replaced_and_disconnects_its_clients() {
    let cluster = Cluster::start().await;
    let [primary, ..] = cluster.until_complete().await;
    let old = cluster.peers[primary].addr();
    let mut client = Connection::open(&old, "default", PASSWORD).await.unwrap();
    let (since, frozen) = (Instant::now(), cluster.peers[primary].freeze().await);
    cluster.until_failed_over(&old, "primary frozen", since).await;
    drop(frozen);
    assert_eq!(cluster.until_complete().await[2], primary);
    assert!(client.call(&["PING"]).await.is_err());
    cluster.check_config_get().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_primary_stops_accepting_writes_without_its_driver() {
    let cluster = Cluster::start().await;
    let [primary, sync, last] = cluster.until_complete().await;
    let mut client = cluster.peers[primary].admin().await.unwrap();
    let _driver = cluster.peers[primary].freeze_driver();
    let _replicas = (cluster.peers[sync].freeze().await, cluster.peers[last].freeze().await);
    let (since, mut last_accepted) = (Instant::now(), Duration::ZERO);
    until("writes are refused", async || {
        let sent = since.elapsed();
        let response = client.call(&["INCR", "writes"]).await;
        last_accepted = if response.is_ok() { sent } else { last_accepted };
        is_refused(&response, "NOREPLICAS").then_some(())
    })
    .await;
    eprintln!("primary isolated: last write accepted after {last_accepted:?}");
    // The documented four seconds, and some time for a busy machine.
    assert!(last_accepted < Duration::from_secs(6), "{last_accepted:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_failover_loses_no_write() {
    let cluster = Cluster::start().await;
    let [primary, ..] = cluster.until_complete().await;
    let (api, old) =
        (cluster.peers[primary].api(1).build().unwrap(), cluster.peers[primary].addr());
    let mut client = Connection::open(&old, "default", PASSWORD).await.unwrap();
    let mut acknowledged: u64 = client.call(&["INCR", "count"]).await.unwrap().parse().unwrap();
    let write = async {
        while let Ok(count) = client.call(&["INCR", "count"]).await {
            acknowledged = count.parse().unwrap();
        }
    };
    let request = Request::new(axum::http::Method::POST, "/failover");
    let (since, request) = (Instant::now(), request.json(&FailoverRequest::default()).unwrap());
    tokio::join!(write, api.send(request)).1.unwrap();
    cluster.until_failed_over(&old, "failover requested", since).await;
    let stored: u64 = cluster.call(&["GET", "count"]).await.parse().unwrap();
    assert!(stored >= acknowledged, "{stored} of {acknowledged} writes are stored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replicas_recover_without_the_primary_after_all_were_killed() {
    let mut cluster = Cluster::start().await;
    let [primary, sync, last] = cluster.until_complete().await;
    let (old, since) = (cluster.peers[primary].addr(), Instant::now());
    for peer in [last, sync, primary] {
        cluster.peers[peer].kill();
    }
    cluster.peers[sync].start();
    cluster.peers[last].start();
    cluster.until_failed_over(&old, "all killed", since).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_and_a_reset_reach_the_replicas() {
    let cluster = Cluster::start().await;
    let [primary, _, last] = cluster.until_complete().await;
    let api = cluster.peers[primary].api(2).key("admin").build().unwrap();
    let request =
        Request::new(axum::http::Method::PUT, "/dump").body(crate::provider::REDIS_6_DUMP);
    assert_eq!(api.call::<Vec<String>>(request).await.unwrap(), [""; 0]);
    assert_eq!(cluster.call(&["GET", "old"]).await, "data");
    let is_replaced = async || {
        let mut admin = cluster.peers[last].admin().await.ok()?;
        (admin.call(&["GET", "old"]).await.ok()? == "data").then_some(())?;
        admin.call(&["EXISTS", "kept"]).await.ok()
    };
    assert_eq!(until("the last replica has the dump", is_replaced).await, "0");

    let [primary, sync, last] = cluster.until_complete().await;
    let api = cluster.peers[primary].api(2).key("admin").build().unwrap();
    let request = Request::new(axum::http::Method::POST, "/reset");
    assert_eq!(api.call::<Vec<String>>(request).await.unwrap(), [""; 0]);
    for peer in [primary, sync, last] {
        let is_empty = async || {
            let keys = cluster.peers[peer].admin().await.ok()?.call(&["DBSIZE"]).await.ok()?;
            (keys == "0").then_some(())
        };
        until("the server is empty", is_empty).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_starts_although_the_state_lacks_the_address_of_its_upstream() {
    let tasks = Tasks::root("test");
    let discoverd = Discoverd::start(&tasks).await;
    let mut peers = [(); 2].map(|()| Peer::new(SERVICE, &discoverd.servers));
    peers.iter_mut().for_each(Peer::start);
    discoverd.call(SERVICE, PASSWORD, &["SET", "kept", "yes"]).await;
    let read = async || {
        let meta = discoverd.client.meta(SERVICE).await.ok()??;
        let state: ClusterState = meta.parse().ok()?;
        (state.instances().count() == 2).then_some((meta.index, state))
    };
    let (_, state) = until("both are in the state", read).await;
    let primary = usize::from(state.primary.unwrap().addr != peers[0].addr());
    // The primary must not correct the state.
    let _frozen = peers[primary].freeze_driver();
    peers[1 - primary].kill();
    let (index, mut state) = read().await.unwrap();
    state.primary.as_mut().unwrap().addr.clear();
    discoverd
        .client
        .set_meta(SERVICE, &ServiceMeta::replace(index, &state).unwrap())
        .await
        .unwrap();

    peers[1 - primary].start();
    let runs = async || peers[1 - primary].admin().await.ok();
    until("the replica runs", runs).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_with_data_does_not_follow_one_that_started_empty() {
    let tasks = Tasks::root("test");
    let discoverd = Discoverd::start(&tasks).await;
    let [mut old, mut empty] = [(); 2].map(|()| Peer::new(SERVICE, &discoverd.servers));
    let until_waiting = async |peer: &Peer, text: &str| {
        until(text, async || {
            let status: Status = peer.api(1).build().ok()?.get_json("/status").await.ok()?;
            status.peer.waiting?.contains(text).then_some(status.database.has_data)
        })
        .await
    };
    let continue_with = async |peer: &Peer| {
        let (api, request) = (peer.api(1).build().unwrap(), AloneRequest { accept_loss: true });
        until("it leads", async || {
            let accepted = api.post_json::<_, kit_http::Ignored>("/alone", &request).await;
            let leader = discoverd.client.leader(SERVICE).await.ok()??;
            (leader.addr == peer.addr()).then_some(accepted.is_ok())
        })
        .await;
    };
    old.start();
    discoverd.call(SERVICE, PASSWORD, &["SET", "kept", "yes"]).await;
    old.stop();
    empty.start();
    assert_eq!(until_waiting(&empty, "waiting for the primary").await, Some(false));
    continue_with(&empty).await;
    assert_eq!(discoverd.call(SERVICE, PASSWORD, &["DBSIZE"]).await, "0");

    // It refuses again after a restart.
    for _ in 0..2 {
        old.start();
        assert_eq!(until_waiting(&old, "empty database").await, Some(true));
        old.stop();
    }
    old.start();
    until_waiting(&old, "empty database").await;
    continue_with(&old).await;
    assert_eq!(discoverd.call(SERVICE, PASSWORD, &["GET", "kept"]).await, "yes");
}
