//! The text of the server's configuration files. Pure.

use appliance_api::limits;
use appliance_api::settings::MAX_LOCKS;
use appliance_driver::Tuning;
use kit_units::Bytes;

use crate::capacity::{Capacity, TEAM_RESERVED_CONNECTIONS};
use crate::connections;
use crate::replication::{REVISION, Replication};

/// The file with certificate and key in the data directory.
pub(crate) const TLS_FILE: &str = "tls.pem";
/// The text of `pg_ident.conf`. The driver runs as root, and the server does not.
pub(crate) const PG_IDENT_CONF: &str = "driver root postgres\n";
/// The first version that can reserve connections for a role.
const HAS_RESERVED_CONNECTIONS: u32 = 16;
/// Ends queries, locks and connections of clients that are gone. For a host that lost power, the kernel's defaults
/// would take two hours.
const LOST_CLIENTS: &str = "client_connection_check_interval = 2s\n\
     tcp_keepalives_idle = 10\n\
     tcp_keepalives_interval = 5\n\
     tcp_keepalives_count = 4\n";

/// Heroku installs extensions in `heroku_ext`. Without it on the path, their operators are not found, and `citext`
/// values are silently compared as `text`. `topology` belongs to `postgis_topology`. Missing schemas are ignored. Dumps
/// omit a database's own settings, so this is set for the server.
/// The scratch server of the controller's backup drills has the same one.
const SEARCH_PATH: &str = r#""$user", public, heroku_ext, topology"#;

/// The settings that differ between servers.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The port, which is also part of the socket's name.
    pub port: u16,
    /// The directory of the Unix socket.
    pub socket_dir: String,
    /// The name at the start of each log line.
    pub id: String,
    /// The server's major version.
    pub version: u32,
    /// The memory that the buffers are sized for.
    pub memory: Bytes,
    /// The size of the data volume.
    pub disk: Bytes,
    pub capacity: Capacity,
    pub tuning: Tuning,
}

impl Settings {
    /// The text of `postgresql.conf`. fsync and synchronous commits stay on. A server process tells its
    /// `revision` in the setting [`REVISION`].
    pub(crate) fn postgresql_conf(&self, replication: &Replication, revision: u64) -> String {
        let Self { port, socket_dir, id, .. } = self;
        let mut chosen = self.tuning.settings.clone();
        chosen.remove(MAX_LOCKS);
        format!(
            "listen_addresses = '0.0.0.0'\n\
             port = {port}\n\
             unix_socket_directories = '{socket_dir}'\n\
             {limits}\
             {LOST_CLIENTS}\
             ssl = on\n\
             ssl_cert_file = '{TLS_FILE}'\n\
             ssl_key_file = '{TLS_FILE}'\n\
             {memory}\
             shared_preload_libraries = 'pg_stat_statements'\n\
             search_path = '{SEARCH_PATH}'\n\
             wal_level = replica\n\
             fsync = on\n\
             recovery_init_sync_method = syncfs\n\
             synchronous_commit = on\n\
             max_wal_senders = 15\n\
             wal_log_hints = on\n\
             wal_sender_timeout = 10s\n\
             wal_receiver_timeout = 10s\n\
             wal_receiver_status_interval = 1s\n\
             wal_retrieve_retry_interval = 200ms\n\
             hot_standby = on\n\
             password_encryption = scram-sha-256\n\
             log_destination = 'stderr'\n\
             logging_collector = off\n\
             log_line_prefix = '{id} %m '\n\
             log_timezone = 'UTC'\n\
             timezone = 'UTC'\n\
             cluster_name = 'flynn'\n\
             {disk}\
             {chosen}\
             {replication}\
             {REVISION} = '{revision}'\n",
            limits = self.limit_settings(),
            chosen = chosen.lines(),
            memory = self.memory_settings(),
            disk = self.disk_settings(),
            replication = replication.settings(),
        )
    }

    /// Only a shared server has databases of the platform, whose owners get reserved connections.
    fn limit_settings(&self) -> String {
        let Capacity { connections: total, locks } = self.capacity;
        let reserved = match (self.tuning.memory, self.version) {
            (Some(memory), _) => format!(
                "superuser_reserved_connections = {TEAM_RESERVED_CONNECTIONS}\n{} = {}\n",
                connections::SETTING,
                limits::database_connections(memory)
            ),
            (None, HAS_RESERVED_CONNECTIONS..) => {
                "superuser_reserved_connections = 10\nreserved_connections = 50\n".to_owned()
            }
            (None, _) => "superuser_reserved_connections = 10\n".to_owned(),
        };
        format!("max_connections = {total}\n{MAX_LOCKS} = {locks}\n{reserved}")
    }

    /// Parallel queries exchange rows through shared memory. The part that is reserved at the start is not
    /// limited by the size of /dev/shm, and takes no memory until it is used.
    fn memory_settings(&self) -> String {
        let all = self.memory;
        let part = |of: u64, least: Bytes, most: Bytes| {
            let bytes = (all.0 / of).clamp(least.0, most.0);
            format!("{}MB", bytes / Bytes::mib(1).0)
        };
        let buffers = part(4, Bytes::mib(32), Bytes::gib(16));
        // Unlike the other buffers, these take their memory at the start.
        let log = part(256, Bytes::mib(2), Bytes::mib(16));
        let cache = part(2, Bytes::mib(128), Bytes::gib(1024));
        let parallel = part(8, Bytes::mib(64), Bytes::gib(4));
        let sort = part(800, Bytes::mib(4), Bytes::mib(64));
        let maintenance = part(16, Bytes::mib(64), Bytes::gib(1));
        format!(
            "shared_buffers = {buffers}\n\
             wal_buffers = {log}\n\
             effective_cache_size = {cache}\n\
             min_dynamic_shared_memory = {parallel}\n\
             dynamic_shared_memory_type = posix\n\
             work_mem = {sort}\n\
             maintenance_work_mem = {maintenance}\n\
             huge_pages = off\n"
        )
    }

    /// Limits that fit the volume: for the log between checkpoints, for the log that is kept for a replica that is
    /// down, and for the temporary files of one connection.
    /// A transaction that is left open would keep every deleted row of all databases.
    fn disk_settings(&self) -> String {
        let part = |of: u64, least: Bytes, most: Bytes| {
            (self.disk.0 / of).clamp(least.0, most.0) / Bytes::mib(1).0
        };
        format!(
            "max_wal_size = {}MB\n\
             wal_keep_size = {}MB\n\
             max_slot_wal_keep_size = {}MB\n\
             temp_file_limit = {}MB\n\
             idle_in_transaction_session_timeout = 1d\n",
            part(8, Bytes::mib(128), Bytes::gib(1)),
            part(16, Bytes::mib(64), Bytes::mib(256)),
            part(10, Bytes::mib(256), Bytes::gib(16)),
            part(5, Bytes::mib(128), Bytes::gib(1024)),
        )
    }

    /// The text of `pg_hba.conf`: only connections over the Unix socket need no password. A team's server accepts
    /// those only from the driver, because its apps can make the server connect to itself with `dblink`.
    pub(crate) fn pg_hba_conf(is_team_server: bool) -> String {
        let local = if is_team_server { "peer map=driver" } else { "trust" };
        format!(
            "local all         postgres              {local}\n\
             host  all         all         0.0.0.0/0 scram-sha-256\n\
             host  replication flynn       0.0.0.0/0 scram-sha-256\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(version: u32, memory: Bytes) -> String {
        text_with_disk(version, memory, Bytes::gib(50))
    }

    fn text_with_disk(version: u32, memory: Bytes, disk: Bytes) -> String {
        let (socket_dir, id) = ("/run/x".to_owned(), "me".to_owned());
        let replication = Replication::Primary { sync: None, writable: true };
        let tuning = Tuning::default();
        let capacity = Capacity::SHARED;
        Settings { port: 5432, socket_dir, id, version, memory, disk, capacity, tuning }
            .postgresql_conf(&replication, 7)
    }

    #[test]
    fn a_commit_is_on_disk_before_it_is_acknowledged() {
        let text = text(17, Bytes::gib(1));
        assert!(text.contains("fsync = on\n") && text.contains("synchronous_commit = on\n"));
        assert!(text.contains("unix_socket_directories = '/run/x'\n"));
        assert!(text.ends_with("\nflynn.revision = '7'\n"));
    }

    #[test]
    fn nobody_comes_in_over_the_network_without_a_password() {
        let text = Settings::pg_hba_conf(false);
        let network = text.lines().filter(|line| line.starts_with("host"));
        assert!(network.clone().count() > 0);
        assert!(network.into_iter().all(|line| line.ends_with("scram-sha-256")));
    }

    #[test]
    fn buffers_follow_the_memory_and_fit_into_it() {
        for (memory, buffers, parallel, sort) in [
            (Bytes::mib(64), "32MB", "64MB", "4MB"),
            (Bytes::gib(1), "256MB", "128MB", "4MB"),
            (Bytes::gib(16), "4096MB", "2048MB", "20MB"),
            (Bytes::gib(512), "16384MB", "4096MB", "64MB"),
        ] {
            let text = text(17, memory);
            let has = |name: &str, value: &str| text.contains(&format!("\n{name} = {value}\n"));
            assert!(has("shared_buffers", buffers), "{text}");
            assert!(has("min_dynamic_shared_memory", parallel), "{text}");
            assert!(has("work_mem", sort), "{text}");
        }
    }

    #[test]
    fn one_connection_cannot_fill_the_disk() {
        let text = text(17, Bytes::gib(1));
        assert!(text.contains("\ntemp_file_limit = 10240MB\n"), "{text}");
        assert!(text.contains("\nmax_slot_wal_keep_size = 5120MB\n"), "{text}");
    }

    #[test]
    fn the_log_and_temporary_files_fit_on_a_small_volume() {
        let text = text_with_disk(17, Bytes::gib(1), Bytes::gib(2));
        for line in [
            "max_wal_size = 256MB",
            "wal_keep_size = 128MB",
            "max_slot_wal_keep_size = 256MB",
            "temp_file_limit = 409MB",
        ] {
            assert!(text.contains(&format!("\n{line}\n")), "{text}");
        }
    }

    #[test]
    fn an_older_server_is_not_given_settings_it_does_not_know() {
        assert!(text(17, Bytes::gib(1)).contains("\nreserved_connections ="));
        assert!(!text(15, Bytes::gib(1)).contains("\nreserved_connections ="));
    }
}
