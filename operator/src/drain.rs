//! `flynn-host drain`: moves a host's jobs to other hosts and waits until they run there.
//!
//! Three kinds of jobs stay: those of process types that run on every host, those with data on this host, and
//! one-off jobs, which would not be restarted. With `--move-volumes`, the data moves too.

mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use controller_api::{META_APP_NAME, META_FORMATION, META_TYPE};
use host_api::ActiveJob;

use crate::hosts::{Host, Hosts};
use crate::{Target, doctor, floating_ip, hinted, stdout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct DrainArgs {
    /// Host ID.
    host: String,
    /// Stop draining and accept jobs again.
    #[arg(long)]
    end: bool,
    /// Do not wait until the jobs are running on other hosts.
    #[arg(long, conflicts_with = "end")]
    no_wait: bool,
    /// Also move volumes and single database servers, one after another. Their jobs stop briefly.
    #[arg(long, conflicts_with_all = ["end", "no_wait"])]
    move_volumes: bool,
}

type Type = (String, String);

/// The remaining jobs of a host, by what happens to them.
#[derive(Debug, Default, PartialEq, Eq)]
struct RemainingJobs {
    /// Jobs that will be rescheduled on other hosts.
    moving: BTreeMap<Type, usize>,
    /// One-off jobs, which run to completion.
    one_off: Vec<String>,
    /// Process types with volumes on this host.
    data: BTreeSet<Type>,
}

pub(crate) async fn run(args: DrainArgs, hosts: &Hosts, target: &Target) -> anyhow::Result<()> {
    let host = hosts.host(&args.host).await?;
    host.client.set_draining(!args.end).await?;
    if args.end {
        stdout(&format!("host {} accepts jobs again\n", host.id));
        return Ok(());
    }
    stdout(&format!("host {} no longer accepts jobs\n", host.id));
    // With an outdated list, the address may lose its majority when this host is shut down.
    if host.client.floating_ip().await.is_ok_and(|it| it.setting.floating_ip.is_some()) {
        stdout(&floating_ip::hosts_warning(target, None).await);
    }
    if args.no_wait {
        stdout("`flynn-host ps` shows the remaining jobs\n");
        return Ok(());
    }
    let Some(parts) = doctor::on_every_host(target).await else {
        return Err(hinted(
            "cannot determine which jobs have to move: the controller is unavailable",
            "run `flynn-host doctor` for the cause, and `flynn-host ps` for the remaining jobs",
        ));
    };
    let mut left = wait(&host, &parts).await?;
    // By now the controller and its workers have left the host.
    if args.move_volumes {
        Box::pin(volumes::move_all(&host.id, target)).await?;
        left = wait(&host, &parts).await?;
    }
    stdout(&format!(
        "host {} is drained except for its per-host jobs{}\n",
        host.id,
        left.stateful()
    ));
    if !args.move_volumes && !left.data.is_empty() {
        stdout(&format!(
            "to move volumes and single database servers too, run `flynn-host drain --move-volumes {}`\n",
            host.id
        ));
    }
    Ok(())
}

/// Waits until only jobs that stay are left.
async fn wait(host: &Host, parts: &BTreeSet<Type>) -> anyhow::Result<RemainingJobs> {
    let mut reported = String::new();
    loop {
        let jobs = host.client.active_jobs().await?;
        let left = left(jobs.values(), parts);
        if left.moving.is_empty() && left.one_off.is_empty() {
            return Ok(left);
        }
        if reported.is_empty() {
            stdout(
                "Ctrl-C stops waiting, but draining continues; `flynn-host doctor` explains why a job \
                 cannot be rescheduled\n",
            );
        }
        let text = left.text();
        if text != reported {
            stdout(&format!("waiting for {text}\n"));
            reported = text;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn left<'a>(jobs: impl Iterator<Item = &'a ActiveJob>, parts: &BTreeSet<Type>) -> RemainingJobs {
    let mut left = RemainingJobs::default();
    for active in jobs {
        let job = &active.job;
        let meta = |name| job.meta(name).unwrap_or_default().to_owned();
        let kind = (meta(META_APP_NAME), meta(META_TYPE));
        if parts.contains(&kind) {
            continue;
        }
        // A one-off job with a shared volume exits by itself, like any other.
        let has_type = !kind.1.is_empty();
        if job.config.volumes.iter().any(|it| !it.delete_on_stop && (has_type || !it.shared)) {
            left.data.insert(kind);
        } else if (job.resurrect && !kind.0.is_empty()) || job.meta(META_FORMATION) == Some("true")
        {
            *left.moving.entry(kind).or_default() += 1;
        } else {
            left.one_off.push(job.id.to_string());
        }
    }
    left
}

impl RemainingJobs {
    /// Such as `2 shop web, 1 blog web; host1-x: one-off jobs, …`.
    fn text(&self) -> String {
        let moving: Vec<_> = self
            .moving
            .iter()
            .map(|((app, process), count)| format!("{count} {app} {process}"))
            .collect();
        let mut parts: Vec<String> = Vec::new();
        if !moving.is_empty() {
            parts.push(moving.join(", "));
        }
        if !self.one_off.is_empty() {
            let ids = self.one_off.join(", ");
            parts.push(format!("{ids}: one-off jobs, stop them with `flynn-host stop`"));
        }
        parts.join("; ")
    }

    /// The jobs that stay because of their data.
    fn stateful(&self) -> String {
        let types: Vec<_> =
            self.data.iter().map(|(app, process)| format!("{app} {process}")).collect();
        if types.is_empty() {
            return String::new();
        }
        format!(" and jobs with volumes: {}", types.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use host_api::{Job, VolumeBinding};

    use super::*;

    fn job(id: &str, app: &str, process: &str) -> Job {
        let mut job = Job::new(format!("host1-{id}").parse().unwrap());
        for (key, value) in [(META_APP_NAME, app), (META_TYPE, process)] {
            job.metadata.insert(key.to_owned(), value.to_owned());
        }
        job
    }

    fn of_formation(mut job: Job) -> Job {
        job.metadata.insert(META_FORMATION.to_owned(), "true".to_owned());
        job
    }

    #[test]
    fn per_host_and_stateful_jobs_are_not_awaited() {
        let mut database = of_formation(job("a", "postgres", "postgres"));
        database.config.volumes = vec![VolumeBinding::default()];
        let mut scratch = of_formation(job("b", "shop", "web"));
        scratch.config.volumes =
            vec![VolumeBinding { delete_on_stop: true, ..VolumeBinding::default() }];
        let mut early = job("c", "controller", "web");
        early.resurrect = true;
        let jobs = [
            database,
            scratch,
            early,
            of_formation(job("d", "shop", "web")),
            of_formation(job("e", "router", "app")),
            job("f", "shop", ""),
        ];
        let active: Vec<ActiveJob> = jobs
            .into_iter()
            .map(|job| serde_json::from_value(serde_json::json!({ "job": job })).unwrap())
            .collect();
        let parts = BTreeSet::from([("router".to_owned(), "app".to_owned())]);
        let left = left(active.iter(), &parts);
        assert_eq!(
            left.text(),
            "1 controller web, 2 shop web; host1-f: one-off jobs, stop them with `flynn-host stop`"
        );
        assert_eq!(left.stateful(), " and jobs with volumes: postgres postgres");
    }
}
