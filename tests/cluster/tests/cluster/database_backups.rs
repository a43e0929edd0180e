//! Point-in-time restore, fork and credential rotation of an app's database.

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, on_platform, until};

/// Waits for the drills of all servers.
pub(crate) async fn wait_for_restore_drill(platform: &Platform) -> anyhow::Result<()> {
    let status = || platform.flynn(&["pg", "backups"]);
    let has_passed = async || {
        status()
            .is_ok_and(|output| output.contains("databases read") && !output.contains("none yet"))
    };
    until("the restore drill has passed", has_passed).await.with_context(|| {
        let log = platform.flynn(&["-a", "postgres-backup", "log", "-n", "60"]);
        format!("{:?}\n{}", status(), log.unwrap_or_default())
    })
}

#[test]
fn databases_are_restored_and_forked() {
    on_platform("database1", async |platform| {
        let flynn = |line: &str| platform.flynn(&line.split(' ').collect::<Vec<_>>());
        platform.app("ledger", &serde_json::json!({"clock": {"args": ["/bin/test-apps"]}})).await?;
        flynn("-a ledger resource add postgres")?;
        let listed = flynn("-a ledger resource")?;
        ensure!(listed.contains("MB  PostgreSQL"), "no size: {listed}");
        let first =
            listed.lines().nth(1).and_then(|line| line.split(' ').next()).context("no id")?;

        let backup_dir = platform.node.host.dir.join("pg-backups");
        let enable = format!("pg backups enable {}", backup_dir.display());
        let refused = flynn(&enable).err().context("the directory does not exist")?.to_string();
        ensure!(refused.contains("the previous settings were restored"), "{refused}");
        std::fs::create_dir(&backup_dir)?;
        let key_file = platform.home().join("pg-backups.key");
        std::fs::write(&key_file, "age1…")?;
        let encrypted = format!("{enable} --key-file {}", key_file.display());
        let refused = flynn(&encrypted).err().context("the file has no key")?.to_string();
        ensure!(refused.contains("invalid private key"), "{refused}");
        std::fs::write(&key_file, kit_backup::age::Identity::generate().expose())?;
        flynn(&encrypted)?;
        wait_for_restore_drill(&platform).await?;

        platform.sql("ledger", "CREATE TABLE entries AS SELECT 42")?;
        let time = platform.sql("ledger", "SELECT now()")?;
        platform.sql("ledger", "DROP TABLE entries")?;
        platform.flynn(&["-a", "ledger", "pg", "backups", "restore", "-y", &time])?;
        let dump = platform.flynn(&["-a", "ledger", "pg", "backups", "dump", &time])?;
        ensure!(backup_dir.join(dump.trim()).is_file(), "{dump}");
        ensure!(dump.trim().ends_with(".sql.gz.age"), "{dump}");
        flynn("pg backups disable")?;
        flynn(&format!("-a ledger resource remove -y postgres {first}"))?;

        let password = flynn("-a ledger env get PGPASSWORD")?;
        let url = flynn("-a ledger env get DATABASE_URL")?;
        flynn(&format!("-a ledger env set -t clock QUEUE_URL={}", url.trim()))?;
        let rotate = ["-a", "ledger", "pg", "credentials", "rotate"];
        let mut client = platform.flynn_command(&rotate)?.spawn()?;
        let rotation_is = |status: &str| {
            let listed = flynn("-a ledger resource operations").unwrap_or_default();
            listed.lines().any(|line| line.contains(" rotate ") && line.contains(status))
        };
        let started = until("the rotation has started", async || rotation_is("")).await;
        client.kill()?;
        client.wait()?;
        started?;
        until("the rotation is complete", async || rotation_is(" complete ")).await?;
        let copy = flynn("-a ledger env get -t clock QUEUE_URL")?;
        ensure!(copy == flynn("-a ledger env get DATABASE_URL")?, "the process type was skipped");
        ensure!(!flynn("-a ledger env")?.contains(password.trim()), "the old password is left");
        ensure!(flynn("-a controller pg credentials rotate").is_err(), "the platform would stop");

        // The app's role cannot dump this table, so the provider does.
        let secure = "ALTER TABLE entries ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
                      CREATE POLICY own ON entries TO CURRENT_USER USING (true)";
        platform.sql("ledger", secure)?;
        flynn("create --remote= ledger-staging")?;
        flynn("-a ledger-staging pg fork ledger")?;
        ensure!(platform.sql("ledger-staging", "DELETE FROM entries")? == "DELETE 1");
        let file = platform.home().join("ledger.dump").display().to_string();
        platform.flynn(&["-a", "ledger", "pg", "dump", "-f", &file])?;
        platform.flynn(&["-a", "ledger-staging", "pg", "restore", "-f", &file])?;
        ensure!(platform.sql("ledger-staging", "TABLE entries")? == "42");
        ensure!(platform.sql("ledger", "TABLE entries")? == "42");
        Ok(())
    });
}
