//! Runs the system's network tools.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Timeout for the programs, which normally exit within milliseconds.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a program and returns its standard output.
pub(crate) async fn run(command: &mut Command, input: &str) -> io::Result<String> {
    command.env_clear().env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin").kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let program = command.as_std().get_program().display().to_string();
    let work = async {
        let mut child = command.spawn()?;
        if let Some(mut pipe) = child.stdin.take() {
            // If the program exits early, its standard error contains the reason.
            let _ = pipe.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let failed = |cause: &dyn std::fmt::Display| io::Error::other(format!("{program}: {cause}"));
    let output = tokio::time::timeout(TIMEOUT, work).await.map_err(|error| failed(&error))?;
    let output = output.map_err(|error| io::Error::new(error.kind(), failed(&error)))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
