//! The files of volumes move with an app through `flynn export` and `flynn import`.

use anyhow::ensure;
use cluster_tests::{Platform, on_platform, until};

use crate::archives::save_image;

/// The job appends a line to a file in its volume whenever it starts, and logs the number of lines.
async fn expect_start(platform: &Platform, app: &str, number: usize) -> anyhow::Result<()> {
    let mut log = String::new();
    until("the job has started", async || {
        log = platform.flynn(&["-a", app, "log", "--raw-output"]).unwrap_or_default();
        log.lines().any(|line| line.starts_with("start "))
    })
    .await?;
    let first = log.lines().find(|line| line.starts_with("start "));
    ensure!(first == Some(format!("start {number}").as_str()), "{log}");
    Ok(())
}

#[test]
fn an_imported_image_app_starts_with_the_files_of_its_volume() {
    on_platform("volumefi1", async |platform| {
        let path = |name: &str| platform.home().join(name).to_string_lossy().into_owned();
        let (image, full, bare) = (path("moved.tar"), path("full.tar"), path("bare.tar"));
        save_image(image.as_ref())?;
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", "moved"], args].concat());
        platform.flynn(&["create", "--remote", "", "moved"])?;
        let image = format!("docker-archive:{image}");
        flynn(&["deploy", "--image", &image, "--process", "worker=diary /data/starts"])?;
        flynn(&["volume", "add", "--size", "16MB", "worker:/data"])?;
        flynn(&["scale", "web=0", "worker=1"])?;
        expect_start(&platform, "moved", 1).await?;
        flynn(&["export", "-f", &full])?;
        flynn(&["export", "--no-volumes", "-f", &bare])?;
        for (app, file, number) in [("moved-full", &full, 2), ("moved-bare", &bare, 1)] {
            platform.flynn(&["import", "-f", file, "-n", app])?;
            expect_start(&platform, app, number).await?;
            let listed = platform.flynn(&["-a", app, "volume"])?;
            ensure!(listed.lines().count() == 2 && listed.contains("16MB"), "{listed}");
        }
        Ok(())
    });
}
