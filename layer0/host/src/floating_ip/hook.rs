//! Runs the operator's hook, which asks a cloud's API to route the floating IP to this host.

use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use kit_clock::Mono;
use rustix::process::{Pid, Signal};
use tokio::io::AsyncReadExt as _;
use tokio::process::{ChildStderr, Command};

use super::{Conditions, Participant, now};
use crate::host::Host;

const TIMEOUT: Duration = Duration::from_secs(20);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The hook is repeated, because a delayed API call of the previous holder may have moved the address back.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// After this many failures without a success, another host gets to try.
const MAX_FAILURES: u32 = 3;
/// How much of the end of the hook's standard error is reported.
const MAX_OUTPUT: usize = 500;
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs the hook for as long as this host holds the address. Once the address is routed here, failures are only reported:
/// moving it while the cloud's API is down would cause an outage.
pub(super) async fn keep_routed(host: Arc<Host>, participant: Arc<Participant>) {
    let Some(path) = &participant.config.hook else { return };
    let env = [
        ("FLYNN_FLOATING_IP", participant.config.address.to_string()),
        ("FLYNN_HOST_ID", host.config.id.to_string()),
        ("FLYNN_HOST_IP", host.config.external_ip.to_string()),
    ];
    let (mut failures, mut delay) = (0_u32, FIRST_RETRY_DELAY);
    loop {
        // A daemon that was frozen must not take the address back from its successor.
        if !participant.election.lock().is_holding(now()) {
            tokio::time::sleep(FIRST_RETRY_DELAY).await;
            continue;
        }
        let result = run(path, &env, TIMEOUT).await;
        participant.conditions.lock().hook_error = result.clone().err();
        let pause = if let Err(error) = result {
            failures = failures.saturating_add(1);
            tracing::error!(error, failures, "the floating IP's hook failed, retrying");
            let mut conditions = participant.conditions.lock();
            if !conditions.is_routed && failures >= MAX_FAILURES {
                conditions.degraded_until = now() + Conditions::PENALTY;
            }
            let next = REPEAT_INTERVAL.min(delay * 2);
            std::mem::replace(&mut delay, next)
        } else {
            let mut conditions = participant.conditions.lock();
            (conditions.is_routed, conditions.degraded_until) = (true, Mono::ZERO);
            (failures, delay) = (0, FIRST_RETRY_DELAY);
            REPEAT_INTERVAL
        };
        tokio::time::sleep(pause).await;
    }
}

/// The hook runs as the daemon's user, so nobody else may be able to change it.
pub(super) async fn check_file(path: &str) -> Result<(), String> {
    let file = tokio::fs::metadata(path).await;
    let file = file.map_err(|error| format!("cannot read hook {path}: {error}"))?;
    if !file.is_file() || file.mode() & 0o100 == 0 {
        return Err(format!("hook {path} is not an executable file"));
    }
    if ![0, rustix::process::geteuid().as_raw()].contains(&file.uid()) || file.mode() & 0o022 != 0 {
        return Err(format!("hook {path} must be owned by root and writable only by root"));
    }
    Ok(())
}

/// Kills a hook's processes when it has exited, has timed out, or the address has moved.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // It fails if all of them have exited.
            let _ = rustix::process::kill_process_group(group, Signal::KILL);
        }
    }
}

async fn run(path: &str, env: &[(&str, String)], timeout: Duration) -> Result<(), String> {
    check_file(path).await?;
    let mut command = Command::new(path);
    command.env_clear().env("PATH", PATH).env("HOME", "/root").envs(env.iter().cloned());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let child = command.current_dir("/").process_group(0).spawn();
    let mut child = child.map_err(|error| format!("cannot run hook {path}: {error}"))?;
    let group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let (stderr, mut output) = (child.stderr.take(), Vec::new());
    let exited = async {
        let status = child.wait().await;
        // Processes that it left behind would keep the pipe open.
        drop(group);
        status
    };
    let both = async { tokio::join!(exited, read_tail(stderr, &mut output)).0 };
    let cause = match tokio::time::timeout(timeout, both).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("failed with {status}"),
        Ok(Err(error)) => format!("failed: {error}"),
        Err(_) => format!("timed out after {timeout:?}"),
    };
    let output = String::from_utf8_lossy(&output).replace(char::is_control, " ");
    let separator = if output.trim().is_empty() { "" } else { ": " };
    Err(format!("hook {path} {cause}{separator}{}", output.trim()))
}

async fn read_tail(stderr: Option<ChildStderr>, tail: &mut Vec<u8>) {
    let Some(mut stderr) = stderr else { return };
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = stderr.read(&mut chunk).await {
        tail.extend_from_slice(&chunk[..count]);
        tail.drain(..tail.len().saturating_sub(MAX_OUTPUT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another process writes the file: one that this process had open could not be executed while other tests fork.
    fn script(dir: &tempfile::TempDir, name: &str, mode: &str, body: &str) -> String {
        let [source, path] = ["source", name].map(|name| dir.path().join(name));
        std::fs::write(&source, format!("#!/bin/sh\n{body}\n")).unwrap();
        let mut install = std::process::Command::new("install");
        assert!(install.args(["-m", mode]).args([&source, &path]).status().unwrap().success());
        path.display().to_string()
    }

    #[tokio::test]
    async fn failures_of_a_hook_are_reported_with_their_cause() {
        let dir = tempfile::tempdir().unwrap();
        let env = [("FLYNN_HOST_ID", "host1".to_owned())];
        let path = script(&dir, "ok", "755", "sleep 600 & test \"$FLYNN_HOST_ID\" = host1");
        assert_eq!(run(&path, &env, TIMEOUT).await, Ok(()));
        for (mode, body, timeout, end) in [
            ("755", "seq 99999 >&2; echo denied >&2; exit 3", TIMEOUT, "99998 99999 denied"),
            ("755", "exit 3", TIMEOUT, "failed with exit status: 3"),
            ("755", "sleep 600", Duration::from_millis(50), "timed out after 50ms"),
            ("644", "true", TIMEOUT, "is not an executable file"),
            ("777", "true", TIMEOUT, "writable only by root"),
        ] {
            let error = run(&script(&dir, "bad", mode, body), &env, timeout).await.unwrap_err();
            assert!(error.ends_with(end) && error.len() < 2 * MAX_OUTPUT, "{error}");
        }
    }
}
