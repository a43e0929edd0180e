//! One server that crashes or runs out of disk space or memory.

use std::io::Write as _;

use appliance_provider::ResourceUsage;
use kit_http::Request;
use kit_tasks::Tasks;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Signal, kill_process};

use crate::provider::REDIS_6_DUMP;
use crate::support::{Discoverd, PASSWORD, Peer, is_refused, until};

const SERVICE: &str = "redis-test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_crashes() {
    let tasks = Tasks::root("test");
    let discoverd = Discoverd::start(&tasks).await;
    let call = async |command: &[&str]| discoverd.call(SERVICE, PASSWORD, command).await;
    let mut peer = Peer::new(SERVICE, &discoverd.servers);
    peer.start();
    assert_eq!(call(&["INCR", "count"]).await, "1");
    kill_process(peer.pid().await, Signal::KILL).unwrap();
    assert_eq!(call(&["INCR", "count"]).await, "2");

    // After a power cut, a file can end with half a command and then zeros.
    peer.kill();
    let file = peer.config.volume.join("valkey/appendonlydir/appendonly.aof.1.incr.aof");
    let mut file = std::fs::File::options().append(true).open(file).unwrap();
    file.write_all(&[b"*2\r\n$4\r\nIN".as_slice(), &[0; 5000]].concat()).unwrap();
    peer.start();
    assert_eq!(call(&["INCR", "count"]).await, "3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_or_full_memory_refuses_writes_and_keeps_the_data() {
    let tasks = Tasks::root("test");
    let discoverd = Discoverd::start(&tasks).await;
    let call = async |command: &[&str]| discoverd.call(SERVICE, PASSWORD, command).await;
    let mut peer = Peer::new(SERVICE, &discoverd.servers);
    let volume = peer.config.volume.clone();
    mount("tmpfs", &volume, "tmpfs", MountFlags::empty(), Some(c"size=20m")).unwrap();
    peer.start();
    call(&["SET", "kept", "yes"]).await;
    let api = peer.api(2).key("admin").build().unwrap();
    let problem = async || api.get_json::<ResourceUsage>("/usage").await.unwrap().problem;
    let mut client =
        until("it connects", async || discoverd.connect(SERVICE, PASSWORD).await).await;

    std::fs::write(volume.join("ballast"), vec![1; (19 << 20) + (512 << 10)]).unwrap();
    let is_closed = async || client.call(&["SET", "more", "1"]).await.err();
    until("writes are refused", is_closed).await;
    let full = "the disk of its host is full: writes are refused until another 1MB is free";
    assert_eq!(problem().await.unwrap(), full);
    let restore = Request::new(axum::http::Method::PUT, "/dump").body(REDIS_6_DUMP);
    let error = api.send(restore).await.unwrap_err();
    assert!(error.to_string().contains("not enough free disk space"), "{error}");
    std::fs::remove_file(volume.join("ballast")).unwrap();

    call(&["SETRANGE", "large", "30000000", "x"]).await;
    assert!(is_refused(&client.call(&["SET", "more", "2"]).await, "OOM"));
    assert!(problem().await.unwrap().contains("flynn redis settings --memory"));
    let usage = api.get_json::<ResourceUsage>("/usage").await.unwrap();
    assert!(usage.memory_used > Some(30_000_000), "{usage:?}");
    call(&["DEL", "large"]).await;
    call(&["SET", "more", "3"]).await;
    assert_eq!(call(&["GET", "kept"]).await, "yes");
    peer.stop();
    unmount(&volume, UnmountFlags::DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_connection_limit_follows_the_memory() {
    let tasks = Tasks::root("test");
    let discoverd = Discoverd::start(&tasks).await;
    let mut peer = Peer::new(SERVICE, &discoverd.servers);
    peer.start();
    discoverd.call(SERVICE, PASSWORD, &["PING"]).await;
    let mut clients = Vec::new();
    for _ in 0..900 {
        clients.push(peer.admin().await.unwrap());
    }
    let api = peer.api(2).key("admin").build().unwrap();
    let problem = api.get_json::<ResourceUsage>("/usage").await.unwrap().problem.unwrap();
    assert!(
        problem.contains("its 1000 connections are in use. The limit follows the memory"),
        "{problem}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partial_write_to_a_full_disk_does_not_prevent_the_next_start() {
    let tasks = Tasks::root("test");
    let discoverd = Discoverd::start(&tasks).await;
    let call = async |command: &[&str]| discoverd.call(SERVICE, PASSWORD, command).await;
    let mut peer = Peer::new(SERVICE, &discoverd.servers);
    let volume = peer.config.volume.clone();
    mount("tmpfs", &volume, "tmpfs", MountFlags::empty(), Some(c"size=20m")).unwrap();
    peer.start();
    let (ballast, value) = (volume.join("ballast"), "x".repeat(10_000));
    // One partial write leaves a gap that a start can remove. A second one also cuts off a command.
    for partial_writes in [1, 2] {
        call(&["DEL", "list"]).await;
        let (pid, mut admin) = (peer.pid().await, peer.admin().await.unwrap());
        admin.call(&["BGREWRITEAOF"]).await.unwrap();
        until_persistence(&peer, &["aof_rewrites:1", "aof_rewrite_in_progress:0"]).await;
        admin.call(&["RPUSH", "list", "first"]).await.unwrap();
        // The disk fills up before the driver can refuse writes.
        let frozen = peer.freeze_driver();
        for _ in 0..partial_writes {
            std::fs::write(&ballast, vec![1; 20 << 20]).unwrap_err();
            admin.call(&["RPUSH", "list", &value]).await.unwrap();
            until_persistence(&peer, &["aof_last_write_status:err"]).await;
            std::fs::remove_file(&ballast).unwrap();
            until_persistence(&peer, &["aof_last_write_status:ok"]).await;
        }
        if partial_writes == 1 {
            kill_process(pid, Signal::KILL).unwrap();
            drop(frozen);
        } else {
            drop(frozen);
            until_persistence(&peer, &["aof_rewrites:2", "aof_rewrite_in_progress:0"]).await;
            kill_process(pid, Signal::KILL).unwrap();
        }
        assert_eq!(call(&["LLEN", "list"]).await, (1 + partial_writes).to_string());
        assert_eq!(call(&["LINDEX", "list", "1"]).await, value);
    }
    peer.stop();
    unmount(&volume, UnmountFlags::DETACH).unwrap();
}

async fn until_persistence(peer: &Peer, wanted: &[&str]) {
    let mut admin = peer.admin().await.unwrap();
    until(&wanted.join(" and "), async || {
        let info = admin.call(&["INFO", "persistence"]).await.unwrap();
        wanted.iter().all(|wanted| info.lines().any(|line| line == *wanted)).then_some(())
    })
    .await;
}
