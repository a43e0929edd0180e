//! A server whose host loses power closes no connections.

use std::io::Cursor;
use std::process::Stdio;
use std::time::Duration;

use appliance_postgres::load::{LoadError, Report, load_cluster};
use socket2::{SockFilter, SockRef};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::awkward::BACKUP;
use crate::server::Server;
use crate::support::{connection, query, superuser};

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

const ROWS: usize = 20_000;

/// Loads 20 MB into a new database. The server reads nothing for `stall_seconds` after the first row.
async fn load(server: &Server, port: u16, stall_seconds: u32) -> Result<Vec<Report>, LoadError> {
    let rows = format!("{}\n", "x".repeat(1000)).repeat(ROWS);
    let dump = format!(
        "CREATE DATABASE shop;\nALTER DATABASE shop OWNER TO flynn;\nCREATE SEQUENCE public.n;\n\
         CREATE TABLE public.items (name text, \
           stall text DEFAULT pg_sleep((nextval('public.n') = 1)::int * {stall_seconds})::text);\n\
         COPY public.items (name) FROM stdin;\n{rows}\\.\n"
    );
    load_cluster(&server.tasks, &connection(port), &[], Cursor::new(dump)).await
}

/// Forwards connections to `server`, and drops all packets as soon as it runs a `COPY`. Never returns.
async fn disappear_during_copy(listener: TcpListener, server: &Server) {
    let (mut sockets, mut forwarders) = (Vec::new(), JoinSet::new());
    let forward = async {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            sockets.push(SockRef::from(&client).try_clone().unwrap());
            let mut upstream = TcpStream::connect(("127.0.0.1", server.port)).await.unwrap();
            forwarders.spawn(async move { copy_bidirectional(&mut client, &mut upstream).await });
        }
    };
    let copying = async {
        let sql = "SELECT pid FROM pg_stat_progress_copy WHERE bytes_processed > 0";
        while query(&superuser(server.port), sql).await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = forward => {}
        () = copying => {}
    }
    SockRef::from(&listener).attach_filter(&[DROP_ALL]).unwrap();
    for socket in &sockets {
        socket.attach_filter(&[DROP_ALL]).unwrap();
    }
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_fails_when_its_server_disappears_but_waits_for_a_busy_one() {
    let lost = async {
        let server = Server::start().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::select! {
            result = load(&server, port, 600) => {
                assert!(matches!(&result, Err(LoadError::Statement(it)) if it.is_closed()), "{result:?}");
            }
            () = disappear_during_copy(listener, &server) => unreachable!(),
            () = tokio::time::sleep(Duration::from_secs(180)) => panic!("the load hangs"),
        }
        server.stop().await;
    };
    let busy = async {
        let server = Server::start().await;
        let reports = load(&server, server.port, 65).await.unwrap();
        let shop = superuser(server.port).replace("/postgres?", "/shop?");
        let count = query(&shop, "SELECT count(*) FROM items").await.unwrap();
        assert_eq!(count, [ROWS.to_string()], "{reports:?}");
        server.stop().await;
    };
    tokio::join!(lost, busy);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_reports_an_error_if_only_the_superusers_connection_is_lost() {
    let server = Server::start().await;
    let dump = "CREATE DATABASE shop;\nALTER DATABASE shop OWNER TO flynn;\nCREATE EXTENSION postgres_fdw;\n\
        SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = 'shop' AND pid <> pg_backend_pid();\n\
        CREATE SERVER first FOREIGN DATA WRAPPER postgres_fdw;\n\
        CREATE SERVER second FOREIGN DATA WRAPPER postgres_fdw;\n";
    let reports =
        load_cluster(&server.tasks, &connection(server.port), &[], Cursor::new(dump)).await;
    let report = reports.unwrap().remove(0);
    assert!(report.errors.iter().any(|it| it.contains("CREATE SERVER second")), "{report:?}");
    server.stop().await;
}
