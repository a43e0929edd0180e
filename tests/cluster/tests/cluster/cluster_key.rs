//! Stages of other tests for the cluster key: a platform with apps goes through a rotation, a disabled key and the
//! restoration of access from its host.

use std::io::Write as _;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Load, Platform, routed_client};
use kit_http::Request;

use crate::examples::Example;

/// The variables of the running jobs that hold the component key and the build key, each value once.
pub(crate) async fn component_keys(platform: &Platform) -> anyhow::Result<Vec<String>> {
    let mut jobs = platform.node.client.active_jobs().await?;
    jobs.retain(|_, active| active.job.resurrect && !active.force_stop);
    let variables = jobs.into_values().flat_map(|active| active.job.config.env);
    let is_key = |name: &str| ["CONTROLLER_KEY", "COMPONENT_KEY", "BUILD_KEY"].contains(&name);
    let mut keys: Vec<_> = variables.filter(|(name, _)| is_key(name)).map(|(_, key)| key).collect();
    keys.sort();
    keys.dedup();
    ensure!(
        keys.len() == 2 && !keys.concat().contains(','),
        "the components have the keys {keys:?}"
    );
    Ok(keys)
}

/// `site` is a clone of a running app, and git is configured with the cluster key.
pub(crate) async fn rotate_disable_and_restore(
    platform: &Platform,
    site: &Example,
) -> anyhow::Result<()> {
    let original = platform.key()?;
    for key in component_keys(platform).await? {
        ensure!(
            key != original && statuses(&key).await? == [401; 3],
            "a component's key works from outside"
        );
    }
    let load = Load::start(&format!("store.{DOMAIN}"));
    let first = platform.flynn(&["cluster", "key", "rotate"])?;
    for key in [&original, first.trim()] {
        ensure!(statuses(key).await? == [200; 3], "during the grace period");
    }
    let second = platform.flynn(&["cluster", "key", "rotate", "--grace", "0"])?;
    ensure!(statuses(&original).await? == [401; 3], "after the grace period");
    let listed = platform.flynn(&["cluster", "key"])?;
    ensure!(listed.lines().count() == 2 && listed.contains("(this client)"), "{listed}");
    let rollback = platform.flynn(&["-a", "blobstore", "release", "rollback", "-y"]);
    ensure!(format!("{rollback:?}").contains("a cluster key that was rotated"), "{rollback:?}");

    let refused = platform.flynn(&["cluster", "key", "disable"]);
    ensure!(format!("{refused:?}").contains("no cluster admin can log in"), "{refused:?}");
    log_in_from_host(platform)?;
    platform.flynn(&["cluster", "key", "disable"])?;
    ensure!(statuses(second.trim()).await? == [401; 3], "the key is disabled");
    std::fs::write(site.dir().join("index.html"), "without a cluster key")?;
    site.git(platform, &["commit", "-q", "-a", "-m", "with a token"])?;
    site.git(platform, &["push", "flynn", "master"])?;
    site.until_page(platform, "without a cluster key").await?;

    // The commands of a host need no cluster key, and print none that is retired.
    let backup = platform.home().join("backup.tar");
    on_host(platform, &["cli", "cluster", "backup", "--file", &backup.to_string_lossy()])?;
    let checked = crate::update::update(platform, &["--check"])?;
    ensure!(checked.ends_with("all components are up to date\n"), "{checked}");
    let data_dir = platform.node.data_dir();
    let repeated = on_host(platform, &["bootstrap", "--data-dir", &data_dir.to_string_lossy()])?;
    ensure!(repeated.contains("restore-access") && !repeated.contains(&original), "{repeated}");

    log_in_from_host(platform)?;
    let restored = on_host(platform, &["restore-access"])?;
    let command = restored.lines().last().and_then(|line| line.strip_prefix("flynn "));
    platform.flynn(&command.context("no command")?.split(' ').collect::<Vec<_>>())?;
    ensure!(platform.flynn(&["cluster", "key"])?.contains("(this client)"));
    ensure!(statuses(&original).await? == [401; 3], "the original key works again");
    let counted = load.stop()?;
    ensure!(counted.failed.is_empty() && counted.succeeded > 0, "{counted:?}");
    Ok(())
}

/// The responses of the controller, gitreceive and the registry to a key that comes through the router.
async fn statuses(key: &str) -> anyhow::Result<Vec<u16>> {
    let git = "/site.git/info/refs?service=git-upload-pack";
    let mut statuses = Vec::new();
    for (name, path) in [("controller", "/apps"), ("git", git), ("images", "/v2/")] {
        let client = routed_client(name, key)?;
        statuses.push(client.send_raw(Request::get(path)).await?.status().as_u16());
    }
    Ok(statuses)
}

/// Logs in as a cluster admin with the link of `flynn-host restore-access`.
fn log_in_from_host(platform: &Platform) -> anyhow::Result<()> {
    let printed = on_host(platform, &["restore-access", "--admin", "admin@example.com"])?;
    let link = printed.split('\'').nth(1).with_context(|| format!("no link in {printed}"))?;
    let mut login = platform.flynn_command(&["login", "--force", "--password-stdin", link])?;
    let mut login = login.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    login.stdin.take().context("no stdin")?.write_all(b"a long enough password\n")?;
    let done = login.wait_with_output()?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}

fn on_host(platform: &Platform, words: &[&str]) -> anyhow::Result<String> {
    let done = platform.node.operator(words)?.stdin(Stdio::null()).output()?;
    ensure!(done.status.success(), "{words:?}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(String::from_utf8(done.stdout)?)
}
