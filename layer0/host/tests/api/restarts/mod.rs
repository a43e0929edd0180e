//! Jobs with a restart policy: exits, stops, volumes and health checks. Boots are in `boot`.

mod boot;

use std::time::Duration;

use host_api::{
    ActiveJob, EventKind, HealthPolicy, Job, JobFile, JobStatus, META_PREDECESSOR, NetworkConfig,
    RestartOn, RestartPolicy, SchedulerHeartbeat, UNHEALTHY_PREFIX, VolumeBinding, VolumeInfo,
};
use kit_ids::JobId;

use crate::mock_host::{JOB_IP, Machine, Running, TIMEOUT, next_event};

const WAIT: &[&str] = &["wait", ""];
/// The restart count from which the back-off is 30 s.
const LOOPING: u32 = 15;

async fn job_with_policy(machine: &Machine, name: &str, args: &[&str], restarts: u32) -> Job {
    let mut job = machine.job(&format!("host1-{name}"), args).await;
    job.restart = Some(RestartPolicy { restarts, ..RestartPolicy::default() });
    job.metadata.insert("flynn-controller.formation".to_owned(), "true".to_owned());
    job.metadata.insert("flynn-controller.type".to_owned(), name.to_owned());
    job
}

/// Waits until the job exists and the condition holds.
async fn until(host: &Running, id: &JobId, holds: impl Fn(&ActiveJob) -> bool) -> ActiveJob {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match host.client.job(id).await {
            Ok(active) if holds(&active) => return active,
            other => assert!(tokio::time::Instant::now() < deadline, "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn running(host: &Running, id: &JobId) -> ActiveJob {
    until(host, id, |it| it.status == JobStatus::Running).await
}

async fn exited(host: &Running, id: &JobId) -> ActiveJob {
    until(host, id, |it| it.status.has_ended()).await
}

async fn start(host: &Running, job: &Job) -> ActiveJob {
    host.client.add_job(job).await.unwrap();
    running(host, &job.id).await
}

/// Makes the process exit without a stop request.
async fn kill(host: &Running, id: &JobId) -> ActiveJob {
    host.client.signal_job(id, 15).await.unwrap();
    exited(host, id).await
}

async fn successor(host: &Running, id: &JobId) -> ActiveJob {
    running(host, &exited(host, id).await.successor.unwrap()).await
}

/// Waits until the job has exited and nothing is going to replace it.
async fn left_to_scheduler(host: &Running, id: &JobId) -> ActiveJob {
    let active = until(host, id, |it| it.status.has_ended() && !it.awaits_restart()).await;
    assert_eq!(active.successor, None);
    active
}

async fn reserved_memory(host: &Running) -> u64 {
    host.client.status().await.unwrap().resources.unwrap().memory.reserved
}

async fn in_user_partition(host: &Running, mut job: Job) -> Job {
    let network = NetworkConfig { subnet: "127.77.9.1/24".to_owned(), ..NetworkConfig::default() };
    host.client.configure_network(&network).await.unwrap();
    job.partition = "user".to_owned();
    job.config.host_network = false;
    job
}

async fn with_volume(host: &Running, mut job: Job, info: VolumeInfo, delete_on_stop: bool) -> Job {
    let volume = host.client.create_volume("default", &info).await.unwrap().id;
    let target = "/data".to_owned();
    job.config.volumes =
        vec![VolumeBinding { target, volume, writeable: true, delete_on_stop, shared: false }];
    job
}

#[tokio::test]
async fn a_crash_loop_is_reported_and_backs_off() {
    let machine = Machine::new();
    let host = machine.start().await;
    let mut job = job_with_policy(&machine, "web", &["exit", "1"], 3).await;
    job.metadata.insert("flynn-controller.name".to_owned(), "web.1".to_owned());
    let mut events = host.client.events(None).await.unwrap();
    host.client.add_job(&job).await.unwrap();
    let mut exits = Vec::new();
    while exits.len() < 3 {
        let event = next_event(&mut events).await;
        exits.extend(event.job.filter(|_| event.event == EventKind::Stop));
    }
    let delay = |it: &ActiveJob| (it.restart_at.unwrap().0 - it.ended_at.0).num_seconds();
    let counts = exits.iter().map(|it| (it.job.restart.unwrap().restarts, delay(it)));
    assert_eq!(counts.collect::<Vec<_>>(), [(3, 0), (4, 0), (5, 10)]);
    for pair in exits.windows(2) {
        assert_eq!(pair[0].successor.as_ref(), Some(&pair[1].job.id));
        assert_eq!(pair[1].job.meta(META_PREDECESSOR), Some(pair[0].job.id.as_str()));
        assert_eq!(pair[1].job.meta("flynn-controller.name"), Some("web.1"));
    }
    assert!(reserved_memory(&host).await > 0);

    // The first job's ID reaches the pending restart.
    host.client.stop_job(&job.id).await.unwrap();
    assert!(left_to_scheduler(&host, &exits[2].job.id).await.force_stop);
    assert_eq!(reserved_memory(&host).await, 0);
    assert!(host.client.stop_job(&job.id).await.unwrap_err().is_conflict());
    host.stop().await;
}

#[tokio::test]
async fn the_policy_selects_the_exits_and_covers_failed_starts() {
    let machine = Machine::new();
    let host = machine.start().await;
    let cases = [
        (RestartOn::Always, &["exit", "0"][..], true),
        (RestartOn::OnFailure, &["exit", "0"], false),
        (RestartOn::OnFailure, &["kill", "9"], true),
        (RestartOn::No, &["exit", "1"], false),
        (RestartOn::No, &[], true),
    ];
    for (number, (on, args, is_restarted)) in cases.into_iter().enumerate() {
        let mut job = job_with_policy(&machine, &number.to_string(), args, LOOPING).await;
        job.restart.as_mut().unwrap().on = on;
        host.client.add_job(&job).await.unwrap();
        assert_eq!(exited(&host, &job.id).await.awaits_restart(), is_restarted, "{on:?} {args:?}");
    }
    host.stop_jobs().await;
    assert!(host.client.jobs().await.unwrap().values().all(|it| it.successor.is_none()));
    host.stop().await;
}

#[tokio::test]
async fn a_successor_gets_the_files_and_its_own_id_and_address() {
    let machine = Machine::new();
    let host = machine.start().await;
    let mut job = in_user_partition(&host, job_with_policy(&machine, "web", WAIT, 0).await).await;
    job.config.env.insert("FLYNN_JOB_ID".to_owned(), job.id.to_string());
    let file = JobFile { path: "/etc/app".to_owned(), content: "key".into(), ..JobFile::default() };
    job.config.files = vec![file];
    let mut fixed = Job { id: "host1-fixed".parse().unwrap(), ..job.clone() };
    fixed.config.env.insert("EXTERNAL_IP".to_owned(), "192.0.2.7".to_owned());
    for (job, kept_address) in [(job, None), (fixed, Some("192.0.2.7"))] {
        start(&host, &job).await;
        let mut events = host.client.events(None).await.unwrap();
        kill(&host, &job.id).await;
        let mut event = next_event(&mut events).await;
        while event.event != EventKind::Create {
            event = next_event(&mut events).await;
        }
        // The mock network has only one address, so the description before the start shows the difference.
        let env = event.job.unwrap().job.config.env;
        assert_eq!(env.get("EXTERNAL_IP").map(String::as_str), kept_address);
        let next = successor(&host, &job.id).await.job;
        assert_eq!(next.config.env["FLYNN_JOB_ID"], next.id.as_str());
        assert_eq!(next.config.env["EXTERNAL_IP"], kept_address.unwrap_or(&JOB_IP.to_string()));
        assert!(next.config.files[0].content.is_empty());
        let spec = machine.supervisors.specs().pop().unwrap();
        assert_eq!(std::fs::read(&spec.files[0].bind.source).unwrap(), b"key");
    }
    host.stop().await;
}

#[tokio::test]
async fn a_stop_or_a_drain_applies_to_the_latest_successor() {
    let machine = Machine::new();
    let host = machine.start().await;
    for is_drain in [false, true] {
        let job = job_with_policy(&machine, &is_drain.to_string(), WAIT, 0).await;
        let mut latest = start(&host, &job).await.job.id;
        for _ in 0..2 {
            kill(&host, &latest).await;
            latest = successor(&host, &latest).await.job.id;
        }
        assert!(host.client.signal_job(&job.id, 15).await.unwrap_err().is_conflict());
        if is_drain {
            host.client.deregister_job(&job.id).await.unwrap();
            let late = host.client.set_restart_policy(&job.id, job.restart.as_ref()).await;
            assert!(late.unwrap_err().is_conflict());
            assert_eq!(kill(&host, &latest).await.job.restart, None);
        } else {
            host.client.stop_job(&job.id).await.unwrap();
        }
        assert_eq!(left_to_scheduler(&host, &latest).await.force_stop, !is_drain);
    }
    assert_eq!(reserved_memory(&host).await, 0);
    host.stop().await;
}

#[tokio::test]
async fn a_stop_at_any_step_of_a_restart_ends_the_lineage() {
    let machine = Machine::new();
    let host = machine.start().await;
    // A round has the events create, start, stop and cleanup.
    for step in 1..=8 {
        let job = job_with_policy(&machine, &step.to_string(), &["exit", "1"], 0).await;
        let mut events = host.client.events(None).await.unwrap();
        host.client.add_job(&job).await.unwrap();
        for _ in 0..step {
            next_event(&mut events).await;
        }
        host.client.stop_job(&job.id).await.unwrap();
        let jobs = host.client.jobs().await.unwrap();
        let last = jobs.values().max_by_key(|it| it.created_at).unwrap();
        assert!(left_to_scheduler(&host, &last.job.id).await.force_stop, "step {step}");
    }
    assert_eq!(reserved_memory(&host).await, 0);
    host.stop().await;
}

#[tokio::test]
async fn the_policy_of_a_running_job_can_be_set_changed_and_removed() {
    let machine = Machine::new();
    let host = machine.start().await;
    let job = machine.job("host1-old", WAIT).await;
    start(&host, &job).await;
    let first = RestartPolicy { on: RestartOn::No, restarts: LOOPING, health: None };
    for policy in [first, RestartPolicy::default()] {
        host.client.set_restart_policy(&job.id, Some(&policy)).await.unwrap();
    }
    let pending = kill(&host, &job.id).await;
    assert_eq!(pending.job.restart, Some(RestartPolicy { on: RestartOn::Always, ..first }));
    let mut events = host.client.events(Some(&job.id)).await.unwrap();
    host.client.set_restart_policy(&pending.successor.unwrap(), None).await.unwrap();
    while next_event(&mut events).await.event != EventKind::Note {}
    assert!(!left_to_scheduler(&host, &job.id).await.force_stop);

    let mut with_file = machine.job("host1-file", WAIT).await;
    with_file.config.files = vec![JobFile { path: "/etc/app".to_owned(), ..JobFile::default() }];
    start(&host, &with_file).await;
    for id in [&job.id, &with_file.id] {
        assert!(host.client.set_restart_policy(id, Some(&first)).await.unwrap_err().is_conflict());
    }
    let unknown = host.client.set_restart_policy(&"host1-none".parse().unwrap(), None).await;
    assert!(unknown.unwrap_err().is_not_found());
    let path = "/host/jobs/host1-file/restart-policy";
    assert_eq!(host.ask("PUT", path, r#"{"on": "sometimes"}"#).await.0, 400);
    host.stop().await;
}

#[tokio::test]
async fn a_pending_restart_keeps_its_volume_from_other_formation_jobs() {
    let machine = Machine::new();
    let host = machine.start().await;
    let job = job_with_policy(&machine, "db", WAIT, LOOPING).await;
    let job = with_volume(&host, job, VolumeInfo::default(), false).await;
    start(&host, &job).await;
    let reserved = reserved_memory(&host).await;
    let next = kill(&host, &job.id).await.successor.unwrap();
    // A job that starts without a policy.
    let second = Job { id: "host1-second".parse().unwrap(), restart: None, ..job.clone() };
    let refusal = host.client.add_job(&second).await.unwrap_err();
    assert!(refusal.to_string().contains("volumes in use"), "{refusal}");
    let destroyed = host.client.destroy_volume(&job.config.volumes[0].volume).await;
    assert!(destroyed.unwrap_err().is_conflict());

    let mut one_off = second.clone();
    one_off.metadata.clear();
    start(&host, &one_off).await;
    let early = Job { id: next.clone(), ..second };
    assert!(host.client.add_job(&early).await.unwrap_err().is_conflict());
    host.client.stop_job(&one_off.id).await.unwrap();

    // A job with the successor's ID is the restart.
    assert_eq!(start(&host, &early).await.job.meta(META_PREDECESSOR), Some(job.id.as_str()));
    let old = host.client.job(&job.id).await.unwrap();
    assert_eq!((old.restart_at, old.successor), (None, Some(next)));
    assert_eq!(reserved_memory(&host).await, reserved);
    host.stop().await;
}

#[tokio::test]
async fn a_successor_gets_an_empty_temporary_volume_with_the_same_settings() {
    let machine = Machine::new();
    let host = machine.start().await;
    let meta = [("type".to_owned(), "web".to_owned())].into();
    let info = VolumeInfo { id: "tmp".to_owned(), meta, ..VolumeInfo::default() };
    let job = job_with_policy(&machine, "web", WAIT, 0).await;
    let job = with_volume(&host, job, info.clone(), true).await;
    start(&host, &job).await;
    let file = machine.supervisors.specs()[0].volumes[0].source.join("file");
    std::fs::write(&file, "old").unwrap();
    kill(&host, &job.id).await;
    successor(&host, &job.id).await;
    assert_eq!(host.client.volume("tmp").await.unwrap().meta, info.meta);
    assert!(file.parent().unwrap().exists() && !file.exists());
    host.stop().await;
}

#[tokio::test]
async fn a_sealed_volume_or_a_draining_host_prevents_the_restart() {
    let machine = Machine::new();
    let host = machine.start().await;
    let info = VolumeInfo { id: "data".to_owned(), ..VolumeInfo::default() };
    let sealed =
        with_volume(&host, job_with_policy(&machine, "db", WAIT, 0).await, info, false).await;
    let drained = job_with_policy(&machine, "web", WAIT, 0).await;
    start(&host, &sealed).await;
    start(&host, &drained).await;
    host.client.seal_volume("move", "data").await.unwrap();
    kill(&host, &sealed.id).await;
    left_to_scheduler(&host, &sealed.id).await;
    host.client.set_draining(true).await.unwrap();
    assert_eq!(kill(&host, &drained.id).await.successor, None);
    assert_eq!(reserved_memory(&host).await, 0);
    host.stop().await;
}

#[tokio::test]
async fn unhealthy_jobs_are_restarted_one_at_a_time_when_the_heartbeats_stop() {
    let scheduler_timeout = Duration::from_secs(4);
    let machine = Machine::new();
    let host = machine.start_with(|config| config.scheduler_timeout = scheduler_timeout).await;
    let restart_after = Duration::from_millis(1).into();
    let health = Some(HealthPolicy { restart_after, start_timeout: TIMEOUT.into() });
    let hangs = ["problem", "", "problem", "it hangs", "wait", ""];
    let mut jobs = Vec::new();
    for (name, process, args, health) in [
        ("a-loading", "worker", &["down", "it is loading", "wait", ""][..], health),
        ("b-exempt", "clock", &hangs, None),
        ("c-first", "web", &hangs, health),
        ("d-second", "web", &hangs, health),
    ] {
        let mut job = job_with_policy(&machine, name, args, 0).await;
        job.metadata.insert("flynn-controller.type".to_owned(), process.to_owned());
        job.restart = Some(RestartPolicy { on: RestartOn::No, restarts: 0, health });
        jobs.push(job);
    }
    let heartbeats = async {
        loop {
            host.client.scheduler_heartbeat(&SchedulerHeartbeat::default()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let start_all = async {
        for job in &jobs {
            host.client.add_job(job).await.unwrap();
            until(&host, &job.id, |it| it.error.is_some()).await;
        }
    };
    tokio::select! {
        () = heartbeats => {}
        () = start_all => {}
    }
    let ids = Vec::from_iter(jobs.into_iter().map(|job| job.id));
    let last_heartbeat = tokio::time::Instant::now();
    host.client.scheduler_heartbeat(&SchedulerHeartbeat::default()).await.unwrap();
    let first = exited(&host, &ids[2]).await;
    assert!(last_heartbeat.elapsed() >= scheduler_timeout);
    assert_eq!(first.error, Some(format!("{UNHEALTHY_PREFIX}0 s (it hangs)")));
    assert!(!first.force_stop);
    let next = successor(&host, &ids[2]).await.job.id;
    let active = host.client.active_jobs().await.unwrap();
    assert!([&ids[0], &ids[1], &ids[3], &next].iter().all(|id| active.contains_key(id)));
    host.stop().await;
}
