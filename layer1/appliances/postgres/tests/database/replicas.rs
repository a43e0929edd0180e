//! Replicas that lack disk space, replay slowly, or are gone.

use std::time::{Duration, Instant};

use appliance_driver::conformance::Subject as _;
use appliance_driver::{Engine as _, Following, Leadership};
use appliance_postgres::engine::{Postgres, PostgresError};
use appliance_postgres::slots::UnusedSlots;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

use crate::engine::Subject;
use crate::support::{TIMEOUT, query, superuser};

const SLOTS: &str = "SELECT slot_name FROM pg_replication_slots ORDER BY 1";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn start_primary(subject: &Subject) -> (Postgres, Following) {
    crate::template::copy_to(subject.volume("one").path());
    let (mut primary, upstream) = subject.server("one");
    primary.lead(&Leadership { generation: 1, sync: None, writable: true }).await.unwrap();
    (primary, Following { generation: 1, upstream })
}

pub(crate) async fn until_following(replica: &mut Postgres, wanted: bool) {
    let started = Instant::now();
    while replica.report().await.unwrap().is_following != wanted {
        assert!(started.elapsed() < TIMEOUT, "is_following is not {wanted}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_starts_only_with_space_for_it_and_the_reserve() {
    let subject = Subject::new();
    let (mut primary, following) = start_primary(&subject).await;
    let volume = subject.volume("two").path();
    mount("tmpfs", volume, "tmpfs", MountFlags::empty(), Some(c"size=520m")).unwrap();
    let old_data = volume.join("db/old");
    std::fs::create_dir(volume.join("db")).unwrap();
    std::fs::write(&old_data, "kept").unwrap();
    let (mut replica, _) = subject.server("two");

    let error = replica.follow(&following).await.unwrap_err();
    assert!(matches!(error, PostgresError::NoSpace { .. }), "{error}");
    assert!(old_data.exists() && !volume.join("db.new").exists());
    let slots = query(&superuser(following.upstream.port), SLOTS).await.unwrap();
    assert!(slots.is_empty(), "a refused copy retains log on its upstream: {slots:?}");

    mount_remount(volume, MountFlags::empty(), "size=900m").unwrap();
    replica.follow(&following).await.unwrap();
    until_following(&mut replica, true).await;
    replica.stop().await;
    primary.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;
    unmount(volume, UnmountFlags::DETACH).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_a_backlog_keeps_its_data_and_only_unused_slots_are_dropped() {
    let subject = Subject::new();
    let (mut primary, following) = start_primary(&subject).await;
    let (mut replica, replica_at) = subject.server("two");
    replica.follow(&following).await.unwrap();
    until_following(&mut replica, true).await;
    let (primary_url, replica_url) =
        (superuser(following.upstream.port), superuser(replica_at.port));

    query(&replica_url, "SELECT pg_wal_replay_pause()").await.unwrap();
    subject.write(&following.upstream, 1).await.unwrap();
    let disconnect = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_replication";
    query(&primary_url, disconnect).await.unwrap();
    until_following(&mut replica, false).await;
    // This is longer than a replica may stand still.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(7) {
        assert!(!replica.report().await.unwrap().is_following);
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let create = "SELECT pg_create_physical_replication_slot(name) \
                  FROM unnest('{flynn_backup,flynn_gone,other}'::name[]) AS name";
    query(&primary_url, create).await.unwrap();
    let (client, connection) =
        tokio_postgres::connect(&primary_url, tokio_postgres::NoTls).await.unwrap();
    subject.tasks.spawn_until_stop("connection", async { drop(connection.await) });
    let mut unused = UnusedSlots::default();
    for (minutes, kept) in [
        (0, "flynn_backup flynn_gone flynn_two other"),
        (14, "flynn_backup flynn_gone flynn_two other"),
        (15, "flynn_backup flynn_two other"),
    ] {
        unused.drop_expired(&client, started + Duration::from_secs(60 * minutes)).await.unwrap();
        assert_eq!(query(&primary_url, SLOTS).await.unwrap().join(" "), kept);
    }

    query(&replica_url, "SELECT pg_wal_replay_resume()").await.unwrap();
    until_following(&mut replica, true).await;
    replica.stop().await;
    primary.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_replica_follows_again_after_failed_starts() {
    let subject = Subject::new();
    let (mut primary, following) = start_primary(&subject).await;
    let (mut replica, replica_at) = subject.server("two");
    replica.follow(&following).await.unwrap();
    until_following(&mut replica, true).await;
    subject.kill(&replica_at);
    replica.ended().await;
    subject.write(&following.upstream, 1).await.unwrap();

    // The server cannot create its socket, as on a full disk. The engine takes that for a forked log.
    let sockets = subject.volume("two").path().join("socket");
    mount("tmpfs", &sockets, "tmpfs", MountFlags::empty(), Some(c"nr_inodes=1")).unwrap();
    let error = loop {
        match replica.follow(&following).await {
            Ok(()) => drop(tokio::time::timeout(TIMEOUT, replica.ended()).await.unwrap()),
            Err(error) => break error,
        }
    };
    unmount(&sockets, UnmountFlags::DETACH).unwrap();
    assert!(matches!(error, PostgresError::Diverged), "{error}");

    replica.follow(&following).await.unwrap();
    let started = Instant::now();
    while !subject.read(&replica_at).await.is_ok_and(|rows| rows == [1]) {
        assert!(started.elapsed() < TIMEOUT, "the replica lacks the write");
        replica.report().await.unwrap();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    replica.stop().await;
    primary.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;
}
