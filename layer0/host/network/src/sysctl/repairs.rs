//! Repairs settings that other programs have changed, and keeps the results for `flynn-host doctor`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use host_api::{ConflictKind, NetworkConflict};
use parking_lot::Mutex;

use super::{Row, Scope, files, name, rows};

/// How long a repair is reported, unless its cause is removed.
const REPAIR_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// A failure that does not recur within this time concerns a setting that is no longer needed.
const FAILURE_LIFETIME: Duration = Duration::from_secs(30);
/// Limits the log lines about a setting that another program keeps changing.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// It sorts after the numbered files.
const OVERRIDE_FILE: &str = "/etc/sysctl.d/zz-flynn.conf";

/// The latest repair of each setting, by path.
#[derive(Debug, Default)]
pub(crate) struct Repairs(Mutex<BTreeMap<String, Repair>>);

#[derive(Clone, Debug)]
struct Repair {
    row: &'static Row,
    /// The wrong value, or why it remains.
    result: Result<String, String>,
    /// Whether a file had the wrong value at that time.
    had_file: bool,
    at: Instant,
    logged_at: Instant,
}

impl Repairs {
    /// Repairs the settings of a scope that were applied before.
    pub(crate) fn keep(&self, scope: Scope, link: &str) {
        for (row, path) in rows(scope, link) {
            match row.apply(&path).transpose() {
                Some(Ok(_)) if scope == Scope::Unaddressed => {}
                Some(result) => self.record(row, path, result),
                None => self.0.lock().retain(|key, it| *key != path || it.result.is_ok()),
            }
        }
    }

    fn record(&self, row: &'static Row, path: String, result: io::Result<String>) {
        let (result, at) = (result.map_err(|error| error.to_string()), Instant::now());
        let file = files::conflicting(Path::new("/"), row, &path);
        let mut repair = Repair { row, result, had_file: file.is_some(), at, logged_at: at };
        let mut all = self.0.lock();
        all.retain(|_, it| it.is_recent());
        let is_repeated =
            |it: &&Repair| it.result == repair.result && it.logged_at.elapsed() < LOG_INTERVAL;
        match all.get(&path).filter(is_repeated).map(|earlier| earlier.logged_at) {
            Some(logged_at) => repair.logged_at = logged_at,
            None if repair.result.is_ok() => {
                tracing::warn!("{}", repair.describe(&path, file.as_deref()).message);
            }
            None => tracing::error!("{}", repair.describe(&path, file.as_deref()).message),
        }
        all.insert(path, repair);
    }

    /// The settings that are wrong, or were repaired recently. `root` is the parent of `etc`.
    pub(crate) fn conflicts(&self, root: &Path) -> Vec<NetworkConflict> {
        let all = self.0.lock().clone();
        let recent = all.iter().filter(|(_, repair)| repair.is_recent());
        let found = recent.filter_map(|(path, repair)| {
            let file = files::conflicting(root, repair.row, path);
            let is_resolved = repair.result.is_ok() && repair.had_file && file.is_none();
            (!is_resolved).then(|| repair.describe(path, file.as_deref()))
        });
        found.collect()
    }
}

impl Repair {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < if self.result.is_ok() { REPAIR_LIFETIME } else { FAILURE_LIFETIME }
    }

    fn describe(&self, path: &str, file: Option<&Path>) -> NetworkConflict {
        let (name, Row { value, effect, .. }) = (name(path), self.row);
        let (kind, mut message, mut commands) = match &self.result {
            Ok(found) => (
                ConflictKind::SettingRepaired,
                format!("restored {name} from {found} to {value}, because otherwise {effect}"),
                Vec::new(),
            ),
            Err(error) => (
                ConflictKind::SettingWrong,
                format!("cannot correct {name} ({error}), so {effect}"),
                vec![format!("sysctl -w '{name}={value}'")],
            ),
        };
        if let Some(file) = file {
            message += &format!("; {} sets a conflicting value", file.display());
            let target =
                if file.ends_with(files::LAST_FILE) { file } else { Path::new(OVERRIDE_FILE) };
            commands.push(format!("echo '{name} = {value}' >>{}", target.display()));
        }
        if commands.is_empty() {
            commands
                .push("journalctl --since=-1d -u systemd-sysctl -u systemd-networkd".to_owned());
        }
        NetworkConflict { kind, message, commands }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_names_its_file_until_that_is_corrected() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("etc/sysctl.d");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("60-cloud.conf"), "net.ipv4.ip_forward=0").unwrap();
        let (row, path) = rows(Scope::Machine, "").next().unwrap();
        let (repairs, at) = (Repairs::default(), Instant::now());
        let repair = Repair { row, result: Ok("0".to_owned()), had_file: true, at, logged_at: at };
        repairs.0.lock().insert(path.clone(), repair);
        let found = repairs.conflicts(root.path()).remove(0);
        assert!(found.message.ends_with("/60-cloud.conf sets a conflicting value"), "{found:?}");
        assert_eq!(
            found.commands,
            ["echo 'net.ipv4.ip_forward = 1' >>/etc/sysctl.d/zz-flynn.conf"]
        );
        std::fs::write(directory.join("zz-flynn.conf"), "net.ipv4.ip_forward = 1\n").unwrap();
        assert!(repairs.conflicts(root.path()).is_empty());

        repairs.record(row, path, Err(io::ErrorKind::ReadOnlyFilesystem.into()));
        let found = repairs.conflicts(root.path()).remove(0);
        assert_eq!(found.kind, ConflictKind::SettingWrong);
        assert_eq!(found.commands, ["sysctl -w 'net.ipv4.ip_forward=1'"]);
    }
}
