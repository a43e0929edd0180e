//! Runs the rsyslog that `script/fetch/debian-package rsyslog` unpacked, and compares a drain's speed with it.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use host_api::{Drain, DrainFormat};
use tokio::net::TcpListener;

use super::receivers::{Port, read_until};
use super::{drain, numbered, numbers, set_drains, write};
use crate::mock_host::{Machine, TIMEOUT};

struct Rsyslog {
    root: PathBuf,
    dir: tempfile::TempDir,
}

/// Gets SIGKILL when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

impl Rsyslog {
    /// `DIR` in the configuration stands for a temporary directory. `None` if the test has to be skipped.
    fn configure(test: &str, config: &str) -> Option<Self> {
        let Some(root) = std::env::var_os("FLYNN_TEST_RSYSLOG_ROOT") else {
            let line = format!("skipped: {test}: no FLYNN_TEST_RSYSLOG_ROOT\n");
            std::io::stderr().write_all(line.as_bytes()).unwrap();
            return None;
        };
        let rsyslog = Self { root: root.into(), dir: tempfile::tempdir().unwrap() };
        // By default, rsyslog sends its own messages to the machine's log.
        let global = r#"global(workDirectory="DIR" processInternalMessages="on")
            action(type="omfile" file="DIR/own.log")"#;
        let config = format!("{global}\n{config}\n").replace("DIR", rsyslog.dir.path().to_str()?);
        std::fs::write(rsyslog.path("conf"), config).unwrap();
        Some(rsyslog)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn start(&self) -> Process {
        let modules = format!("usr/lib/{}-linux-gnu/rsyslog/", std::env::consts::ARCH);
        let mut command = Command::new(self.root.join("usr/sbin/rsyslogd"));
        command
            .args(["-n", "-iNONE", "-f"])
            .arg(self.path("conf"))
            .arg("-M")
            .arg(self.root.join(modules));
        Process(command.stdin(Stdio::null()).spawn().unwrap())
    }
}

/// Receives all lines, and returns how many arrived per second since the sender connected.
async fn measure(listener: &TcpListener, lines: usize) -> f64 {
    let mut stream = tokio::time::timeout(TIMEOUT, listener.accept()).await.unwrap().unwrap().0;
    let start = Instant::now();
    let text = read_until(&mut stream, &format!("{}\n", numbered(lines - 1))).await;
    let rate = lines as f64 / start.elapsed().as_secs_f64();
    assert_eq!(numbers(&text), Vec::from_iter(0..lines));
    rate
}

/// Both read the same lines from a file and send them over TCP. `script/bench drain` sets the variables.
#[tokio::test]
async fn a_drain_and_rsyslog_forward_the_same_backlog() {
    let variable = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (lines, rounds): (usize, usize) = (variable("DRAIN_LINES", 5000), variable("ROUNDS", 1));
    let machine = Machine::new();
    let host = machine.start().await;
    let since = drain("a", DrainFormat::Syslog, "");
    write(&host, 0..lines).await;
    for _ in 0..rounds {
        let (ours, theirs) = (Port::reserve(), Port::reserve());
        let config = format!(
            r#"module(load="imfile")
            template(name="drain" type="string"
              string="<%pri%>1 %timestamp:::date-rfc3339% {} flynn router - - %msg%\n")
            main_queue(queue.workerThreads="1")
            ruleset(name="forward") {{ action(type="omfwd" target="127.0.0.1" port="{}"
              protocol="tcp" TCP_Framing="octet-counted" template="drain") }}
            input(type="imfile" file="DIR/lines" tag="router" ruleset="forward")"#,
            since.token, theirs.number
        );
        let Some(rsyslog) = Rsyslog::configure("forward_the_same_backlog", &config) else { break };
        let text: String = (0..lines).map(|number| numbered(number) + "\n").collect();
        std::fs::write(rsyslog.path("lines"), text).unwrap();
        let (listener, process) = (theirs.listen().await, rsyslog.start());
        let their_rate = measure(&listener, lines).await;
        drop(process);

        let listener = ours.listen().await;
        let add = set_drains(&host, vec![Drain { url: ours.url("syslog"), ..since.clone() }]);
        let (our_rate, ()) = tokio::join!(measure(&listener, lines), add);
        set_drains(&host, Vec::new()).await;
        let ratio = our_rate / their_rate;
        println!("drain {our_rate:.0} lines/s, rsyslog {their_rate:.0} lines/s, ratio {ratio:.2}");
    }
    host.stop().await;
}
