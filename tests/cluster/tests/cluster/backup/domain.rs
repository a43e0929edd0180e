//! The platform moves to another domain under load, and the old one keeps working.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Load, Platform};

use super::accounts::{as_user, stdout};
use super::{APP, SITE};
use crate::examples::Example;

const NEW: &str = "moved.localhost";

/// `site` is a clone with the old remote, and `user_home` has the login of a user with the old pin.
#[expect(clippy::print_stdout, reason = "the figures of the run")]
pub(super) async fn migrate(
    platform: &Platform,
    site: &Example,
    user_home: &Path,
) -> anyhow::Result<()> {
    let (started, load) = (Instant::now(), Load::at_rate(&format!("{SITE}.{DOMAIN}"), 20));
    // The user's own settings are still needed for the backup.
    let home = platform.home().join("migrating-user");
    std::fs::create_dir(&home)?;
    std::fs::copy(user_home.join("flynnrc"), home.join("flynnrc"))?;
    let user = |args: &[&str]| stdout(&mut as_user(platform, &home, args)?);
    let printed = platform.flynn(&["cluster", "migrate-domain", "-y", NEW])?;
    ensure!(printed.ends_with("Updated local CLI configuration\n"), "{printed}");
    let counted = load.stop()?;
    ensure!(counted.failed.is_empty() && counted.succeeded > 0, "{counted:?}");

    user(&["-a", APP, "alert", "test"]).context("the old pin, and a channel in the old domain")?;
    site.git(platform, &["ls-remote", "flynn"]).context("the old remote")?;
    user(&["cluster", "migrate-domain", NEW])?;
    let route = user(&["-a", APP, "route"])?;
    ensure!(user(&["cluster"])?.contains(NEW) && route.contains(NEW), "{route}");
    responds(platform)?;

    std::fs::write(site.dir().join("moved.txt"), "pushed to the new domain")?;
    site.git(platform, &["add", "moved.txt"])?;
    site.git(platform, &["commit", "-q", "-m", "moved"])?;
    site.git(platform, &["push", &format!("https://git.{NEW}/{SITE}.git"), "main"])?;
    let page = curl(platform, &[&format!("https://{SITE}.{NEW}/moved.txt")])?;
    ensure!(page.ends_with("pushed to the new domain"), "{page}");
    println!(
        "migrated in {:.0?}, checked after {:.0?}: {counted:?}",
        counted.elapsed,
        started.elapsed()
    );
    Ok(())
}

/// Both domains have a valid certificate, and the dashboard accepts its forms in both.
pub(super) fn responds(platform: &Platform) -> anyhow::Result<()> {
    for domain in [DOMAIN, NEW] {
        let page = curl(platform, &[&format!("https://{SITE}.{domain}/")])?;
        ensure!(page.contains("This page is a file."), "{page}");
        let origin = format!("https://dashboard.{domain}");
        let (header, url) = (format!("Origin: {origin}"), format!("{origin}/login"));
        let page = curl(platform, &["-H", &header, &url])?;
        ensure!(page.contains("type=\"password\""), "{page}");
    }
    Ok(())
}

/// Trusts only the CAs that `flynn` has given to git.
fn curl(platform: &Platform, args: &[&str]) -> anyhow::Result<String> {
    let mut curl = platform.node.host.command("curl");
    let ca = platform.home().join(".flynn/ca-certs/default.pem");
    stdout(curl.args(["-sS", "--max-time", "20", "--cacert"]).arg(ca).args(args))
}

/// Adds the old domain to the configuration of a restored cluster, whose bootstrap has printed the new one.
pub(super) fn add_old_cluster(platform: &Platform, old_bootstrap: &str) -> anyhow::Result<()> {
    let line = old_bootstrap.lines().find_map(|line| line.strip_prefix("flynn cluster add "));
    let line =
        format!("cluster add -f {}", line.context("no cluster add")?.replace(" default ", " old "));
    platform.flynn(&Vec::from_iter(line.split(' '))).map(drop)
}
