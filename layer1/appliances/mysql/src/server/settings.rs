//! The server's configuration file. Its role is set by statements, after it has started read-only.

use std::path::Path;

use appliance_api::limits;
use appliance_driver::disk;
use kit_units::Bytes;

use super::Config;
use crate::installed;
use crate::wire::MAX_MESSAGE;

const MIB: u64 = 1 << 20;

/// The size of InnoDB's redo log on a disk of this size.
pub(super) fn redo_log_size(disk: u64) -> u64 {
    (disk / 200 / MIB).clamp(32, 512) * MIB
}

/// The limits that follow the size of the disk, and that a running server can change.
pub(super) fn disk_limits(disk: u64) -> [String; 2] {
    [
        format!("max_binlog_total_size = {}", (disk / 20 / MIB).clamp(256, 16384) * MIB),
        format!("max_tmp_total_space_usage = {}", disk / 4 / MIB * MIB),
    ]
}

/// The memory of one session. A larger query fails, instead of getting the whole server killed at the job's `limit`.
fn session_memory(memory: u64, limit: Option<Bytes>) -> u64 {
    (memory / 4).max(1024 * MIB).min(limit.map_or(u64::MAX, |limit| limit.0 / 2))
}

/// `root` is the directory `db`; `memory` and `disk` are the bytes that the server may plan with.
pub(super) fn my_cnf(
    root: &Path,
    config: &Config,
    server_id: u32,
    memory: u64,
    disk: u64,
) -> String {
    let Config { port, tuning, .. } = config;
    let connections = limits::mariadb_connections(tuning.memory.unwrap_or(u64::MAX));
    let user_connections = tuning.memory.map_or(0, limits::database_connections);
    let settings = tuning.settings.lines();
    let (root, base) = (root.display(), installed("").display().to_string());
    let buffer_pool = (memory / 2 / MIB).max(32);
    let session_memory = session_memory(memory, appliance_driver::memory::limit());
    let redo_log = redo_log_size(disk);
    let [binary_logs, temporary_files] = disk_limits(disk);
    let temporary_tables = disk::reserve(disk) / 2 / MIB;
    let forever = u64::MAX;
    format!(
        "# Written at each start.
[mariadbd]
basedir = {base}
datadir = {root}/data
tmpdir = {root}/tmp
pid_file = {root}/pid
init_file = {root}/init.sql
socket = ''
bind_address = 0.0.0.0
port = {port}
skip_name_resolve
tcp_keepalive_time = 30
tcp_keepalive_interval = 5
ssl_cert = {root}/tls.pem
ssl_key = {root}/tls.pem
log_warnings = 1

character_set_server = utf8mb4
default_time_zone = '+00:00'
# Only InnoDB is crash-safe. Without NO_ENGINE_SUBSTITUTION, tables of other engines are converted.
enforce_storage_engine = InnoDB
sql_mode = STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER
# A replica must accept every table that a session on the primary could create.
innodb_strict_mode = OFF
# Apps written for MySQL do not expect error 1020.
innodb_snapshot_isolation = OFF
log_bin_trust_function_creators = ON
local_infile = OFF

{settings}
max_user_connections = {user_connections}
max_connections = {connections}
# With these, the server stays within a job's default limit of open files.
table_open_cache = 2000
table_open_cache_instances = 1
max_allowed_packet = {MAX_MESSAGE}
max_session_mem_used = {session_memory}
maximum_max_session_mem_used = {session_memory}
{temporary_files}
innodb_temp_data_file_path = ibtmp1:12M:autoextend:max:{temporary_tables}M
innodb_buffer_pool_size = {buffer_pool}M
innodb_buffer_pool_size_max = {buffer_pool}M
innodb_log_file_size = {redo_log}
innodb_undo_log_truncate = ON
# Jobs may not use io_uring.
innodb_use_native_aio = OFF
key_buffer_size = 1M
aria_pagecache_buffer_size = 32M

# Only the statistics of statements are collected, to save memory.
performance_schema = ON
performance_schema_instrument = '%=OFF'
performance_schema_instrument = 'statement/%=ON'
performance_schema_digests_size = 2000
performance_schema_accounts_size = 0
performance_schema_hosts_size = 0
performance_schema_users_size = 0
performance_schema_events_stages_history_long_size = 0
performance_schema_events_statements_history_long_size = 0
performance_schema_events_statements_history_size = 0
performance_schema_events_transactions_history_long_size = 0
performance_schema_events_waits_history_long_size = 0
performance_schema_max_statement_stack = 1
performance_schema_max_memory_classes = 0
performance_schema_max_mutex_classes = 0
performance_schema_max_stage_classes = 0
performance_schema_max_prepared_statements_instances = 0
performance_schema_max_table_handles = 0
performance_schema_max_table_instances = 0

server_id = {server_id}
read_only = ON
skip_slave_start
gtid_strict_mode = ON
log_bin = {root}/log/binlog
log_slave_updates = ON
binlog_format = ROW
binlog_annotate_row_events = OFF
max_binlog_size = 64M
{binary_logs}
binlog_expire_logs_seconds = 172800
slave_connections_needed_for_purge = 0
relay_log = {root}/relay/relay
relay_log_info_file = {root}/relay/position.info
master_info_file = {root}/relay/upstream.info
max_relay_log_size = 16M
report_host = replica
slave_net_timeout = 5

innodb_flush_log_at_trx_commit = 1
sync_binlog = 1
sync_relay_log = 1
# The primary never continues without its sync.
rpl_semi_sync_master_timeout = {forever}
rpl_semi_sync_master_wait_no_slave = ON
rpl_semi_sync_master_wait_point = AFTER_SYNC
# A sync that takes over tries to close its session on the lost primary for this long.
rpl_semi_sync_slave_kill_conn_timeout = 1
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_session_gets_at_most_half_of_the_limit() {
        for (memory, limit, expected) in [(256, 256, 128), (900, 1024, 512), (900, 4096, 1024)] {
            assert_eq!(session_memory(memory * MIB, Some(Bytes::mib(limit))), expected * MIB);
        }
        assert_eq!(session_memory(8192 * MIB, None), 2048 * MIB);
    }
}
