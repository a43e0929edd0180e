//! Which ended jobs leave the list, and what is kept of them.

use host_api::{RestartOn, RestartPolicy, VolumeBinding};
use kit_clock::SystemClock;

use super::*;

/// A job with a password that ended at this time.
fn ended(number: usize, at: Wall) -> Record {
    let mut job = Job::new(format!("host1-{number}").parse().unwrap());
    job.config.env = [("FLYNN_APP_ID", "app"), ("PASSWORD", "secret")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    let mut active = new_job(job, &"host1".parse().unwrap(), at.into());
    (active.status, active.exit_status, active.ended_at) = (JobStatus::Crashed, Some(3), at.into());
    Record { active, quick_ends: 0, cleaned: true, lineage: Lineage::default() }
}

/// Records as earlier versions stored them: with everything.
#[tokio::test]
async fn removed_jobs_are_deleted_later_and_their_secrets_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let clock = SystemClock::start();
    let now = clock.wall();
    store.put(OLD_JOBS, "host1-900", &ended(900, now)).await.unwrap();
    store.put(OLD_JOBS, "host1-901", &ended(901, Wall::EPOCH)).await.unwrap();
    for number in 0..=KEPT_PER_APP {
        let at = Wall::from_epoch(now.since_epoch() + Duration::from_secs(number as u64));
        store.put(JOBS, &format!("host1-{number}"), &ended(number, at)).await.unwrap();
    }
    let capacity = Reservation::default();
    let jobs = Jobs::open(store, "host1".parse().unwrap(), capacity, Arc::new(clock)).unwrap();
    jobs.cleaned(&"host1-5".parse().unwrap(), true).await.unwrap();
    assert_eq!(jobs.list().await.len(), KEPT_PER_APP);
    let known = async |id: &str| jobs.get(&id.parse().unwrap()).await.unwrap();
    for id in ["host1-0", "host1-900"] {
        let kept = known(id).await.unwrap().active;
        assert_eq!((kept.status, kept.exit_status), (JobStatus::Crashed, Some(3)));
        assert_eq!(kept.job.config.env.keys().collect::<Vec<_>>(), ["FLYNN_APP_ID"]);
    }
    assert!(known("host1-901").await.is_none());
}

/// Each database move leaves the jobs of a deleted server, which no later job of that app displaces.
#[tokio::test]
async fn jobs_of_deleted_database_servers_expire() {
    let dir = tempfile::tempdir().unwrap();
    let (store, clock) = (Store::open(dir.path()).unwrap(), SystemClock::start());
    // The name, whether it was stopped, its predecessor and its volume. The oldest is first.
    let servers = [
        ("stopped", true, None, "destroyed"),
        ("crashed", false, None, "destroyed"),
        ("successor", true, Some("host1-crashed"), "destroyed"),
        ("with-data", true, None, "kept"),
        ("due", false, None, "destroyed"),
        ("system", true, None, "destroyed"),
    ];
    for (second, (name, is_stopped, predecessor, volume)) in (1..).zip(servers) {
        let mut record = ended(0, Wall::from_epoch(Duration::from_secs(second)));
        record.active.force_stop = is_stopped;
        let job = &mut record.active.job;
        (job.id, job.resurrect) = (format!("host1-{name}").parse().unwrap(), true);
        job.partition = if name == "system" { name } else { "user" }.to_owned();
        job.metadata.extend(predecessor.map(|id| (META_PREDECESSOR.to_owned(), id.to_owned())));
        let binding = VolumeBinding { volume: volume.to_owned(), ..VolumeBinding::default() };
        job.config.volumes.push(binding);
        store.put(JOBS, &format!("host1-{name}"), &record).await.unwrap();
    }
    for number in 0..KEPT_PER_HOST {
        store.put(JOBS, &format!("host1-{number}"), &ended(number, clock.wall())).await.unwrap();
    }
    let capacity = Reservation::default();
    let jobs = Jobs::open(store, "host1".parse().unwrap(), capacity, Arc::new(clock)).unwrap();
    let expire = async || {
        jobs.expire(&["kept".to_owned()].into()).await.unwrap();
        let listed = jobs.list().await.into_iter().filter(|record| record.active.job.resurrect);
        Vec::from_iter(listed.map(|record| record.active.job.id.unique_part().to_owned()))
    };
    assert_eq!(expire().await, ["due", "successor", "system", "with-data"]);
    assert_eq!(expire().await, ["due", "system", "with-data"]);
}

/// Adds a job with a policy, lets it crash and cleans it up.
async fn crash(jobs: &Jobs, id: &JobId) {
    let job = Job { restart: Some(RestartPolicy::default()), ..Job::new(id.clone()) };
    jobs.add(job, Reservation::default(), 0).await.unwrap();
    let circumstances = ExitCircumstances { host_is_draining: false, is_boot: false };
    let exit = host_job::Event::Exited { status: 1, reason: None };
    jobs.apply_exit(id, exit, Some(circumstances)).await.unwrap();
    jobs.cleaned(id, true).await.unwrap();
}

fn open(store: &Store) -> Jobs {
    let clock = Arc::new(SystemClock::start());
    Jobs::open(store.clone(), "host1".parse().unwrap(), Reservation::default(), clock).unwrap()
}

#[tokio::test]
async fn a_crash_loop_displaces_neither_pending_restarts_nor_the_way_to_stop_it() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = open(&Store::open(dir.path()).unwrap());
    let waiting: JobId = "host1-waiting".parse().unwrap();
    let first: JobId = "host1-first".parse().unwrap();
    crash(&jobs, &waiting).await;
    let mut next = first.clone();
    for _ in 0..KEPT_PER_APP + 3 {
        crash(&jobs, &next).await;
        next = jobs.get(&next).await.unwrap().unwrap().active.successor.unwrap();
    }
    assert_eq!(jobs.list().await.len(), KEPT_PER_APP + 2);
    assert!(jobs.phase(&first).await.is_none());
    assert!(matches!(jobs.request_stop(&first).await.unwrap(), StopTarget::CancelledRestart));
    let pending = jobs.list().await.into_iter().filter(|record| record.is_current());
    assert_eq!(pending.map(|it| it.active.job.id.clone()).collect::<Vec<_>>(), [waiting]);
}

#[tokio::test]
async fn a_pending_restart_is_stored_as_not_cleaned_up() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let jobs = open(&store);
    let id = "host1-web".parse().unwrap();
    let is_stored_as_cleaned = async || open(&store).get(&id).await.unwrap().unwrap().cleaned;
    crash(&jobs, &id).await;
    let changed = RestartPolicy { on: RestartOn::OnFailure, ..RestartPolicy::default() };
    jobs.set_policy(&id, Some(changed)).await.unwrap();
    assert!(!is_stored_as_cleaned().await);
    jobs.set_policy(&id, None).await.unwrap();
    assert!(is_stored_as_cleaned().await);
}
