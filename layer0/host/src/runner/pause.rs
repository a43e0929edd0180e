//! Pauses the jobs that can write to some volumes, for a snapshot.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use host_api::frame::Stream;
use host_api::{Job, JobStatus, Timestamp};
use host_container::Pause;
use host_container::protocol::{Order, SOCKET_NAME};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::cgroup_of;
use crate::host::Host;
use crate::supervisor::order;
use crate::volumes::snapshots::{Work, Writers};

/// Health checks stay suspended for this long after a pause, so that those in progress do not count.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// The end of one pause would end another one of the same job.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The jobs of a host. Its methods block.
#[derive(Debug)]
pub(crate) struct HostJobs(pub(crate) Arc<Host>, pub(crate) Handle);

/// A job with a writable volume.
#[derive(Debug, PartialEq)]
struct Writer {
    job: Job,
    status: JobStatus,
    /// Its supervisor may be writing to the volume, outside the job's cgroups.
    is_launching: bool,
}

impl HostJobs {
    /// Includes jobs that have exited, so that two lists differ if a job ran between them.
    fn list(&self, volumes: &[&str]) -> Vec<Writer> {
        let Self(host, runtime) = self;
        let mut writers = Vec::new();
        for record in runtime.block_on(host.jobs.list()) {
            let (job, status) = (&record.active.job, record.active.status);
            let mut bindings = job.config.volumes.iter();
            if bindings.any(|it| it.writeable && volumes.contains(&it.volume.as_str())) {
                let is_launching = status == JobStatus::Starting
                    && host.job_dir(&job.id).join(SOCKET_NAME).exists();
                writers.push(Writer { job: job.clone(), status, is_launching });
            }
        }
        writers
    }

    fn suspend_checks(&self, jobs: &[&Job], duration: Duration) {
        let Self(host, runtime) = self;
        let orders = jobs.iter().map(async |job| {
            // A job without a supervisor has exited, and has no checks.
            drop(order(&host.job_dir(&job.id), Order::SuspendChecks { duration }).await);
        });
        runtime.block_on(join_all(orders));
    }

    fn freeze(&self, jobs: &[&Job], limit: Duration, work: Work<'_>) -> io::Result<()> {
        let deadline = Instant::now() + limit;
        let cgroups: Option<Vec<_>> = jobs.iter().map(|job| cgroup_of(&self.0, job)).collect();
        let cgroups = cgroups.ok_or_else(|| io::Error::other("the host has no cgroups"))?;
        let pause = Pause::begin(&self.0.config.init_binary, &cgroups, limit)?;
        work(deadline)?;
        if pause.holds() { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    }

    /// Writes to the daemon's log and to the app's.
    fn log(&self, job: &Job, duration: Duration) {
        let (host, seconds) = (&self.0, duration.as_secs_f64());
        let text = format!("the job was paused for {seconds:.2} s for a snapshot of its volumes");
        tracing::info!(job = %job.id, "{text}");
        let (now, line) = (Timestamp::from(host.clock.wall()).0, format!("flynn: {text}"));
        drop(host.logs.append(&host.origin(job), now, Stream::Stderr, (0, line.into())));
    }
}

impl Writers for HostJobs {
    fn exist(&self, volume: &str) -> bool {
        self.list(&[volume]).iter().any(|writer| !writer.status.has_ended())
    }

    fn while_paused(
        &self,
        volumes: &[&str],
        limit: Duration,
        work: Work<'_>,
    ) -> (Duration, io::Result<()>) {
        let _turn = ONE_AT_A_TIME.lock();
        let before = self.list(volumes);
        if before.iter().any(|writer| writer.is_launching) {
            return (Duration::ZERO, Err(io::ErrorKind::Interrupted.into()));
        }
        let running = before.iter().filter(|writer| writer.status == JobStatus::Running);
        let jobs: Vec<&Job> = running.map(|writer| &writer.job).collect();
        let (duration, result) = if jobs.is_empty() {
            (Duration::ZERO, work(Instant::now() + limit))
        } else {
            self.suspend_checks(&jobs, limit + RECOVERY_TIME);
            let start = Instant::now();
            let result = self.freeze(&jobs, limit, work);
            (start.elapsed(), result)
        };
        let is_undisturbed = self.list(volumes) == before;
        self.suspend_checks(&jobs, RECOVERY_TIME);
        jobs.iter().for_each(|job| self.log(job, duration));
        let interrupted = || io::Error::from(io::ErrorKind::Interrupted);
        (duration, result.and_then(|()| is_undisturbed.then_some(()).ok_or_else(interrupted)))
    }
}
