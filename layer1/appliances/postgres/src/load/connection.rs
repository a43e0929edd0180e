//! Connections that close when the server's host disappears, but wait for a busy server.
//!
//! Socket options cannot tell the two apart. TCP sends no keepalives while data is unacknowledged, and retransmits
//! for 100 s or longer. `TCP_USER_TIMEOUT` also expires when the server does not read, for example while `COPY` waits
//! for a lock. So the host is probed with new connections, which its kernel accepts regardless of the session's state.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use kit_tasks::Tasks;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Config};

use crate::databases::Connection;
use crate::sql::{self, SqlError, TIMEOUT};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How many consecutive probes must fail.
const MAX_FAILED_PROBES: u32 = 4;

/// Connects to `server` with the credentials and options in `config`, and drives the connection in a task.
pub(super) async fn connect(
    tasks: &Tasks,
    server: &Connection,
    mut config: Config,
) -> Result<Client, SqlError> {
    config.port(server.port);
    let is_unix_socket = server.host.starts_with('/');
    if is_unix_socket {
        config.host_path(&server.host);
        return sql::connect(tasks, config).await;
    }
    // The name is resolved once, because a failover points it to another server.
    let probe = timeout(TIMEOUT, TcpStream::connect((server.host.as_str(), server.port)));
    let address = probe.await.map_err(|_| SqlError::Timeout)??.peer_addr()?;
    config.host(&server.host).hostaddr(address.ip());
    // A host that has restarted responds to probes, but resets this connection.
    config.keepalives_idle(PROBE_INTERVAL).keepalives_interval(PROBE_INTERVAL);
    sql::connect_until(tasks, config, until_unreachable(address)).await
}

async fn until_unreachable(address: SocketAddr) {
    let mut failures = 0;
    while failures < MAX_FAILED_PROBES {
        sleep(PROBE_INTERVAL).await;
        failures = match timeout(TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => 0,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => 0,
            _ => failures + 1,
        };
    }
    tracing::warn!(%address, "the database server is unreachable");
}
