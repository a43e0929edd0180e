//! The limits that follow the memory of a team's server. Shared servers have fixed ones.

/// The connections of a database on a shared server, and on any server of version 0.5.0.
pub const FIXED_CONNECTIONS: u16 = 100;
/// The variable with which an operator fixes the limit of new databases.
pub const CONNECTIONS_VARIABLE: &str = "APP_CONNECTIONS";

/// The connections of one PostgreSQL or MariaDB database. All functions take the memory in bytes.
pub fn database_connections(memory: u64) -> u32 {
    (megabytes(memory) * 150 / 1024).clamp(10, 500)
}

/// The connections of all apps to a PostgreSQL server. Each is a process, of which a job can have 1,024. The server's
/// own processes need 100 MB.
pub fn postgres_connections(memory: u64) -> u32 {
    (megabytes(memory).saturating_sub(100) * 3 / 8).clamp(20, 900)
}

/// The default of `max_locks_per_transaction`. A restore locks every table, index and sequence at once.
pub fn postgres_locks(memory: u64) -> u32 {
    (megabytes(memory) / 4).clamp(256, 512)
}

/// The connections to a MariaDB server. More would exceed a job's limit of open files.
pub fn mariadb_connections(memory: u64) -> u32 {
    megabytes(memory).clamp(100, 1000)
}

/// The connections to a MongoDB server. More would exceed its job's limit of threads.
pub fn mongodb_connections(memory: u64) -> u32 {
    megabytes(memory).clamp(500, 3000)
}

/// The connections to a Redis server. Their buffers take a part of the memory for data.
pub fn redis_connections(memory: u64) -> u32 {
    (megabytes(memory) * 9).clamp(1000, 9000)
}

/// No limit grows beyond a terabyte.
fn megabytes(memory: u64) -> u32 {
    u32::try_from(memory >> 20).unwrap_or(u32::MAX).min(1 << 20)
}

/// The command that gives a team's server more memory.
pub fn resize_command(server: &str) -> String {
    format!("flynn resource resize {server} --memory SIZE")
}

/// Adds the cause and the next step to the problem of a `limit` that `rule` has set, unless no memory raises it.
pub fn explain(problem: String, limit: u64, rule: fn(u64) -> u32, server: &str) -> String {
    if limit >= rule(u64::MAX).into() {
        return problem;
    }
    let command = resize_command(server);
    format!("{problem}. The limit follows the server's memory: raise it with {command}")
}

/// The problem of a team's server that has few or no connections left.
pub fn server_is_full(open: u64, limit: u64, rule: fn(u64) -> u32, server: &str) -> String {
    explain(format!("{open} of the server's {limit} connections are in use"), limit, rule, server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_the_memory() {
        let all = [
            database_connections,
            postgres_connections,
            postgres_locks,
            mariadb_connections,
            mongodb_connections,
            redis_connections,
        ];
        for (memory, limits) in [
            (128 << 20, [18, 20, 256, 128, 500, 1152]),
            (256 << 20, [37, 58, 256, 256, 500, 2304]),
            (512 << 20, [75, 154, 256, 512, 512, 4608]),
            (1 << 30, [150, 346, 256, 1000, 1024, 9000]),
            (2 << 30, [300, 730, 512, 1000, 2048, 9000]),
            (4 << 30, [500, 900, 512, 1000, 3000, 9000]),
            (u64::MAX, [500, 900, 512, 1000, 3000, 9000]),
        ] {
            assert_eq!(all.map(|limit| limit(memory)), limits, "{memory}");
        }
    }

    #[test]
    fn more_memory_is_suggested_only_if_it_raises_the_limit() {
        let problem = |limit| server_is_full(limit, limit, postgres_connections, "db");
        assert!(problem(346).ends_with("flynn resource resize db --memory SIZE"));
        assert_eq!(problem(900), "900 of the server's 900 connections are in use");
    }
}
