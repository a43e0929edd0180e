//! A killed worker, a power cut and a failing bucket during a backup, a prune and a restore cost no earlier snapshot, and
//! do not stop the next backup.

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, controller_client, on_platform_with_disk, retry, until};
use controller_api::{Client, OperationStatus, Restore, RestoreKind};
use harness::hosts::Hosts;
use kit_ids::OperationId;
use kit_oci::Digest;
use kit_storage::test_server::{S3Server, program};

use super::gate::{Gate, Trigger};
use super::{APP, TeamAdmin, back_up};
use crate::archives::wait_for_page;
use crate::backup::restic::Restic;
use crate::backup::{ROWS, SUM};

const NEVER: &str = "0 0 29 2 *";
/// More than the attempts of one request.
const REFUSED_REQUESTS: usize = 10;
/// Data that no earlier backup has.
const NOISE: &str = "DROP TABLE IF EXISTS noise; \
    CREATE TABLE noise AS SELECT gen_random_uuid() FROM generate_series(1, 100000)";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    KilledWorker,
    PowerCut,
    FailingBucket,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Work {
    Backup,
    Prune,
    Restore,
}

const CASES: [(Work, Fault, Trigger); 9] = [
    (Work::Backup, Fault::KilledWorker, ("PUT", "/index/", 0)),
    (Work::Prune, Fault::KilledWorker, ("PUT", "/marks/", 0)),
    (Work::Restore, Fault::KilledWorker, ("GET", "/data/", 1)),
    (Work::Backup, Fault::PowerCut, ("PUT", "/snapshots/", 0)),
    (Work::Prune, Fault::PowerCut, ("PUT", "/marks/", 0)),
    (Work::Restore, Fault::PowerCut, ("GET", "/data/", 1)),
    (Work::Backup, Fault::FailingBucket, ("PUT", "/data/", 0)),
    (Work::Prune, Fault::FailingBucket, ("PUT", "/marks/", 0)),
    (Work::Restore, Fault::FailingBucket, ("GET", "/data/", 1)),
];

#[test]
fn snapshots_survive_faults_during_backups_prunes_and_restores() {
    let Some(program) = program("snapshots_survive_faults_during_backups_prunes_and_restores")
    else {
        return;
    };
    let store = Hosts::in_sandbox().and_then(|hosts| hosts.add("repos3")).unwrap();
    on_platform_with_disk("repo", async |mut platform| {
        let red = TeamAdmin::create(&platform, "red")?;
        red.create_app(APP, &["postgres"]).await?;
        red.sql(APP, ROWS)?;
        let sum = red.sql(APP, SUM)?;
        let api = controller_client(&platform.key()?)?;

        // What a host has acknowledged is on its disk.
        platform.flynn(&[
            "cluster",
            "backup",
            "schedule",
            "--to",
            "host://repo",
            "--cron",
            NEVER,
        ])?;
        platform.flynn(&["-a", APP, "backup", "now"])?;
        platform.node.power_cut().await?;
        restores_the_oldest(&platform, &api, &sum).await.context("from the host")?;

        let s3 = S3Server::start(store.command(&program), store.ip.into(), "backups").await;
        let gate = Gate::start(&store, s3.address)?;
        let mut set =
            platform.flynn_command(&["cluster", "backup", "schedule", "--cron", NEVER])?;
        set.args(["--to", "s3://backups/flynn"]).envs(s3.variables());
        platform.node.success(set.env("AWS_ENDPOINT_URL", format!("http://{}", gate.address)))?;
        back_up(&platform)?;
        for (work, fault, trigger) in CASES {
            let case = async {
                let id = start(&platform, &api, &s3, work, || {
                    gate.close_at(trigger, fault == Fault::FailingBucket);
                });
                let id = id.await?;
                inject(&mut platform, &api, &gate, &id, fault).await?;
                wait_until_available(&platform).await?;
                ensure!(TeamAdmin::existing(&platform, "red").sql(APP, SUM)? == sum);
                platform.flynn(&["-a", APP, "backup", "now"])
            };
            case.await.with_context(|| format!("{fault:?} during a {work:?}"))?;
        }
        platform.flynn(&["cluster", "backup", "schedule", "check"])?;
        Restic::new(&store, &s3, None).await?.iter().try_for_each(Restic::check)?;
        restores_the_oldest(&platform, &api, &sum).await.context("from the bucket")
    });
}

async fn start(
    platform: &Platform,
    api: &Client,
    s3: &S3Server,
    work: Work,
    close_gate: impl FnOnce(),
) -> anyhow::Result<OperationId> {
    let red = TeamAdmin::existing(platform, "red");
    match work {
        Work::Backup => {
            red.sql(APP, NOISE)?;
            close_gate();
            Ok(api.start_backup(RestoreKind::App, APP).await?.id)
        }
        Work::Prune => {
            // A pack that no index lists. Its name must be its digest, or the check reports it as damaged.
            let content = format!("abandoned {}", rand::random::<u128>());
            let digest = Digest::sha256(content.as_bytes());
            let name = format!("data/{}/{}", &digest.hex()[..2], digest.hex());
            s3.bucket("backups/flynn/repository").put(&name, content.into()).await?;
            close_gate();
            Ok(api.start_backup_check().await?.id)
        }
        // The request itself may read the repository. The data is read after a new database has been created.
        Work::Restore => {
            let started = red.run("-a shop backup restore --replace -y -d --json")?;
            close_gate();
            Ok(serde_json::from_str::<Restore>(&started)?.id)
        }
    }
}

/// Returns when the operation has finished. Only a failing bucket may fail it.
async fn inject(
    platform: &mut Platform,
    api: &Client,
    gate: &Gate,
    id: &OperationId,
    fault: Fault,
) -> anyhow::Result<()> {
    let has_finished =
        async || api.any_operation(id).await.is_ok_and(|it| it.finished_at.is_some());
    let requests = if fault == Fault::FailingBucket { REFUSED_REQUESTS } else { 1 };
    until("the gate stops it", async || gate.stopped() >= requests || has_finished().await).await?;
    ensure!(
        gate.stopped() > 0,
        "it has finished before the fault: {:#?}",
        api.any_operation(id).await
    );
    match fault {
        Fault::KilledWorker => {
            ensure!(platform.node.host.kill_in_jobs("flynn-component", "worker") > 0);
        }
        Fault::PowerCut => platform.node.power_cut().await?,
        Fault::FailingBucket => {}
    }
    gate.open();
    until("the operation has finished", has_finished).await?;
    let operation = api.any_operation(id).await?;
    let is_complete = operation.status == OperationStatus::Complete;
    ensure!(is_complete || fault == Fault::FailingBucket, "{operation:#?}");
    Ok(())
}

async fn wait_until_available(platform: &Platform) -> anyhow::Result<()> {
    let red = TeamAdmin::existing(platform, "red");
    retry("the app's database and job respond", async || {
        red.sql(APP, "SELECT 1")?;
        red.read_file(APP)
    })
    .await?;
    wait_for_page(platform, APP).await
}

async fn restores_the_oldest(platform: &Platform, api: &Client, sum: &str) -> anyhow::Result<()> {
    wait_until_available(platform).await?;
    let red = TeamAdmin::existing(platform, "red");
    red.sql(APP, "DROP TABLE rows")?;
    red.write_file(APP, "later")?;
    let results = api.backup_overview(RestoreKind::App, APP).await?.results;
    let oldest = results.iter().rfind(|it| it.snapshot.is_some()).context("no backup")?;
    red.restore(&format!("-a shop backup restore --replace -y --from {}", oldest.time))?;
    wait_until_available(platform).await?;
    ensure!(red.sql(APP, SUM)? == sum && red.read_file(APP)? == "saved");
    Ok(())
}
