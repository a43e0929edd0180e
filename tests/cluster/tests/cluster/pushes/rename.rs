//! An app is renamed under load, and is then pushed to and rolled back.

use anyhow::ensure;
use cluster_tests::{DOMAIN, Load, on_platform};

use super::{Developer, until_page};

#[test]
fn rename_fails_no_request() {
    on_platform("rename1", async |platform| {
        let developer = Developer::new(&platform, "maiden")?;
        developer.commit(&platform, "first")?;
        developer.git(&platform, &["push", "flynn", "master"])?;
        let (old, new) = (format!("maiden.{DOMAIN}"), format!("http://married.{DOMAIN}/"));
        until_page(&platform, &format!("http://{old}/"), "first").await?;

        let load = Load::at_rate(&old, 200);
        developer.flynn(&platform, &["rename", "married"])?;
        until_page(&platform, &new, "first").await?;
        let refused = platform.flynn_command(&["create", "--remote", "", "maiden"])?.output()?;
        ensure!(String::from_utf8_lossy(&refused.stderr).contains("is reserved"), "{refused:?}");
        // The push needs the new remote, and continues the repository's history.
        developer.commit(&platform, "second")?;
        let output = developer.git(&platform, &["push", "flynn", "master"])?;
        ensure!(output.contains("Building married") && !output.contains("new branch"), "{output}");
        until_page(&platform, &new, "second").await?;
        developer.flynn(&platform, &["release", "rollback", "-y"])?;
        until_page(&platform, &new, "first").await?;
        let report = load.stop()?;
        println!("{} requests, {:.0} per second", report.succeeded, report.rate());
        ensure!(report.failed.is_empty() && report.succeeded > 200, "{report:?}");

        let info = developer.flynn(&platform, &["info"])?;
        ensure!(info.contains("/married.git") && info.contains("web=1"), "{info}");
        developer.flynn(&platform, &["delete", "-y"]).map(drop)
    });
}
