//! A host with a full disk: apps keep serving and writes fail with a clear error. Once space is freed, everything
//! recovers by itself and no acknowledged write is lost.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{DOMAIN, Load, Platform, on_host_with_disk_size, on_small_host, until};
use discoverd_api::{Client, Instance, Servers, ServiceConfig};
use host_api::{JobStatus, META_PREDECESSOR, NetworkConfig};
use serde_json::json;

/// Enough for the images and a platform, also when the programs grow.
const DISK: &str = "3100m";
/// Attempts on the full disk; some succeed by reusing free space in existing files.
const TRIES: u16 = 2000;
/// The test sends no heartbeats, so its registrations expire after 10 s. Those within half that time of the last one
/// must be kept.
const UNEXPIRED: Duration = Duration::from_secs(5);

#[test]
fn full_disk_drops_no_requests_or_data() {
    on_small_host("fulldisk", DISK, async |node| {
        let platform = Platform::bootstrap(node).await?;
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": "hello-web", "create": true, "check": {"type": "tcp"}}});
        let web = json!({"args": ["/bin/test-apps", "hello"], "ports": [port]});
        platform.app("hello", &json!({ "web": web })).await?;
        platform.flynn(&["-a", "hello", "scale", "web=2"])?;
        let page = format!("http://hello.{DOMAIN}/");
        until("the app responds", async || platform.fetch(&page).is_ok()).await?;
        let registry = Client::new(&Servers::parse("http://127.0.0.1:1111"))?;
        registry.ensure_service("many", ServiceConfig::default()).await?;

        let load = Load::start(&format!("hello.{DOMAIN}"));
        a_growing_volume_is_stopped(&platform).await.with_context(|| platform.node.log())?;
        logs_stop_growing(&platform).await.with_context(|| platform.node.log())?;
        let apps = apps_until_refused(&platform)?;
        jobs_until_refused(&platform).await?;
        let registered = registrations_until_refused(&platform, &registry).await?;
        ensure!(
            registry.instances("hello-web").await?.len() == 2,
            "discoverd does not list the instances"
        );
        empty(&platform)?;

        discoverd_works_again(&registry, &registered).await.with_context(|| platform.node.log())?;
        works_again(&platform).await.with_context(|| platform.node.log())?;
        let listed = platform.flynn(&["apps"])?;
        for app in apps {
            ensure!(listed.contains(&app), "{app} is not in {listed}");
        }
        let counted = load.stop()?;
        ensure!(counted.succeeded > 0 && counted.failed.is_empty(), "{counted:?}");
        Ok(())
    });
}

#[test]
fn a_job_whose_scratch_disk_lost_writes_is_replaced() {
    on_host_with_disk_size("lostwrites", "1G", async |node| {
        let subnet = "100.100.7.1/24".to_owned();
        let network = NetworkConfig { subnet, mtu: 1500, ..NetworkConfig::default() };
        node.client.configure_network(&network).await?;
        let is_running = async |id: &_| {
            node.client.job(id).await.is_ok_and(|it| it.status == JobStatus::Running)
        };
        // Scratch disks are mounted only in the daemon's namespace.
        let daemon = node.client.status().await?.pid;
        let disks = format!("/proc/{daemon}/root{}/scratch/jobs", node.data_dir().display());
        let start = async |resurrect| {
            let mut job = node.job(&["printer"]).await?.job;
            (job.resurrect, job.config.disable_log) = (resurrect, false);
            node.client.add_job(&job).await?;
            until("the job runs", async || is_running(&job.id).await).await?;
            let disk = format!("{disks}/{}", job.id);
            node.host.run(&["sync", "-f", &disk])?;
            anyhow::Ok((job.id, disk))
        };
        let (idle, _) = start(true).await?;
        let (app, app_disk) = start(false).await?;
        let (writer, writer_disk) = start(true).await?;

        node.host.fill_disk()?;
        for disk in [app_disk, writer_disk] {
            let write = r#"cd "$0" || exit 0; seq 2000 | xargs mkdir; sync -f .; status=$?; mkdir more; exit $status"#;
            ensure!(node.host.run(&["sh", "-c", write, &disk]).is_err(), "no write was lost");
        }
        node.host.free_disk()?;
        let replaced = until("the job is replaced", async || {
            node.client.active_jobs().await.unwrap_or_default().values().any(|it| {
                it.status == JobStatus::Running
                    && it.job.meta(META_PREDECESSOR) == Some(writer.as_str())
            })
        });
        replaced.await.with_context(|| node.log())?;
        ensure!(is_running(&idle).await && is_running(&app).await, "{}", node.log());
        for text in ["has failed: restart the job", "has failed: restarting it"] {
            ensure!(node.log_lines(text).len() == 1, "{}", node.log());
        }
        Ok(())
    });
}

/// An app that writes to a volume without a size does not get the last of the disk.
async fn a_growing_volume_is_stopped(platform: &Platform) -> anyhow::Result<()> {
    let writer =
        json!({"args": ["/bin/test-apps", "grow", "/data/file"], "volumes": [{"path": "/data"}]});
    platform.app("hoarder", &json!({ "writer": writer })).await?;
    leave_free(platform, 140)?;
    platform.flynn(&["-a", "hoarder", "scale", "writer=1"])?;
    let log = || platform.flynn(&["-a", "hoarder", "log"]).unwrap_or_default();
    until("the app's log has the warning", async || {
        log().contains("read-only until space is freed")
    })
    .await
    .with_context(log)?;
    platform.flynn(&["create", "--remote", "", "meanwhile"])?;
    ensure!(!log().contains("No space left"), "{}", log());
    empty(platform)?;
    until("it writes again", async || log().matches("growing").count() > 1)
        .await
        .with_context(log)?;
    platform.flynn(&["-a", "hoarder", "scale", "writer=0"]).map(drop)
}

/// Old log lines are deleted before a noisy app fills the disk.
async fn logs_stop_growing(platform: &Platform) -> anyhow::Result<()> {
    platform.app("loud", &json!({"talker": {"args": ["/bin/test-apps", "flood"]}})).await?;
    leave_free(platform, 120)?;
    platform.flynn(&["-a", "loud", "scale", "talker=1"])?;
    let files = || {
        let mut find = platform.node.host.command("find");
        find.arg(platform.node.data_dir().join("logs")).args(["-size", "+1M"]);
        let found = find.args(["-printf", "%s\n"]).output().map(|done| done.stdout);
        let found = String::from_utf8(found.unwrap_or_default()).unwrap_or_default();
        found.lines().filter_map(|size| size.parse().ok()).collect::<Vec<u64>>()
    };
    let (mut last, mut drops) = (0, 0);
    until("its lines are removed again and again", async || {
        let size: u64 = files().iter().sum();
        drops += u32::from(size < std::mem::replace(&mut last, size));
        drops >= 3
    })
    .await?;
    // Without the limit, the log would keep a whole rotated file of 27 MB.
    until("its log is small", async || files().iter().sum::<u64>() < 20 << 20).await?;
    platform.flynn(&["create", "--remote", "", "beside-logs"])?;
    platform.flynn(&["-a", "loud", "scale", "talker=0"])?;
    empty(platform)
}

fn leave_free(platform: &Platform, megabytes: u64) -> anyhow::Result<()> {
    let mut df = platform.node.host.command("df");
    let free = df.args(["--output=avail", "-m"]).arg(platform.node.data_dir()).output()?.stdout;
    let free: u64 =
        String::from_utf8(free)?.split_whitespace().last().context("no size")?.parse()?;
    let mut ballast = platform.node.host.command("fallocate");
    ensure!(free > megabytes, "only {free} MB are free: the test needs a larger disk");
    ballast.arg(format!("--length={}M", free - megabytes));
    platform.node.success(ballast.arg(platform.node.data_dir().join("filler")))
}

/// Fills the disk to the last byte. The host frees space in the background, so every attempt to write starts with this.
fn fill(platform: &Platform) -> anyhow::Result<()> {
    let filler = platform.node.data_dir().join("filler");
    for block in ["bs=1M", "bs=4k"] {
        let mut dd = platform.node.host.command("dd");
        dd.args(["if=/dev/zero", block, "oflag=append", "conv=notrunc", "status=none"]);
        let done = dd.arg(format!("of={}", filler.display())).output()?;
        let output = String::from_utf8_lossy(&done.stderr);
        ensure!(output.contains("No space left"), "{output}");
    }
    Ok(())
}

fn empty(platform: &Platform) -> anyhow::Result<()> {
    let filler = platform.node.data_dir().join("filler");
    platform.node.success(platform.node.host.command("rm").arg(filler))
}

/// Returns the names of the created apps.
fn apps_until_refused(platform: &Platform) -> anyhow::Result<Vec<String>> {
    let mut made = Vec::new();
    for number in 0..TRIES {
        fill(platform)?;
        let name = format!("more-{number}");
        let create = platform.flynn(&["create", "--remote", "", &name]);
        match create {
            Ok(_) => made.push(name),
            Err(error) => {
                let reason = format!("{error:#}");
                ensure!(reason.contains("database is not available"), "{reason}");
                return Ok(made);
            }
        }
    }
    bail!("{TRIES} apps on a full disk")
}

async fn jobs_until_refused(platform: &Platform) -> anyhow::Result<()> {
    let mut reason = String::new();
    let refused = until("jobs are refused", async || {
        let Ok(run) = platform.node.job(&["limits"]).await else { return false };
        if let Err(error) = fill(platform) {
            reason = format!("{error:#}");
            return false;
        }
        let Err(error) = platform.node.client.add_job(&run.job).await else { return false };
        reason = format!("{error:?}");
        // The host starts at most four jobs at once, whatever its free space.
        !reason.contains("RateLimited")
    });
    refused.await.with_context(|| reason.clone())?;
    ensure!(reason.contains("No space left"), "{reason}");
    Ok(())
}

/// The addresses that were acknowledged and cannot have expired.
async fn registrations_until_refused(
    platform: &Platform,
    registry: &Client,
) -> anyhow::Result<Vec<String>> {
    let mut acknowledged = Vec::new();
    for number in 0..TRIES {
        fill(platform)?;
        let instance = Instance::new("tcp", &format!("10.0.0.1:{}", 1000 + number));
        let instance = instance.with_meta("much", &"x".repeat(4 << 10));
        let sent = Instant::now();
        if registry.put_instance("many", &instance).await.is_err() {
            return Ok(acknowledged.into_iter().map(|(_, addr)| addr).collect());
        }
        acknowledged.retain(|(earlier, _)| sent.duration_since(*earlier) < UNEXPIRED);
        acknowledged.push((sent, instance.addr));
    }
    bail!("{TRIES} registrations on a full disk")
}

/// Checks the registrations first, because a restarted discoverd keeps them for only 20 s.
async fn discoverd_works_again(registry: &Client, registered: &[String]) -> anyhow::Result<()> {
    let mut last = Ok(());
    let works = until("discoverd takes registrations", async || {
        let instance = Instance::new("tcp", "10.0.0.2:1");
        last = registry.put_instance("many", &instance).await.map(drop);
        last.is_ok()
    });
    works.await.with_context(|| format!("{last:?}"))?;
    let found = registry.instances("many").await?;
    for addr in registered {
        ensure!(found.iter().any(|one| one.addr == *addr), "{addr} is gone");
    }
    Ok(())
}

/// The controller and the host write again.
async fn works_again(platform: &Platform) -> anyhow::Result<()> {
    let mut last = Ok(String::new());
    let works = until("the controller creates apps", async || {
        last = platform.flynn(&["create", "--remote", "", "after"]);
        last.is_ok()
    });
    works.await.with_context(|| format!("{last:?}"))?;
    until("jobs start", async || {
        let asked = platform.flynn(&["-a", "hello", "scale", "-d", "web=3"]);
        let listed = platform.flynn(&["-a", "hello", "ps"]).unwrap_or_default();
        asked.is_ok() && listed.lines().filter(|line| line.contains(" up ")).count() == 3
    })
    .await
}
