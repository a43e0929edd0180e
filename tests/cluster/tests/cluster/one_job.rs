//! One job on one host: exit status, output, volumes, and a daemon restart.

use std::io::Read as _;
use std::process::Stdio;

use anyhow::Context as _;
use cluster_tests::{Counts, Node, on_host, until};
use host_api::{JobStatus, VolumeBinding, VolumeInfo};

#[test]
fn a_job_outlives_the_daemon_and_its_exit_status_arrives() {
    on_host("exit", async |mut node| {
        // The job exits only on a signal, so the daemon is always killed first.
        let mut run =
            node.flynn_host(&["run", "--image", "test-apps", "--", "/bin/test-apps", "crasher"])?;
        let mut run = run.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let mut output = [0; 16];
        run.stdout.as_mut().unwrap().read_exact(&mut output[..15])?;
        assert_eq!(&output[..15], b"I like to crash");
        node.kill_daemon()?;
        node.start_daemon().await?;
        // Output can arrive before the job is recorded as running; the supervisor reports it to the new daemon.
        until("the job is known to run", async || {
            let jobs = node.client.active_jobs().await.unwrap_or_default();
            jobs.values().any(|job| job.status == JobStatus::Running)
        })
        .await?;
        let jobs = node.client.active_jobs().await?;
        assert_eq!(jobs.len(), 1, "{jobs:?}");
        let id = jobs.keys().next().unwrap();
        node.client.signal_job(id, 15).await?;
        let ended = tokio::task::spawn_blocking(move || run.wait()).await??;
        assert_eq!(ended.code(), Some(1), "{}", node.log());
        time_limit_outlives_the_daemon(&mut node).await
    });
}

/// The job exits with 0 on SIGTERM, and has failed all the same.
async fn time_limit_outlives_the_daemon(node: &mut Node) -> anyhow::Result<()> {
    let mut job = node.job(&["signal"]).await?.job;
    job.metadata.insert(host_api::META_TIME_LIMIT.to_owned(), "2".to_owned());
    node.client.add_job(&job).await?;
    let status = async |node: &Node| node.client.job(&job.id).await.ok().map(|job| job.status);
    until("it runs", async || status(node).await > Some(JobStatus::Starting)).await?;
    node.kill_daemon()?;
    node.start_daemon().await?;
    until("it is stopped", async || status(node).await.is_some_and(JobStatus::has_ended)).await?;
    let ended = node.client.job(&job.id).await?;
    assert_eq!((ended.status, ended.exit_status), (JobStatus::Crashed, Some(124)));
    assert_eq!(ended.error.as_deref(), Some("stopped: it exceeded its time limit of 2 s"));
    assert!((ended.ended_at.0 - ended.started_at.0).num_seconds() >= 2, "{ended:?}");
    Ok(())
}

#[test]
fn stdin_round_trips() {
    on_host("cat", async |node| {
        let sent: Vec<u8> =
            (0_u32..10 << 20).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let run = node.job(&["cat"]).await?.with_input(sent.clone());
        let output = node.run(&run).await?;
        assert_eq!(output.exit, 0);
        assert!(output.stdout == sent, "{} of {} bytes", output.stdout.len(), sent.len());
        Ok(())
    });
}

#[test]
fn volumes_persist_between_jobs() {
    on_host("volume", async |node| {
        let volume = node.client.create_volume("default", &VolumeInfo::default()).await?;
        let binding = VolumeBinding {
            target: "/data".to_owned(),
            volume: volume.id.clone(),
            writeable: true,
            delete_on_stop: false,
            shared: false,
        };
        let mut write = node.job(&["fill", "/data/file"]).await?;
        write.job.config.args =
            ["/bin/test-apps", "write", "/data/file", "kept"].map(str::to_owned).to_vec();
        write.job.config.volumes = vec![binding.clone()];
        assert_eq!(node.run(&write).await?.exit, 0);
        let mut read = node.job(&["read", "/data/file"]).await?;
        read.job.config.volumes = vec![VolumeBinding { writeable: false, ..binding }];
        assert_eq!(node.run(&read).await?.text(), "kept");
        node.client.destroy_volume(&volume.id.to_string()).await?;
        Ok(())
    });
}

#[test]
fn jobs_leak_no_resources() {
    on_host("cycles", async |node| {
        // All jobs use one app, because each of the 253 addresses stays reserved for its app for a minute.
        let app = kit_ids::AppId::random().to_string();
        let run = async || {
            let mut run = node.job(&["limits"]).await?;
            run.job.metadata.insert("flynn-controller.app".to_owned(), app.clone());
            node.run(&run).await
        };
        run().await?;
        until("the first job is gone", async || {
            node.client.active_jobs().await.is_ok_and(|jobs| jobs.is_empty())
        })
        .await?;
        until("the spare disks are ready", async || Counts::now(&node).is_ready()).await?;
        let before = Counts::now(&node);
        let cycles = std::env::var("CYCLES").ok().and_then(|text| text.parse().ok()).unwrap_or(20);
        for _ in 0..cycles {
            assert_eq!(run().await?.exit, 0);
        }
        until("nothing has grown", async || Counts::now(&node).is_within(&before))
            .await
            .with_context(|| format!("{:?} before, {before:?}", Counts::now(&node)))?;
        Ok(())
    });
}
