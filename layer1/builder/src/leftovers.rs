//! Kills the processes that build code left behind. The builder runs as root and reads files that the build's
//! user owns; while a process of that user runs, any path can be replaced by a link between a check and its use.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(2);

/// Returns when no process of the user is left. Blocks.
pub(crate) fn kill_all(uid: u32) -> io::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let before = last_pid()?;
        let found = processes_of(uid)?;
        // A process that forks and exits during the scan can be missed, so only a scan without forks counts.
        if found.is_empty() && last_pid()? == before {
            return Ok(());
        }
        for pid in found {
            // It may have exited; the next scan finds it otherwise.
            let _ = kill_process(pid, Signal::KILL);
        }
        if Instant::now() > deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL);
    }
}

/// The most recently assigned process ID of this PID namespace.
fn last_pid() -> io::Result<Option<String>> {
    Ok(fs::read_to_string("/proc/loadavg")?.split_whitespace().last().map(str::to_owned))
}

fn processes_of(uid: u32) -> io::Result<Vec<Pid>> {
    let (uid, mut found) = (uid.to_string(), Vec::new());
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let pid = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        let Some(pid) = pid else { continue };
        let Ok(status) = fs::read(entry.path().join("status")) else { continue };
        let status = String::from_utf8_lossy(&status);
        let field = |name: &str| {
            status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
        };
        // A zombie's other threads may still run.
        let has_exited = field("State:") == Some("Z") && field("Threads:") == Some("1");
        if field("Uid:") == Some(uid.as_str()) && !has_exited {
            found.push(pid);
        }
    }
    Ok(found)
}
