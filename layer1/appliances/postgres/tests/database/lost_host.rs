//! A server whose host loses power closes no connections.

use std::process::Stdio;
use std::time::Duration;

use socket2::{SockFilter, SockRef};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::awkward::BACKUP;

/// The BPF instruction `ret #0`. The kernel then acknowledges nothing on that socket.
const DROP_ALL: SockFilter = SockFilter::new(0x06, 0, 0, 0);

#[tokio::test]
async fn each_part_of_a_cluster_backup_fails_when_its_server_disappears() {
    let parts = ["list", "roles", "database", "blobstore"].map(|part| async move {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port().to_string();
        let mut backup = Command::new("bash");
        backup.args(["-c", BACKUP, "backup", part]).stdout(Stdio::null()).stderr(Stdio::piped());
        backup.envs([("PGHOST", "127.0.0.1"), ("PGPORT", &port), ("PGSSLMODE", "disable")]);
        let backup = backup.kill_on_drop(true).spawn().unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        SockRef::from(&connection).attach_filter(&[DROP_ALL]).unwrap();
        // pg_dumpall connects again, to another database.
        SockRef::from(&listener).attach_filter(&[DROP_ALL]).unwrap();

        let output = backup.wait_with_output().await.unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(&port), "{part}: {errors}");
    });
    let exited = JoinSet::from_iter(parts).join_all();
    tokio::time::timeout(Duration::from_secs(180), exited).await.expect("a part hangs");
}
