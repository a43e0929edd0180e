//! Parses `cron` of `app.json`: Dokku's format, with a time zone, a time limit and retries.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

/// A scheduled command. Its values are not validated here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CronEntry {
    pub command: String,
    pub schedule: String,
    /// Whether it is paused.
    pub maintenance: bool,
    pub concurrency_policy: Option<String>,
    pub timezone: Option<String>,
    /// The seconds that each attempt may take.
    pub time_limit: Option<u32>,
    pub retries: u32,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with command and schedule")]
pub(crate) struct RawEntry {
    command: String,
    schedule: String,
    maintenance: Option<bool>,
    concurrency_policy: Option<String>,
    timezone: Option<String>,
    time_limit: Option<u32>,
    retries: Option<u32>,
    #[serde(flatten)]
    rest: BTreeMap<String, IgnoredAny>,
}

/// Unknown keys are added to `ignored`.
pub(crate) fn parse(entries: Vec<RawEntry>, ignored: &mut Vec<String>) -> Vec<CronEntry> {
    let entry = |(index, raw): (usize, RawEntry)| {
        ignored.extend(raw.rest.keys().map(|key| format!("cron[{index}].{key}")));
        CronEntry {
            command: raw.command,
            schedule: raw.schedule,
            maintenance: raw.maintenance.unwrap_or(false),
            concurrency_policy: raw.concurrency_policy,
            timezone: raw.timezone,
            time_limit: raw.time_limit,
            retries: raw.retries.unwrap_or(0),
        }
    };
    entries.into_iter().enumerate().map(entry).collect()
}
