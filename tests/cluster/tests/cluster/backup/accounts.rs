//! A user with a session and a token, a drain and an alert channel all work after a restore.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, until};
use controller_api::Drain;

use super::APP;

const EMAIL: &str = "kept@example.com";

/// `flynn` with the user's settings, which are in `home`.
pub(super) fn as_user(platform: &Platform, home: &Path, args: &[&str]) -> anyhow::Result<Command> {
    let mut command = platform.flynn_command(args)?;
    command.env("HOME", home).env("FLYNNRC", home.join("flynnrc"));
    Ok(command)
}

pub(super) fn stdout(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

pub(super) fn create(platform: &Platform, home: &Path) -> anyhow::Result<()> {
    let link = platform.flynn(&["user", "invite", EMAIL, "--app", APP, "--role", "admin"])?;
    fs::create_dir(home)?;
    fs::write(home.join("password"), "a password that is kept\n")?;
    let mut login = as_user(platform, home, &["login", "--password-stdin", link.trim()])?;
    stdout(login.stdin(File::open(home.join("password"))?))?;
    let flynn = |args: &[&str]| stdout(&mut as_user(platform, home, args)?);
    fs::write(home.join("token"), flynn(&["token", "create", "ci"])?.trim())?;
    // The app accepts any request, and logs none.
    let url = format!("https://user:secret@{APP}.{DOMAIN}/hook");
    flynn(&["-a", APP, "drain", "add", &url])?;
    flynn(&["-a", APP, "alert", "add", &url]).map(drop)
}

/// Call it after the app has started a job, which gives the drain a line to send.
pub(super) async fn check(platform: &Platform, home: &Path) -> anyhow::Result<()> {
    let session = stdout(&mut as_user(platform, home, &["whoami"])?)?;
    ensure!(
        session.contains(EMAIL) && session.contains(&format!("admin on app {APP}")),
        "{session}"
    );
    let token = fs::read_to_string(home.join("token"))?;
    let flynn = |args: &[&str]| stdout(as_user(platform, home, args)?.env("FLYNN_TOKEN", &token));
    ensure!(flynn(&["whoami"])?.contains("(token ci)"));
    let mut result = Ok(String::new());
    let tested = until("the alert channel delivers", async || {
        result = flynn(&["-a", APP, "alert", "test"]);
        result.is_ok()
    });
    tested.await.with_context(|| format!("{result:?}"))?;
    let mut drains: Vec<Drain> = Vec::new();
    let sent = until("the drain sends", async || {
        let listed = flynn(&["-a", APP, "drain", "--json"]).unwrap_or_default();
        drains = serde_json::from_str(&listed).unwrap_or_default();
        matches!(&drains[..], [drain] if drain.status.sent_lines > 0)
    });
    sent.await.with_context(|| format!("{drains:?}"))
}
