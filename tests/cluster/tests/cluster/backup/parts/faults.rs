//! A restore continues after its worker is killed and after a power cut, and keeps the data that it replaces.

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, controller_client, on_platform_with_disk, until};
use controller_api::{Client, OperationStatus, Restore};
use harness::hosts::Hosts;
use kit_backup::age::Identity;

use super::{APP, TeamAdmin, back_up, schedule_backups};
use crate::archives::wait_for_page;
use crate::backup::{ROWS, SUM, find_in_volumes};

/// Parts of the messages with which the stages begin.
const DATABASE: &str = "into a new postgres database";
const VOLUME: &str = "into a new volume";
const SWITCH: &str = "Stopping shop";

#[derive(Clone, Copy, Debug)]
enum Fault {
    KilledWorker,
    PowerCut,
}

/// The faults of each restore, in the order of their stages. At the switch, the loaded data must be on disk.
const RESTORES: [&[(Fault, &str)]; 2] = [
    &[(Fault::KilledWorker, DATABASE), (Fault::KilledWorker, VOLUME), (Fault::PowerCut, SWITCH)],
    &[(Fault::PowerCut, DATABASE), (Fault::KilledWorker, SWITCH)],
];

/// The cluster has no key for the backup, so each restore must keep what it needs to decrypt it.
#[test]
fn a_restore_survives_killed_workers_and_power_cuts() {
    let store = Hosts::in_sandbox().and_then(|hosts| hosts.add("partss3")).unwrap();
    on_platform_with_disk("parts3", async |mut platform| {
        let (identity, key) = (Identity::generate(), platform.home().join("key.txt"));
        std::fs::write(&key, identity.expose())?;
        let options = ["--no-drill", "--encrypt-to", &identity.recipient().to_string()];
        let Some(_s3) = schedule_backups(&platform, Some(&store), &options).await? else {
            return Ok(());
        };
        let red = TeamAdmin::create(&platform, "red")?;
        red.create_app(APP, &["postgres"]).await?;
        red.sql(APP, ROWS)?;
        let sum = red.sql(APP, SUM)?;
        back_up(&platform)?;
        let refusal = red.fails("-a shop backup restore --replace -y")?;
        ensure!(refusal.contains("--identity"), "{refusal}");
        let databases = count_databases(&platform)?;

        let api = controller_client(&platform.key()?)?;
        let start =
            format!("-a shop backup restore --replace -y -d --json --identity {}", key.display());
        for (index, faults) in RESTORES.into_iter().enumerate() {
            let red = TeamAdmin::existing(&platform, "red");
            let later = format!("later{index}");
            red.sql(
                APP,
                &format!("DROP TABLE rows; CREATE TABLE later AS SELECT '{later}' AS word"),
            )?;
            red.write_file(APP, &later)?;
            find_in_volumes(&platform.node, &["-name", "upload", "-exec", "sync", "{}", "+"])?;
            let mut restore: Restore = serde_json::from_str(&red.run(&start)?)?;

            for &(fault, stage) in faults {
                let injected = inject(&mut platform, &api, &mut restore, fault, stage).await;
                injected.with_context(|| format!("{fault:?} at {stage:?}: {restore:#?}"))?;
            }
            let finished = wait_for(&api, &mut restore, |it| it.finished_at.is_some()).await;
            finished.with_context(|| format!("{restore:#?}"))?;
            ensure!(restore.status == OperationStatus::Complete, "{restore:#?}");

            wait_for_page(&platform, APP).await?;
            let red = TeamAdmin::existing(&platform, "red");
            ensure!(red.sql(APP, SUM)? == sum && red.read_file(APP)? == "saved");
            ensure!(red.count("-a shop volume")? == 1 && count_databases(&platform)? == databases);
            ensure!(red.count("-a shop volume removed")? == index + 1);
            ensure!(red.count("-a shop resource removed postgres")? == index + 1);
        }
        keeps_replaced_data(&TeamAdmin::existing(&platform, "red")).await
    });
}

/// Those of all apps, and those that no app has.
fn count_databases(platform: &Platform) -> anyhow::Result<String> {
    platform.sql("controller", "SELECT count(*) FROM resources WHERE deleted_at IS NULL")
}

/// Updates `restore` until the condition holds. The controller may be unavailable meanwhile.
async fn wait_for(
    api: &Client,
    restore: &mut Restore,
    condition: impl Fn(&Restore) -> bool,
) -> anyhow::Result<()> {
    until("the restore has advanced", async || {
        let Ok(current) = api.find_restore(&restore.id).await else { return false };
        *restore = current;
        condition(restore)
    })
    .await
}

async fn inject(
    platform: &mut Platform,
    api: &Client,
    restore: &mut Restore,
    fault: Fault,
    stage: &str,
) -> anyhow::Result<()> {
    let has_begun = |it: &Restore| it.messages.iter().any(|message| message.text.contains(stage));
    wait_for(api, restore, |it| has_begun(it) || it.finished_at.is_some()).await?;
    ensure!(
        restore.status == OperationStatus::Running,
        "the restore has finished before the fault"
    );
    match fault {
        Fault::KilledWorker => {
            // If two stages have begun between two polls, the worker may not be running again yet.
            let kill = async || platform.node.host.kill_in_jobs("flynn-component", "worker") > 0;
            until("a worker is killed", kill).await
        }
        Fault::PowerCut => platform.node.power_cut().await,
    }
}

/// Returns to the data that the first restore has replaced, with the commands of the manual.
async fn keeps_replaced_data(red: &TeamAdmin<'_>) -> anyhow::Result<()> {
    let oldest = |words: &str, time: &str| {
        let listed: Vec<serde_json::Value> = serde_json::from_str(&red.run(words)?)?;
        let oldest = listed.iter().min_by_key(|it| it[time].to_string());
        oldest.and_then(|it| it["id"].as_str()).map(str::to_owned).with_context(|| words.to_owned())
    };
    let database = oldest("-a shop resource removed postgres --json", "removed_at")?;
    let volume = oldest("-a shop volume removed --json", "kept_until")?;
    red.run(&format!("-a shop resource restore --as OLD postgres {database}"))?;
    let select = ["-a", APP, "pg", "psql", "--db", "OLD", "--", "-At", "-c", "TABLE later"];
    ensure!(red.flynn(&select)? == "later0");
    red.run("-a shop volume remove -y web:/data")?;
    red.run(&format!("-a shop volume restore --from {volume} web:/data"))?;
    wait_for_page(red.platform, APP).await?;
    ensure!(red.read_file(APP)? == "later0");
    Ok(())
}
