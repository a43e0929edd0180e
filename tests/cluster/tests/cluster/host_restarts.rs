//! A host restarts the jobs of apps by itself: without the platform's database, after a boot, and in a crash loop.
#![expect(clippy::print_stdout, reason = "the log reports the figures")]

mod boot;
mod crash_loop;
mod outage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    DOMAIN, Node, Platform, controller_client, on_platform, on_platform_with_disk, retry,
};
use controller_api::{Client, Job, JobState, META_APP_NAME, META_TYPE, Release};
use harness::faults::signal_all;
use host_api::{ActiveJob, JobStatus};
use kit_ids::JobId;
use serde_json::{Value, json};

const PROGRAM: &str = "/bin/test-apps";
/// It serves a file of its volume.
const LEDGER: &str = "ledger";
/// It is healthy while it reaches [`LEDGER`] by name, and deadlocks on request.
const FRONT: &str = "front";
/// It belongs to a team, and serves what it has read from the team's database server at its start.
const SHOP: &str = "shop";
const SHOP_SCRIPT: &str = "set -e; PGCONNECT_TIMEOUT=2 /usr/lib/postgresql/*/bin/psql -At -c 'TABLE kept' >/tmp/ledger; \
    echo $FLYNN_JOB_ID $EXTERNAL_IP >>/tmp/ledger; : >/tmp/ballast; exec /bin/test-apps ledger /tmp 0";
/// The data in the volume and in the database.
const DATA: &str = "kept4711";
/// How long a controller may take to count as available.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn apps_and_databases_recover_without_the_platforms_database() {
    on_platform_with_disk("restart1", async |mut platform| {
        let server = start_apps(&platform).await?;
        outage::jobs_are_restarted(&platform, &server).await.context("frozen database")?;
        boot::only_wanted_jobs_return(&mut platform).await.context("power cut")
    });
}

#[test]
fn a_crash_loop_is_reported_backs_off_and_fails_a_deployment() {
    on_platform("restart2", async |platform| crash_loop::run(&platform).await);
}

fn controller(platform: &Platform) -> anyhow::Result<Client> {
    controller_client(&platform.key()?)
}

fn flynn(platform: &Platform, app: &str, args: &[&str]) -> anyhow::Result<String> {
    platform.flynn(&[&["-a", app], args].concat())
}

fn page(platform: &Platform, app: &str, path: &str) -> anyhow::Result<String> {
    platform.fetch(&format!("http://{app}.{DOMAIN}{path}"))
}

fn web(app: &str, args: &[&str]) -> Value {
    let service = json!({"name": format!("{app}-web"), "create": true, "check": {"type": "tcp"}});
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    json!({"args": args, "ports": [port], "stop_timeout": 1_000_000_000})
}

/// Returns the app of the team's database server.
async fn start_apps(platform: &Platform) -> anyhow::Result<String> {
    let mut ledger = web(LEDGER, &[PROGRAM, "ledger", "/data", "0"]);
    ledger["volumes"] = json!([{"path": "/data", "size": 64 << 20}]);
    platform.app(LEDGER, &json!({ "web": ledger })).await?;
    flynn(platform, LEDGER, &["scale", "web=1"])?;
    retry("the write succeeds", async || page(platform, LEDGER, &format!("/add/{DATA}"))).await?;

    let front = web(FRONT, &[PROGRAM, "fragile", &format!("{LEDGER}-web.discoverd:8080")]);
    platform.app(FRONT, &json!({ "web": front })).await?;
    let check = ["--path=/", "--interval=1", "--timeout=2", "--restart-after=4"];
    flynn(platform, FRONT, &[&["check", "set", "web"], check.as_slice()].concat())?;
    flynn(platform, FRONT, &["scale", "web=1"])?;

    create_shop(platform).await?;
    flynn(platform, SHOP, &["resource", "add", "postgres"])?;
    platform.sql(SHOP, &format!("CREATE TABLE kept AS SELECT '{DATA}'::text"))?;
    flynn(platform, SHOP, &["scale", "web=1"])?;
    until_all_serve(platform).await?;
    let server = flynn(platform, SHOP, &["env", "get", "FLYNN_POSTGRES"])?.trim().to_owned();
    ensure!(server != "postgres", "the database is on the platform's server");
    Ok(server)
}

/// The test apps have no PostgreSQL client, so the release also has the image of the platform's database.
async fn create_shop(platform: &Platform) -> anyhow::Result<()> {
    let api = controller(platform)?;
    platform.app(SHOP, &json!({"web": web(SHOP, &["/usr/bin/sh", "-c", SHOP_SCRIPT])})).await?;
    let first = api.app_release(SHOP).await?;
    let release = Release {
        app_id: first.app_id,
        artifacts: [api.app_release("postgres").await?.artifacts, first.artifacts].concat(),
        processes: first.processes,
        ..Release::default()
    };
    let id = api.create_release(&release).await?.id.context("the release has no ID")?;
    api.set_app_release(SHOP, &id).await?;
    api.create_team("sales").await?;
    api.move_app(SHOP, "sales").await?;
    Ok(())
}

/// Waits until the three apps respond through the router with their data.
async fn until_all_serve(platform: &Platform) -> anyhow::Result<()> {
    let served = retry("all apps serve", async || {
        page(platform, FRONT, "/")?;
        let ledger = page(platform, LEDGER, "/")?;
        ensure!(ledger.contains(DATA), "the volume has lost its data: {ledger}");
        let job = running(&platform.node, SHOP, "web")?;
        let ip = job.internal_ip.context("the job has no address")?;
        let expected = format!("{DATA}\n{} {ip}\n", job.job.id);
        let shop = page(platform, SHOP, "/")?;
        ensure!(shop == expected, "expected {expected:?}, got {shop:?}");
        Ok(())
    });
    served.await.with_context(|| platform.node.log())
}

/// The host's jobs of a process type, also those that have exited, with the oldest first.
pub(crate) fn host_jobs(node: &Node, app: &str, process: &str) -> anyhow::Result<Vec<ActiveJob>> {
    let all: BTreeMap<String, ActiveJob> = node.get_json(1113, "/host/jobs")?;
    let mut jobs = Vec::from_iter(all.into_values());
    jobs.retain(|it| it.job.meta(META_APP_NAME) == Some(app));
    jobs.retain(|it| it.job.meta(META_TYPE) == Some(process));
    jobs.sort_by_key(|it| it.created_at.0);
    Ok(jobs)
}

pub(crate) fn job_ids(node: &Node, app: &str, process: &str) -> anyhow::Result<BTreeSet<JobId>> {
    Ok(host_jobs(node, app, process)?.into_iter().map(|it| it.job.id).collect())
}

/// The host's only job of a process type that has not exited. It must be running.
pub(crate) fn running(node: &Node, app: &str, process: &str) -> anyhow::Result<ActiveJob> {
    let mut jobs = host_jobs(node, app, process)?;
    jobs.retain(|it| !it.status.has_ended());
    let statuses = Vec::from_iter(jobs.iter().map(|it| it.status));
    ensure!(statuses == [JobStatus::Running], "the {process} jobs of {app} are {statuses:?}");
    Ok(jobs.remove(0))
}

/// Waits until the host's own successor of a job runs.
pub(crate) async fn successor(node: &Node, old: &ActiveJob) -> anyhow::Result<ActiveJob> {
    let app = old.job.meta(META_APP_NAME).context("the job has no app")?;
    let process = old.job.meta(META_TYPE).context("the job has no process type")?;
    let restarted = retry("the host has restarted the job", async || {
        let new = running(node, app, process)?;
        let predecessor = new.job.meta(host_api::META_PREDECESSOR);
        ensure!(predecessor == Some(old.job.id.as_str()), "{app} runs {}", new.job.id);
        Ok(new)
    });
    restarted.await.with_context(|| node.log())
}

/// What `flynn ps -a` lists for a process type.
fn records(platform: &Platform, app: &str, process: &str) -> anyhow::Result<Vec<Job>> {
    Ok(serde_json::from_str(&flynn(platform, app, &["ps", "-a", "-t", process, "--json"])?)?)
}

/// Waits until the controller lists the job that the host has started as `web.1`, and no other active job.
async fn until_adopted(platform: &Platform, app: &str, job: &JobId) -> anyhow::Result<()> {
    retry("the controller lists the host's job", async || {
        let mut jobs = records(platform, app, "web")?;
        jobs.retain(|it| it.state.is_some_and(JobState::is_active));
        let found = Vec::from_iter(jobs.iter().map(|it| (it.id.as_ref(), &*it.name, it.state)));
        ensure!(found == [(Some(job), "web.1", Some(JobState::Up))], "expected {job}: {jobs:?}");
        Ok(())
    })
    .await
}

/// The processes of a job, without its init process.
fn pids(node: &Node, job: &JobId) -> anyhow::Result<Vec<i32>> {
    let read = |pid: &i32, file: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
    };
    let mut pids = node.host.everything();
    pids.retain(|pid| read(pid, "cgroup").contains(job.as_str()));
    pids.retain(|pid| !read(pid, "comm").starts_with("flynn-init"));
    ensure!(!pids.is_empty(), "job {job} has no process");
    Ok(pids)
}

/// Sends a signal to all processes of the platform's PostgreSQL, but not to those of the teams' servers.
pub(crate) fn signal_platform_database(node: &Node, signal: libc::c_int) -> anyhow::Result<()> {
    let job = running(node, "postgres", "postgres")?.job.id;
    // The second round reaches backends that were forked during the first.
    for _ in 0..2 {
        signal_all(&pids(node, &job)?, signal);
    }
    Ok(())
}

pub(crate) async fn ensure_controller_is_unavailable(platform: &Platform) -> anyhow::Result<()> {
    let api = controller(platform)?;
    let listed = tokio::time::timeout(CONTROLLER_TIMEOUT, api.apps()).await;
    ensure!(!matches!(listed, Ok(Ok(_))), "the controller responds");
    Ok(())
}
