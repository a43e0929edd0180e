//! The settings of a server, and Valkey's configuration file.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use appliance_api::limits::redis_connections;
use appliance_api::redis::{self, EVENT_CLASSES, EVENTS_VARIABLE, POLICIES, POLICY_VARIABLE};
use appliance_provider::{Account, Env, Secret};
use kit_units::Bytes;
use sha2::{Digest as _, Sha256};

use crate::{ADMIN, ADMIN_PASSWORD_VARIABLE, PASSWORD_VARIABLE, PORT, SERVICE_VARIABLE};

/// A value of `min-replicas-to-write` that is never reached, so that all writes are refused.
pub(super) const NO_WRITES: &str = "1000";
/// A primary refuses writes when its sync has been silent for more than this many seconds.
pub(super) const MAX_LAG: u64 = 2;
/// Apps must not change replication or files, read the platform's password, or make the server connect to other
/// addresses: a server without a team is a system job, which can reach the cluster's internal ports. A primary adds
/// `CONFIG GET`.
const APP_COMMANDS: &str =
    "+@all -@admin -migrate +client|list +monitor +slowlog +latency +role +lastsave";

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name of the service in discoverd.
    pub service: String,
    pub listen: IpAddr,
    /// Valkey's port. The next two are used too.
    pub port: u16,
    /// The address at which other jobs reach the server.
    pub external_ip: String,
    pub volume: PathBuf,
    /// The path of `valkey-server`.
    pub program: PathBuf,
    /// The account that runs Valkey.
    pub account: Account,
    /// The password of apps.
    pub password: Secret,
    /// The password of replicas and the provider.
    pub admin_password: Secret,
    /// The memory that the job may use.
    pub memory: Bytes,
    /// The value of `maxmemory-policy`.
    pub eviction: String,
    /// The value of `notify-keyspace-events`.
    pub keyspace_events: String,
    /// Further metadata of the instance, such as FLYNN_JOB_ID.
    pub meta: Vec<(String, String)>,
}

impl Config {
    /// Reads the variables of a server's job.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> anyhow::Result<Self> {
        let env = Env(get);
        let eviction = env.optional(POLICY_VARIABLE).unwrap_or_else(|| POLICIES[0].to_owned());
        ensure!(
            POLICIES.contains(&eviction.as_str()),
            "invalid {POLICY_VARIABLE} {eviction:?}: expected one of {}",
            POLICIES.join(", ")
        );
        let keyspace_events = env.optional(EVENTS_VARIABLE).unwrap_or_default();
        ensure!(
            keyspace_events.chars().all(|class| EVENT_CLASSES.contains(class)),
            "invalid {EVENTS_VARIABLE} {keyspace_events:?}: expected characters of {EVENT_CLASSES}"
        );
        let admin_password = env.required(ADMIN_PASSWORD_VARIABLE)?;
        ensure!(
            admin_password.chars().all(|character| character.is_ascii_alphanumeric()),
            "invalid {ADMIN_PASSWORD_VARIABLE}: expected letters and digits"
        );
        Ok(Self {
            service: env.required(SERVICE_VARIABLE)?,
            listen: Ipv4Addr::UNSPECIFIED.into(),
            port: PORT,
            external_ip: env.required("EXTERNAL_IP")?,
            volume: PathBuf::from("/data"),
            program: PathBuf::from("/usr/bin/valkey-server"),
            account: Account::named("valkey")?,
            password: Secret(env.required(PASSWORD_VARIABLE)?),
            admin_password: Secret(admin_password),
            memory: appliance_driver::memory::budget(),
            eviction,
            keyspace_events,
            meta: env.job_meta(),
        })
    }

    /// The memory for data.
    pub(super) fn max_memory(&self) -> Bytes {
        Bytes(redis::max_memory(self.memory.0))
    }

    /// Valkey's configuration. It starts as a primary that refuses writes, and gets its role through commands.
    pub(super) fn file(&self, directory: &Path) -> String {
        let Self { listen, port, eviction, keyspace_events, admin_password, .. } = self;
        let hash = |password: &Secret| hex::encode(Sha256::digest(&password.0));
        format!(
            "bind {listen}
            port {port}
            dir {directory:?}
            user default on #{app_hash} sanitize-payload ~* &* {APP_COMMANDS}
            user {ADMIN} on #{admin_hash} ~* &* +@all
            primaryuser {ADMIN}
            save \"\"
            appendonly yes
            appendfsync everysec
            shutdown-on-sigterm nosave force
            maxclients {max_clients}
            maxmemory {max_memory}
            maxmemory-policy {eviction}
            notify-keyspace-events \"{keyspace_events}\"
            min-replicas-to-write {NO_WRITES}
            min-replicas-max-lag {MAX_LAG}
            repl-diskless-sync yes
            repl-diskless-sync-delay 0
            client-output-buffer-limit replica {replica_buffer} 0 0
            ",
            app_hash = hash(&self.password),
            admin_hash = hash(admin_password),
            max_clients = redis_connections(self.memory.0),
            max_memory = self.max_memory().0,
            replica_buffer = self.memory.0 / 8,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_cannot_add_lines_to_the_configuration() {
        for name in
            ["REDIS_MAXMEMORY_POLICY", "REDIS_NOTIFY_KEYSPACE_EVENTS", "REDIS_ADMIN_PASSWORD"]
        {
            let get = |wanted: &str| (wanted == name).then(|| "K\nport 1".to_owned());
            let error = Config::from_env(get).unwrap_err().to_string();
            assert!(error.starts_with(&format!("invalid {name}")), "{error}");
        }
    }
}
