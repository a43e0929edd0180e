//! A connected forge, a schedule, an SSH key and the SSH host key survive a restore.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, until};

use super::APP;
use super::accounts::{as_user, stdout};

/// The state that must not change, as `flynn` shows it.
fn state(platform: &Platform) -> anyhow::Result<String> {
    let mut state = String::new();
    for (args, field) in
        [(&["forge"][..], "webhook_url"), (&["cron"], "id"), (&["build", "key"], "public_key")]
    {
        let shown = platform.flynn(&[&["-a", APP], args, &["--json"]].concat())?;
        let json: serde_json::Value = serde_json::from_str(&shown)?;
        let value = json.get(0).unwrap_or(&json)[field].as_str();
        state += value.with_context(|| format!("no {field} in {shown}"))?;
    }
    // The URL's host changes with the cluster's domain.
    Ok(state.split_once("/hooks/").context("no webhook")?.1.to_owned())
}

/// `home` is that of a user with a role on the app. Nothing connects to the forge.
pub(super) fn create(platform: &Platform, home: &Path) -> anyhow::Result<()> {
    let connect = ["-a", APP, "forge", "connect", "--json", "git@gitlab.invalid:acme/shop.git"];
    fs::write(home.join("forge"), platform.flynn(&connect)?)?;
    platform.flynn(&["-a", APP, "cron", "add", "0 0 29 2 *", "true"])?;
    let mut keygen = platform.node.host.command("ssh-keygen");
    stdout(keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(home.join("key")))?;
    stdout(as_user(platform, home, &["key", "add"])?.arg(home.join("key.pub")))?;
    let known_host = platform.flynn(&["key", "host"])?;
    let key =
        known_host.lines().next().and_then(|line| line.split_once(' ')).context("no host key")?.1;
    fs::write(home.join("known_hosts"), format!("flynn {key}\n"))?;
    Ok(fs::write(home.join("state"), state(platform)?)?)
}

pub(super) async fn check(platform: &Platform, home: &Path) -> anyhow::Result<()> {
    let (before, after) = (fs::read_to_string(home.join("state"))?, state(platform)?);
    ensure!(before == after, "{after} is not {before}");

    let forge: serde_json::Value = serde_json::from_slice(&fs::read(home.join("forge"))?)?;
    let [url, secret] = ["webhook_url", "secret"].map(|name| forge["setup"][name].as_str());
    let (url, secret) = url.zip(secret).context("no webhook")?;
    let mut curl = platform.node.host.command("curl");
    curl.args([
        "-sS",
        "--max-time",
        "20",
        "--json",
        "{}",
        "-H",
        &format!("X-Gitlab-Token: {secret}"),
    ]);
    curl.arg("--cacert").arg(platform.home().join(".flynn/ca-certs/default.pem"));
    let response = stdout(curl.arg(url))?;
    ensure!(response.contains("this event needs no action"), "{response}");

    let ssh = format!(
        "ssh -F none -i {0}/key -o BatchMode=yes -o StrictHostKeyChecking=yes -o HostName=127.0.0.1 \
         -o HostKeyAlias=flynn -o UserKnownHostsFile={0}/known_hosts",
        home.display()
    );
    let mut git = platform.node.host.command("git");
    git.args(["ls-remote", &format!("ssh://git@{DOMAIN}:2222/{APP}.git")])
        .env("GIT_SSH_COMMAND", ssh);
    let mut result = Ok(String::new());
    let listed = until("SSH accepts the user's key, with the known host key", async || {
        result = stdout(&mut git);
        result.is_ok()
    });
    listed.await.with_context(|| format!("{result:?}"))
}
