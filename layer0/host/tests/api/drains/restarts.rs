//! Restarts of the daemon and of the receiver during 100,000 numbered lines.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use host_api::DrainFormat;
use tokio::runtime::Runtime;
use tokio::task::spawn_blocking;

use super::receivers::{Https, Port};
use super::rsyslog::Rsyslog;
use super::{TOKEN, drain, numbered, numbers, set_drains, status, until, write};
use crate::mock_host::{Machine, Running, TIMEOUT};

const LINES: usize = 100_000;

/// A daemon with a runtime of its own.
struct Daemon {
    host: Running,
    runtime: Runtime,
}

impl Daemon {
    async fn start(machine: &Arc<Machine>) -> Self {
        let machine = machine.clone();
        let start = move || {
            let runtime = Runtime::new().unwrap();
            Self { host: runtime.block_on(machine.start()), runtime }
        };
        spawn_blocking(start).await.unwrap()
    }

    /// Like SIGKILL, it ends all tasks where they are, and stores nothing.
    async fn kill(self) {
        spawn_blocking(move || drop((self.runtime, self.host))).await.unwrap();
    }
}

fn quarter(index: usize) -> Range<usize> {
    index * LINES / 4..(index + 1) * LINES / 4
}

/// Writes the second half of the lines, and kills the daemon after each part of it.
async fn write_with_crashes(machine: &Arc<Machine>, mut daemon: Daemon) -> Daemon {
    for index in 2..4 {
        write(&daemon.host, quarter(index)).await;
        daemon.kill().await;
        daemon = Daemon::start(machine).await;
    }
    daemon
}

/// Prints the result, and returns the lines that are missing.
#[expect(clippy::print_stdout, reason = "the measurement")]
fn lost(transport: &str, received: &[usize]) -> Vec<usize> {
    let distinct: BTreeSet<_> = received.iter().collect();
    let lost: Vec<_> = (0..LINES).filter(|number| !distinct.contains(number)).collect();
    let repeated = received.len() - distinct.len();
    println!("{transport}: {} of {LINES} lines lost, {repeated} repeated", lost.len());
    lost
}

#[tokio::test]
async fn no_line_is_lost_over_https() {
    let (machine, https) = (Arc::new(Machine::new()), Https::new());
    let daemon = Daemon::start(&machine).await;
    set_drains(&daemon.host, vec![https.drain("a", DrainFormat::Logplex)]).await;
    for index in 0..2 {
        let (before, server) = (https.count(), https.start().await);
        let crash = async {
            until("lines arrive", async || https.count() > before + 2).await;
            server.shutdown(TIMEOUT).await;
        };
        tokio::join!(write(&daemon.host, quarter(index)), crash);
    }
    let server = https.start().await;
    let daemon = write_with_crashes(&machine, daemon).await;
    let done = status(&daemon.host, "a", |it| it.lag_lines == 0).await;
    assert_eq!((done.sent_lines, done.dropped_lines), (LINES as u64, 0));
    assert_eq!(lost("HTTPS", &numbers(&https.text("a"))), [0; 0]);
    daemon.kill().await;
    server.stop();
}

#[tokio::test]
async fn rsyslog_loses_no_line_unless_it_is_killed_itself() {
    let port = Port::reserve();
    let config = format!(
        r#"module(load="imtcp")
        template(name="fields" type="string" string="%hostname% %app-name% %procid% %msg%\n")
        ruleset(name="store") {{ action(type="omfile" file="DIR/received" template="fields") }}
        input(type="imtcp" address="127.0.0.1" port="{}" ruleset="store")"#,
        port.number
    );
    let Some(rsyslog) = Rsyslog::configure("rsyslog_loses_no_line", &config) else { return };
    let file = rsyslog.path("received");
    let size = || std::fs::metadata(&file).map_or(0, |about| about.len());
    let machine = Arc::new(Machine::new());
    let daemon = Daemon::start(&machine).await;
    set_drains(&daemon.host, vec![drain("a", DrainFormat::Syslog, &port.url("syslog"))]).await;
    for index in 0..2 {
        let (before, process) = (size(), rsyslog.start());
        let crash = async {
            until("lines arrive", async || size() > before + 500_000).await;
            drop(process);
        };
        tokio::join!(write(&daemon.host, quarter(index)), crash);
    }
    let _process = rsyslog.start();
    let daemon = write_with_crashes(&machine, daemon).await;
    status(&daemon.host, "a", |it| it.lag_lines == 0).await;
    let text = || std::fs::read_to_string(&file).unwrap();
    until("rsyslog has stored the lines after its last start", async || {
        let distinct: BTreeSet<_> = numbers(&text()).into_iter().collect();
        distinct.range(LINES / 2..LINES).count() == LINES / 2
    })
    .await;
    assert!(text().starts_with(&format!("{TOKEN} flynn router {}\n", numbered(0))));
    lost("syslog", &numbers(&text()));
    daemon.kill().await;
}
