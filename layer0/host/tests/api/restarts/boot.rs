//! Restarts across the end of a daemon: a shutdown, a power cut, and the restart token.

use std::net::Ipv4Addr;

use axum::Router;
use axum::routing::get;
use host_api::{
    DiscoverdConfig, EventKind, JobStatus, META_PREDECESSOR, MemberChange, RestartOn, RestartToken,
    SchedulerHeartbeat, VolumeInfo,
};
use kit_http::ApiError;
use kit_tasks::Tasks;
use serde_json::json;
use tokio::sync::watch;

use super::{
    LOOPING, WAIT, exited, job_with_policy, kill, left_to_scheduler, reserved_memory, running,
    start, successor, until, with_volume,
};
use crate::mock_host::{Machine, Running, TIMEOUT, kinds_until};

/// The jobs' supervisors are gone without a record of their exit.
async fn cut_power(machine: &Machine, host: Running) {
    host.stop().await;
    std::fs::remove_dir_all(machine.data().join("jobs")).unwrap();
}

/// Gives the host another member, this token, and a mock discoverd with the token `valid`. Reads succeed at any time,
/// as on a stale leader, and writes only while the returned flag says that there is a quorum.
async fn join_cluster(host: &Running, tasks: &Tasks, token: Option<&str>) -> watch::Sender<bool> {
    let quorum = watch::Sender::new(false);
    let has_quorum = quorum.subscribe();
    let write = async move || {
        if *has_quorum.borrow() {
            ApiError::precondition_failed("the metadata has changed")
        } else {
            ApiError::service_unavailable("no known leader")
        }
    };
    let read = async || axum::Json(json!({"index": 7, "data": {"tokens": {"host1": "valid"}}}));
    let routes =
        kit_http::finish(Router::new().route("/services/owner/meta", get(read).put(write)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", kit_http::serve(tasks, listener, routes).unwrap().addr());
    let discoverd = DiscoverdConfig { url, ..DiscoverdConfig::default() };
    host.client.configure_discoverd(&discoverd).await.unwrap();
    let members = MemberChange { add: vec![Ipv4Addr::new(127, 0, 0, 2)], remove: Vec::new() };
    host.client.change_members(&members).await.unwrap();
    send_token(host, token).await;
    quorum
}

async fn send_token(host: &Running, value: Option<&str>) {
    let token = value.map(|value| RestartToken {
        service: "owner".to_owned(),
        key: "/tokens/host1".to_owned(),
        value: value.to_owned(),
    });
    host.client.scheduler_heartbeat(&SchedulerHeartbeat { token }).await.unwrap();
}

#[tokio::test]
async fn the_only_host_restarts_its_jobs_after_a_shutdown_or_a_power_cut() {
    let machine = Machine::new();
    let mut host = machine.start().await;
    let mut job = job_with_policy(&machine, "web", WAIT, LOOPING).await;
    job.restart.as_mut().unwrap().on = RestartOn::No;
    let stopped = job_with_policy(&machine, "stopped", WAIT, LOOPING).await;
    start(&host, &stopped).await;
    kill(&host, &stopped.id).await;
    host.client.stop_job(&stopped.id).await.unwrap();
    let mut latest = start(&host, &job).await;
    for is_clean in [true, false] {
        if is_clean {
            host.stop_with_jobs().await
        } else {
            cut_power(&machine, host).await
        }
        host = machine.start().await;
        latest = successor(&host, &latest.job.id).await;
        assert_eq!(latest.job.restart, job.restart);
        let active = host.client.active_jobs().await.unwrap();
        assert_eq!(active.keys().collect::<Vec<_>>(), [&latest.job.id]);
        left_to_scheduler(&host, &stopped.id).await;
    }
    host.stop().await;
}

#[tokio::test]
async fn a_member_of_a_cluster_restarts_jobs_only_if_a_quorum_confirms_its_token() {
    for token in [Some("valid"), Some("revoked"), None] {
        let tasks = Tasks::root("test");
        let machine = Machine::new();
        let host = machine.start().await;
        let quorum = join_cluster(&host, &tasks, token).await;
        let job = job_with_policy(&machine, "web", WAIT, 0).await;
        let stopped = job_with_policy(&machine, "stopped", WAIT, 0).await;
        start(&host, &job).await;
        start(&host, &stopped).await;
        cut_power(&machine, host).await;
        let host = machine.start().await;
        if token.is_some() {
            // A token of this boot says nothing about the time before it.
            send_token(&host, Some("valid")).await;
            assert!(exited(&host, &stopped.id).await.awaits_restart());
            host.client.stop_job(&stopped.id).await.unwrap();
            assert!(exited(&host, &job.id).await.awaits_restart());
            assert!(reserved_memory(&host).await > 0);
            quorum.send_replace(true);
        }
        if token == Some("valid") {
            successor(&host, &job.id).await;
        } else {
            assert!(!left_to_scheduler(&host, &job.id).await.force_stop);
        }
        left_to_scheduler(&host, &stopped.id).await;
        assert_eq!(reserved_memory(&host).await > 0, token == Some("valid"));
        host.stop().await;
        tasks.stop();
    }
}

#[tokio::test]
async fn a_job_that_a_shutdown_ends_without_a_restart_has_not_completed() {
    for is_draining in [true, false] {
        let tasks = Tasks::root("test");
        let machine = Machine::new();
        let host = machine.start().await;
        let _quorum = join_cluster(&host, &tasks, None).await;
        let mut job = job_with_policy(&machine, "web", WAIT, 0).await;
        job.restart.as_mut().unwrap().on = RestartOn::No;
        start(&host, &job).await;
        host.client.set_draining(is_draining).await.unwrap();
        host.stop_with_jobs().await;
        let host = machine.start().await;
        assert!(left_to_scheduler(&host, &job.id).await.force_stop, "draining: {is_draining}");
        host.stop().await;
        tasks.stop();
    }
}

#[tokio::test]
async fn a_restart_that_a_power_cut_interrupts_needs_the_token_too() {
    let tasks = Tasks::root("test");
    let machine = Machine::new();
    let host = machine.start().await;
    join_cluster(&host, &tasks, None).await;
    let job = job_with_policy(&machine, "web", WAIT, 0).await;
    start(&host, &job).await;
    let socket = machine.supervisors.withhold_next();
    let next = kill(&host, &job.id).await.successor.unwrap();
    let socket = tokio::time::timeout(TIMEOUT, socket).await.unwrap().unwrap();
    cut_power(&machine, host).await;
    drop(socket);
    let host = machine.start().await;
    assert_eq!(left_to_scheduler(&host, &next).await.status, JobStatus::Failed);
    assert_eq!(host.client.jobs().await.unwrap().len(), 2);
    host.stop().await;
    tasks.stop();
}

#[tokio::test]
async fn a_restart_survives_the_daemon_and_waits_for_a_one_off_job_with_its_volume() {
    let tasks = Tasks::root("test");
    let machine = Machine::new();
    let host = machine.start().await;
    let quorum = join_cluster(&host, &tasks, Some("valid")).await;
    let job = job_with_policy(&machine, "db", WAIT, 0).await;
    let job = with_volume(&host, job, VolumeInfo::default(), false).await;
    let witness = job_with_policy(&machine, "web", WAIT, 0).await;
    start(&host, &job).await;
    start(&host, &witness).await;
    host.stop_with_jobs().await;
    let host = machine.start().await;
    let pending = exited(&host, &job.id).await;
    let mut one_off = machine.job("host1-repair", WAIT).await;
    one_off.config.volumes.clone_from(&job.config.volumes);
    start(&host, &one_off).await;
    host.stop().await;

    quorum.send_replace(true);
    let host = machine.start().await;
    successor(&host, &witness.id).await;
    assert_eq!(host.client.job(&job.id).await.unwrap(), pending);
    host.client.stop_job(&one_off.id).await.unwrap();
    assert_eq!(successor(&host, &job.id).await.job.restart, job.restart);
    host.stop().await;
    tasks.stop();
}

#[tokio::test]
async fn the_platform_starts_before_database_servers_and_these_before_apps() {
    let machine = Machine::new();
    let host = machine.start().await;
    let app = job_with_policy(&machine, "app", WAIT, 0).await;
    let mut platform = machine.job("host1-platform", WAIT).await;
    platform.resurrect = true;
    let mut server = super::in_user_partition(&host, platform.clone()).await;
    server.id = "host1-server".parse().unwrap();
    server.metadata.extend(
        [(host_api::META_SERVER_SERVICE, "pg-one"), (host_api::META_SERVER_TEAM, "one")]
            .map(|(key, value)| (key.to_owned(), value.to_owned())),
    );
    server.config.ports =
        vec![host_api::Port { port: 5432, proto: "tcp".to_owned(), service: None }];
    assert!(server.database_server().is_some());
    for job in [&app, &server, &platform] {
        start(&host, job).await;
    }
    cut_power(&machine, host).await;
    let host = machine.start().await;
    successor(&host, &app.id).await;
    let jobs = host.client.active_jobs().await.unwrap();
    let mut jobs: Vec<_> = jobs.values().collect();
    jobs.sort_by_key(|it| it.created_at);
    let order = jobs.iter().filter_map(|it| it.job.meta(META_PREDECESSOR));
    assert_eq!(order.collect::<Vec<_>>(), ["host1-platform", "host1-server", "host1-app"]);
    assert!(jobs.windows(2).all(|pair| pair[0].started_at <= pair[1].created_at));
    host.stop().await;
}

#[tokio::test]
async fn with_no_resurrect_the_scheduler_restarts_all_jobs() {
    let machine = Machine::new();
    let host = machine.start().await;
    let pending = job_with_policy(&machine, "pending", WAIT, LOOPING).await;
    let live = job_with_policy(&machine, "live", WAIT, 0).await;
    start(&host, &live).await;
    start(&host, &pending).await;
    let mut events = host.client.events(Some(&pending.id)).await.unwrap();
    assert!(kill(&host, &pending.id).await.awaits_restart());
    kinds_until(&mut events, EventKind::Cleanup).await;
    drop(events);
    host.stop().await;
    let host = machine.start_with(|config| config.resurrect = false).await;
    until(&host, &pending.id, |it| it.successor.is_none()).await;
    running(&host, &live.id).await;
    assert_eq!(kill(&host, &live.id).await.successor, None);
    host.stop().await;
}
