//! What the first release stored opens with the present programs, and the platform goes on from there.

use std::path::Path;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_released_platform, until};

use crate::examples::{Example, know_cluster};
use crate::update::update;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/97236ce/platform.tar.xz");

#[test]
fn the_platform_of_the_first_release_goes_on() {
    on_released_platform(Path::new(ARCHIVE), async |platform| {
        let apps = || platform.flynn(&["apps"]);
        let listed = until("the controller answers", async || apps().is_ok()).await;
        listed.with_context(|| format!("{:?}", apps()))?;
        has_everything(&platform).await?;
        // Its releases store no plan. The update finds the same work with the bootstrap's record and without it.
        let with_record = update(&platform, &["--check"])?;
        std::fs::remove_file(platform.node.data_dir().join("bootstrap.json"))?;
        let without = update(&platform, &["--check"])?;
        ensure!(with_record == without, "{with_record}\n{without}");
        update(&platform, &["--restart-database"])?;
        has_everything(&platform).await?;
        let limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = current_user";
        for (app, connections) in [("controller", "-1"), ("blobstore", "-1"), ("shop", "100")] {
            ensure!(platform.sql(app, limit)? == connections, "the connection limit of {app}");
        }

        know_cluster(&platform)?;
        let site = Example::clone_app(&platform, "site")?;
        std::fs::write(site.dir().join("index.html"), "after the update")?;
        site.git(&platform, &["commit", "-q", "-a", "-m", "next"])?;
        site.git(&platform, &["push", "flynn", "master"])?;
        site.until_page(&platform, "after the update").await
    });
}

async fn has_everything(platform: &Platform) -> anyhow::Result<()> {
    for (name, text) in [("site", "This page is a file."), ("store", "Hello from Flynn")] {
        let page = || platform.fetch(&format!("http://{name}.{DOMAIN}/"));
        let shown = until(name, async || page().is_ok_and(|page| page.contains(text))).await;
        shown.with_context(|| format!("{:?}\n{}", page(), platform.node.log()))?;
    }
    ensure!(platform.sql("shop", "SELECT count(*), sum(n) FROM orders")? == "1000|500500");
    ensure!(platform.flynn(&["-a", "shop", "env", "get", "GREETING"])? == "it's kept\n");
    let releases = platform.flynn(&["-a", "shop", "release", "-q"])?;
    ensure!(releases.lines().count() == 3, "{releases}");
    Ok(())
}
