//! The settings that a team can change on its PostgreSQL and MariaDB servers. They are part of a server's release.
//!
//! A value never reaches a configuration file as it was typed: it is parsed into a number or a switch, and written
//! from that. The lists omit what affects durability, isolation or replication, and timeouts, which would also end the
//! platform's dumps and moves.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The variable of a server with its [`Values`], as a JSON object.
pub const VARIABLE: &str = "DATABASE_SETTINGS";
/// The name of the one setting that a PostgreSQL replica must not have lower than its primary.
pub const MAX_LOCKS: &str = "max_locks_per_transaction";
/// How many characters of an invalid name or value an error repeats.
const MAX_QUOTE: usize = 64;

/// The values of settings by name.
pub type Values = BTreeMap<String, String>;

/// The settings of a team's server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServerSettings {
    /// Every setting that can be changed, sorted by name.
    pub settings: Vec<ServerSetting>,
    /// Whether the replicas are being restarted. If that fails, they keep their earlier settings.
    pub is_restarting: bool,
    /// Whether all replicas are running, and report the values that were set.
    pub is_applied: bool,
    /// Why the latest change was rolled back, if it was.
    pub failure: Option<String>,
}

/// One setting of a team's server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServerSetting {
    pub name: String,
    pub description: String,
    /// The values that it accepts, such as `64 to 2048`.
    pub allowed: String,
    /// The value that was set; null for the default.
    pub value: Option<String>,
    /// The value of the running primary; null if that is unknown.
    pub current: Option<String>,
}

/// New settings for a team's server. Those that it does not name stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServerSettingsChange {
    /// New values by name, such as `500ms` for `log_min_duration_statement`.
    pub set: BTreeMap<String, String>,
    /// The names of the settings that return to their defaults.
    pub unset: Vec<String>,
}

/// Why a setting is refused.
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    #[error("{name:?} is not a setting that can be changed: use one of {known}")]
    Unknown { name: String, known: String },
    #[error("invalid value {value:?} for {name}: expected {allowed}")]
    Value { name: &'static str, value: String, allowed: String },
    #[error("{VARIABLE} is not a JSON object of strings")]
    Variable,
}

/// The settings of one engine that can be changed.
#[derive(Clone, Copy, Debug)]
pub struct AllowList(pub &'static [Definition]);

/// A setting that can be changed.
#[derive(Debug)]
pub struct Definition {
    pub name: &'static str,
    pub description: &'static str,
    kind: Kind,
}

/// A value is held as an integer: 0 or 1 for a switch, and otherwise a count of the smallest fraction of its unit.
#[derive(Debug)]
enum Kind {
    Switch,
    Range(Unit, i64, i64),
    /// The server reads -1 as off.
    OffOrRange(Unit, i64, i64),
}

#[derive(Debug)]
struct Unit {
    /// The integer for the number 1 without a suffix, which means what it means to the server.
    one: i64,
    /// The server would round a value that is not a multiple of this.
    step: i64,
    /// The largest is last.
    suffixes: &'static [(&'static str, i64)],
}

const OFF: i64 = -1;
const COUNT: Unit = Unit { one: 1, step: 1, suffixes: &[] };
const THOUSANDTHS: Unit = Unit { one: 1000, ..COUNT };
const MILLISECONDS: Unit =
    Unit { suffixes: &[("ms", 1), ("s", 1000), ("min", 60_000), ("h", 3_600_000)], ..COUNT };
const SECONDS: Unit = Unit { suffixes: &[("s", 1), ("min", 60), ("h", 3600)], ..COUNT };
const KILOBYTES: Unit = Unit { suffixes: &[("kB", 1), ("MB", 1 << 10), ("GB", 1 << 20)], ..COUNT };
const BYTES: Unit =
    Unit { one: 1, step: 1 << 10, suffixes: &[("kB", 1 << 10), ("MB", 1 << 20), ("GB", 1 << 30)] };

const fn define(name: &'static str, kind: Kind, description: &'static str) -> Definition {
    Definition { name, description, kind }
}

#[rustfmt::skip]
pub const POSTGRES: AllowList = AllowList(&[
    define("autovacuum_analyze_scale_factor", Kind::Range(THOUSANDTHS, 1, 500), "The fraction of changed rows at which a table is analyzed"),
    define("autovacuum_vacuum_scale_factor", Kind::Range(THOUSANDTHS, 1, 500), "The fraction of dead rows at which a table is vacuumed"),
    define("jit", Kind::Switch, "Compile expensive queries"),
    define("log_autovacuum_min_duration", Kind::OffOrRange(MILLISECONDS, 0, 3_600_000), "Log autovacuum runs that take at least this long"),
    define("log_lock_waits", Kind::Switch, "Log statements that wait over a second for a lock"),
    define("log_min_duration_statement", Kind::OffOrRange(MILLISECONDS, 0, 3_600_000), "Log statements that take at least this long"),
    define("log_temp_files", Kind::OffOrRange(KILOBYTES, 0, 64 << 20), "Log temporary files of at least this size"),
    define("maintenance_work_mem", Kind::Range(KILOBYTES, 16 << 10, 2 << 20), "The memory of one index build or vacuum"),
    // Connections follow the memory, so the largest lock table takes about the same share of every server.
    define(MAX_LOCKS, Kind::Range(COUNT, 64, 2048), "The size of the lock table, per connection"),
    define("max_parallel_workers_per_gather", Kind::Range(COUNT, 0, 8), "The parallel workers of one query"),
    define("random_page_cost", Kind::Range(THOUSANDTHS, 1000, 10_000), "The planner's cost of a random read"),
    define("track_io_timing", Kind::Switch, "Measure the time of reads and writes"),
    define("work_mem", Kind::Range(KILOBYTES, 1 << 10, 1 << 20), "The memory of one sort or hash table"),
]);

#[rustfmt::skip]
pub const MARIADB: AllowList = AllowList(&[
    define("group_concat_max_len", Kind::Range(BYTES, 1 << 20, 32 << 20), "The longest result of GROUP_CONCAT"),
    define("innodb_ft_min_token_size", Kind::Range(COUNT, 1, 16), "The shortest word in new full-text indexes"),
    define("innodb_lock_wait_timeout", Kind::Range(SECONDS, 5, 3600), "How long a statement waits for a row lock"),
    define("innodb_print_all_deadlocks", Kind::Switch, "Log every deadlock"),
    define("join_buffer_size", Kind::Range(BYTES, 128 << 10, 16 << 20), "The memory of one join without an index"),
    define("max_heap_table_size", Kind::Range(BYTES, 1 << 20, 64 << 20), "The largest table in memory; it also limits tmp_table_size"),
    define("max_prepared_stmt_count", Kind::Range(COUNT, 1000, 100_000), "The prepared statements of all sessions"),
    define("max_recursive_iterations", Kind::Range(COUNT, 1000, 1_000_000), "The iterations of one recursive query"),
    define("sort_buffer_size", Kind::Range(BYTES, 256 << 10, 16 << 20), "The memory of one sort"),
    define("tmp_table_size", Kind::Range(BYTES, 1 << 20, 64 << 20), "The largest internal temporary table in memory"),
]);

impl AllowList {
    pub fn find(self, name: &str) -> Result<&'static Definition, SettingError> {
        let found = self.0.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        found.ok_or_else(|| SettingError::Unknown {
            name: name.chars().take(MAX_QUOTE).collect(),
            known: Vec::from_iter(self.0.iter().map(|it| it.name)).join(", "),
        })
    }

    /// Checks the text of [`VARIABLE`].
    pub fn parse(self, variable: Option<&str>) -> Result<Checked, SettingError> {
        let values: Values =
            serde_json::from_str(variable.unwrap_or("{}")).map_err(|_| SettingError::Variable)?;
        let mut checked = Checked::default();
        for (name, value) in &values {
            checked.set(self.find(name)?, value)?;
        }
        Ok(checked)
    }

    /// The values of a running server, from names and values without units. Other settings are left out.
    pub fn read<'a>(self, rows: impl IntoIterator<Item = (&'a str, &'a str)>) -> Values {
        let read = |(name, value)| {
            let Definition { name, kind, .. } = self.find(name).ok()?;
            Some(((*name).to_owned(), kind.format(kind.parse(value)?)))
        };
        rows.into_iter().filter_map(read).collect()
    }
}

impl Definition {
    /// The lowest and the highest value.
    pub fn bounds(&self) -> [String; 2] {
        match self.kind {
            Kind::Switch => [0, 1],
            Kind::Range(_, min, max) | Kind::OffOrRange(_, min, max) => [min, max],
        }
        .map(|value| self.kind.format(value))
    }

    /// The values that it accepts, in words.
    pub fn allowed(&self) -> String {
        let [min, max] = self.bounds();
        match self.kind {
            Kind::Switch => "on or off".to_owned(),
            Kind::Range(..) => format!("{min} to {max}"),
            Kind::OffOrRange(..) => format!("off, or {min} to {max}"),
        }
    }
}

impl Kind {
    fn parse(&self, text: &str) -> Option<i64> {
        let text = text.trim().to_ascii_lowercase();
        match (self, text.as_str()) {
            (Self::Switch, "on" | "true" | "1") => Some(1),
            (Self::Switch, "off" | "false" | "0") => Some(0),
            (Self::Switch, _) => None,
            (Self::OffOrRange(..), "off" | "-1") => Some(OFF),
            (Self::Range(unit, ..) | Self::OffOrRange(unit, ..), _) => unit.parse(&text),
        }
    }

    fn allows(&self, value: i64) -> bool {
        match self {
            Self::Switch => true,
            Self::Range(unit, min, max) | Self::OffOrRange(unit, min, max) => {
                value == OFF || (*min..=*max).contains(&value) && value % unit.step == 0
            }
        }
    }

    /// The one spelling in which a value is stored, shown and compared.
    fn format(&self, value: i64) -> String {
        match (self, value) {
            (Self::Switch, 1) => "on".to_owned(),
            (Self::Switch, _) | (_, OFF) => "off".to_owned(),
            (Self::Range(unit, ..) | Self::OffOrRange(unit, ..), _) => {
                let mut suffixes = unit.suffixes.iter().rev();
                match suffixes.find(|(_, size)| value > 0 && value % size == 0) {
                    Some((suffix, size)) => format!("{}{suffix}", value / size),
                    None => self.format_for_server(value),
                }
            }
        }
    }

    fn format_for_server(&self, value: i64) -> String {
        match self {
            Self::Switch => self.format(value),
            Self::Range(unit, ..) | Self::OffOrRange(unit, ..) => {
                (value as f64 / unit.one as f64).to_string()
            }
        }
    }
}

impl Unit {
    /// Never returns a negative number. A suffix may be shortened, as in `16M` or `5m`.
    fn parse(&self, text: &str) -> Option<i64> {
        let end = text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len());
        let (number, suffix) = text.split_at(end);
        let suffix = suffix.trim_start();
        let mut sizes = self.suffixes.iter().rev();
        let size = match suffix {
            "" => self.one,
            _ => sizes.find(|(name, _)| name.to_ascii_lowercase().starts_with(suffix))?.1,
        };
        let value = number.parse::<f64>().ok()? * size as f64;
        ((value - value.round()).abs() < 1e-6).then_some(value.round() as i64)
    }
}

/// Settings whose names and values an [`AllowList`] has accepted.
#[derive(Clone, Debug, Default)]
pub struct Checked(BTreeMap<&'static str, (&'static Kind, i64)>);

impl Checked {
    pub fn set(&mut self, setting: &'static Definition, text: &str) -> Result<(), SettingError> {
        let value = setting.kind.parse(text).filter(|value| setting.kind.allows(*value));
        let value = value.ok_or_else(|| SettingError::Value {
            name: setting.name,
            value: text.chars().take(MAX_QUOTE).collect(),
            allowed: setting.allowed(),
        })?;
        self.0.insert(setting.name, (&setting.kind, value));
        Ok(())
    }

    /// Returns the setting's value in the server's unit, if it had one.
    pub fn remove(&mut self, name: &str) -> Option<i64> {
        self.0.remove(name).map(|(_, value)| value)
    }

    pub fn values(&self) -> Values {
        let entries = self.0.iter();
        entries.map(|(name, (kind, value))| ((*name).to_owned(), kind.format(*value))).collect()
    }

    /// The text of [`VARIABLE`], unless nothing is set.
    pub fn variable(&self) -> Option<String> {
        serde_json::to_string(&self.values()).ok().filter(|_| !self.0.is_empty())
    }

    /// Lines for the configuration file of either engine.
    pub fn lines(&self) -> String {
        let mut lines = String::new();
        for (name, (kind, value)) in &self.0 {
            lines += &format!("{name} = {}\n", kind.format_for_server(*value));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(list: AllowList, name: &str, value: &str) -> Result<Checked, SettingError> {
        list.parse(Some(&serde_json::json!({ name: value }).to_string()))
    }

    #[test]
    fn values_have_one_spelling_and_reach_the_server_as_numbers() {
        for (list, name, typed, stored, written) in [
            (POSTGRES, "log_min_duration_statement", "500", "500ms", "500"),
            (POSTGRES, "log_min_duration_statement", "1.5 s", "1500ms", "1500"),
            (POSTGRES, "log_min_duration_statement", "5m", "5min", "300000"),
            (POSTGRES, "log_min_duration_statement", "0ms", "0", "0"),
            (POSTGRES, "log_min_duration_statement", "-1", "off", "-1"),
            (POSTGRES, "work_mem", "65536", "64MB", "65536"),
            (POSTGRES, "random_page_cost", "1.10", "1.1", "1.1"),
            (POSTGRES, "jit", "FALSE", "off", "off"),
            (MARIADB, "tmp_table_size", "32M", "32MB", "33554432"),
            (MARIADB, "innodb_lock_wait_timeout", "120", "2min", "120"),
        ] {
            let checked = check(list, name, typed).unwrap();
            assert_eq!(checked.values()[name], stored);
            assert_eq!(checked.lines(), format!("{name} = {written}\n"));
            assert_eq!(list.read([(name, written), ("fsync", "on")]), checked.values());
            assert_eq!(list.parse(checked.variable().as_deref()).unwrap().lines(), checked.lines());
        }
    }

    #[test]
    fn other_names_and_values_are_refused() {
        let huge = "9".repeat(400);
        for value in
            ["", "63", "2049", "-1", "off", "64.5", "1e2", "NaN", "64MB", "64\nfsync = off", &huge]
        {
            let error = check(POSTGRES, MAX_LOCKS, value).unwrap_err().to_string();
            assert!(error.ends_with("expected 64 to 2048") && error.len() < 200, "{error}");
        }
        check(MARIADB, "sort_buffer_size", "300000").unwrap_err();
        assert!(matches!(check(POSTGRES, "fsync", "off"), Err(SettingError::Unknown { .. })));
        assert!(matches!(POSTGRES.parse(Some("jit=off")), Err(SettingError::Variable)));
    }

    #[test]
    fn the_manual_lists_every_setting() {
        for (list, page) in [(POSTGRES, "postgres"), (MARIADB, "mysql")] {
            let path = format!("{}/../../../docs/reference/{page}.md", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).unwrap();
            assert!(list.0.is_sorted_by_key(|it| it.name));
            for setting in list.0 {
                let row = format!("| `{}` | {} |", setting.name, setting.allowed());
                assert!(text.contains(&row), "{page}.md lacks {row}");
            }
        }
    }
}
