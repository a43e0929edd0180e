//! The export and import of a renamed app that `flynn docker push` deployed.

use std::os::unix::fs::PermissionsExt as _;

use cluster_tests::{DOMAIN, Platform, on_platform, until};

use crate::archives::save_image;

/// Runs `flynn docker push` with a `docker` that saves the test image.
fn docker_push(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let directory = platform.home().join("fake-docker");
    std::fs::create_dir_all(&directory)?;
    save_image(&directory.join("docker.tar"))?;
    let docker = directory.join("docker");
    std::fs::write(&docker, "#!/bin/sh\n[ \"$1\" != save ] || exec cat \"$0.tar\"\n")?;
    std::fs::set_permissions(&docker, std::fs::Permissions::from_mode(0o755))?;
    let mut push = platform.flynn_command(&["-a", app, "docker", "push", "vintage"])?;
    let path = format!("{}:{}", directory.display(), std::env::var("PATH")?);
    platform.node.success(push.env("PATH", path))
}

#[test]
fn a_renamed_app_with_a_pushed_image_is_exported_and_imported() {
    on_platform("imageexp1", async |platform| {
        // After the rename, clients derive another service name than the one in the app's routes.
        platform.flynn(&["create", "--remote", "", "antique"])?;
        platform.flynn(&["-a", "antique", "rename", "vintage"])?;
        docker_push(&platform, "vintage")?;
        platform.flynn(&["-a", "vintage", "scale", "app=1"])?;
        let export = platform.home().join("vintage.tar").to_string_lossy().into_owned();
        platform.flynn(&["-a", "vintage", "export", "-f", &export])?;
        platform.flynn(&["import", "-f", &export, "-n", "replica"])?;
        for app in ["antique", "vintage", "replica"] {
            let url = format!("http://{app}.{DOMAIN}/");
            until(&url, async || platform.fetch(&url).is_ok()).await?;
        }
        for app in ["vintage", "replica"] {
            platform.flynn(&["-a", app, "delete", "-y"])?;
        }
        Ok(())
    });
}
