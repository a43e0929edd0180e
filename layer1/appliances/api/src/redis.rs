//! The settings of a Redis resource that its app's admins can change. They are part of the release of its servers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The servers' variable with `maxmemory-policy`.
pub const POLICY_VARIABLE: &str = "REDIS_MAXMEMORY_POLICY";
/// The servers' variable with `notify-keyspace-events`.
pub const EVENTS_VARIABLE: &str = "REDIS_NOTIFY_KEYSPACE_EVENTS";
/// The eviction policies. The first is the default.
pub const POLICIES: [&str; 8] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];
/// The characters of `notify-keyspace-events`.
pub const EVENT_CLASSES: &str = "KEg$lshzxetdmnA";
/// The memory limit of a new resource's servers, in bytes.
pub const DEFAULT_MEMORY: u64 = 1 << 30;

/// The memory for data, of a server's memory limit. Valkey forks to rewrite its file or to send a copy, which can
/// double its memory use.
pub fn max_memory(limit: u64) -> u64 {
    limit / 100 * 45
}

/// The settings of a Redis database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedisSettings {
    /// Which keys are evicted when the memory is full.
    pub maxmemory_policy: String,
    /// The value of `notify-keyspace-events`. Empty for no notifications.
    pub keyspace_events: String,
    /// The memory limit of each server, in bytes. Data can use 45% of it.
    pub memory_limit: u64,
    /// Whether the servers are being restarted. If that fails, they keep their earlier settings.
    pub is_restarting: bool,
}

/// New settings for a Redis database. Those that are absent do not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RedisSettingsChange {
    /// Which keys are evicted when the memory is full, such as `noeviction` or `allkeys-lru`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maxmemory_policy: Option<String>,
    /// The value of `notify-keyspace-events`. Empty for no notifications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace_events: Option<String>,
    /// The memory limit of each server, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit: Option<u64>,
}
