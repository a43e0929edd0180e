//! An encrypted scheduled backup, its drills, and the schedule after a restore.

use anyhow::{Context as _, ensure};
use cluster_tests::Platform;
use controller_api::BackupSchedule;
use kit_backup::age::Identity;
use kit_storage::Storage;
use kit_storage::test_server::S3Server;

use super::{APP, sql};

const PLACE: &str = "blobs/backups";
const SCHEDULE: [&str; 3] = ["cluster", "backup", "schedule"];

fn schedule(platform: &Platform, action: &str) -> anyhow::Result<String> {
    platform.flynn(&[&SCHEDULE[..], &[action]].concat())
}

/// Sets a schedule that never becomes due, with the server's bucket `blobs`. Returns the output of a backup's drill.
pub(crate) fn back_up_and_drill(platform: &Platform, s3: &S3Server) -> anyhow::Result<String> {
    let mut set = platform.flynn_command(&SCHEDULE)?;
    set.args(["--to", &format!("s3://{PLACE}"), "--cron", "0 0 29 2 *", "--encrypt-to"]);
    set.arg(Identity::generate().recipient().to_string()).envs(s3.variables());
    platform.node.success(&mut set)?;
    schedule(platform, "run")?;
    schedule(platform, "drill")
}

/// A drill loads everything that the cluster has, and `doctor` reports that of a damaged backup.
pub(super) async fn check(platform: &Platform, s3: &S3Server) -> anyhow::Result<()> {
    let url = platform.flynn(&["-a", APP, "pg", "read-only", "add", "--db", "DATABASE"])?;
    let login = url.trim().parse::<tokio_postgres::Config>()?;
    let reader = login.get_user().context("the URL has no user")?;
    sql(
        platform,
        "DATABASE",
        &format!("CREATE POLICY readers ON rows TO \"{reader}\" USING (true)"),
    )?;
    let output = back_up_and_drill(platform, s3)?;
    let count = |text| output.matches(text).count();
    ensure!(count("ok: the database of app kept (postgres)") == 3, "{output}");
    ensure!(count("ok: the master keys") == 1, "{output}");
    ensure!(count("ok: code and images") == 2 && count("ok: volume worker:/data") == 1, "{output}");
    ensure!(count("NOT VALID") == 1, "the stale check is a warning: {output}");
    ensure!(count("warning:") == 1 && count("skipped:") == 0, "{output}");

    let bucket = s3.bucket(&format!("{PLACE}/repository"));
    let packs = Storage::Bucket(Box::new(bucket.clone())).list_below("data").await?;
    let (name, _) = packs.iter().max_by_key(|(_, size)| size).context("no pack")?;
    bucket.put(name, "damaged".into()).await?;
    schedule(platform, "drill").err().context("the drill of a damaged backup succeeded")?;
    let doctor = String::from_utf8(platform.node.operator(&["doctor"])?.output()?.stdout)?;
    let failed = "the last drill of a cluster backup failed: ";
    ensure!(doctor.contains(failed) && doctor.contains("damaged"), "{doctor}");
    ensure!(!doctor.contains("the last cluster backup"), "{doctor}");
    Ok(())
}

pub(super) fn check_restored(platform: &Platform) -> anyhow::Result<()> {
    // The exit status is 1, because the last drill failed.
    let output = platform.flynn_command(&SCHEDULE)?.arg("--json").output()?;
    let restored: BackupSchedule =
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    let is_kept = restored.settings.location.ends_with(PLACE) && restored.next_run_at.is_some();
    ensure!(is_kept, "{restored:?}");
    Ok(())
}
