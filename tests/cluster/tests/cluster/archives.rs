//! An image archive is deployed, runs with its configuration, and is exported and deployed again.

use std::path::Path;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_platform, until};
use kit_oci::Digest;
use serde_json::json;

const PASSWD: &[u8] = b"root:x:0:0::/root:/bin/sh\nweb:x:33:34::/home/web:/bin/false\n";

fn archive(files: &[(&str, &[u8])]) -> anyhow::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        header.set_mtime(0);
        archive.append_data(&mut header, name, *bytes)?;
    }
    Ok(archive.into_inner()?)
}

/// Writes a `docker save` archive of an image that uses most Dockerfile instructions.
pub(crate) fn save_image(file: &Path) -> anyhow::Result<()> {
    let program = std::fs::read(cluster_tests::binaries()?.join("test-apps"))?;
    let layer = archive(&[("bin/test-apps", &program), ("etc/passwd", PASSWD)])?;
    let config = json!({
        "architecture": "amd64", "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [Digest::sha256(&layer)]},
        "config": {
            "Entrypoint": ["/bin/test-apps"], "Cmd": ["hello"], "User": "web",
            "WorkingDir": "/srv/app", "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGQUIT",
            "Healthcheck": {
                "Test": ["CMD", "/bin/test-apps", "read", "/etc/passwd"], "Interval": 1_000_000_000,
            },
        },
    });
    let saved = json!([{"Config": "config.json", "RepoTags": null, "Layers": ["layer.tar"]}]);
    let (config, saved) = (config.to_string(), saved.to_string());
    let files: [(&str, &[u8]); 3] = [
        ("manifest.json", saved.as_bytes()),
        ("config.json", config.as_bytes()),
        ("layer.tar", &layer),
    ];
    Ok(std::fs::write(file, archive(&files)?)?)
}

pub(crate) async fn wait_for_page(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let mut page = String::new();
    let is_shown = until("the app responds", async || {
        page = platform.fetch(&format!("http://{app}.{DOMAIN}/")).unwrap_or_default();
        page.contains("Hello from Flynn on port 80")
    });
    is_shown.await.with_context(|| page.clone())
}

#[test]
fn image_archives_are_deployed_and_exported() {
    on_platform("archives1", async |platform| {
        let (first, second) =
            (platform.home().join("boxed.tar"), platform.home().join("again.tar"));
        save_image(&first)?;
        platform.flynn(&["create", "--remote", "", "boxed"])?;
        let image = format!("docker-archive:{}", first.display());
        let worker = ["--process", "worker=printer"];
        platform.flynn(&[&["-a", "boxed", "deploy", "--image", &image], &worker[..]].concat())?;
        wait_for_page(&platform, "boxed").await?;
        platform.flynn(&["-a", "boxed", "scale", "worker=1"])?;
        let run = |user: &[&str], file: &str| {
            platform.flynn(&[&["-a", "boxed", "run"], user, &["read", file]].concat())
        };
        ensure!(run(&[], "/proc/self/status")?.contains("\nUid:\t33\t"));
        ensure!(run(&["-u", "root"], "/proc/self/status")?.contains("\nUid:\t0\t"));
        let env = run(&[], "/proc/self/environ")?;
        ensure!(env.contains("HOME=/home/web"), "{env}");

        platform.flynn(&["-a", "boxed", "env", "set", "GREETING=hi"])?;
        platform.flynn(&["-a", "boxed", "export", "--oci", &second.to_string_lossy()])?;
        platform.flynn(&["create", "--remote", "", "unboxed"])?;
        let image = format!("oci-archive:{}", second.display());
        platform.flynn(&["-a", "unboxed", "deploy", "--image", &image])?;
        wait_for_page(&platform, "unboxed").await?;
        let env = platform.flynn(&["-a", "unboxed", "run", "read", "/proc/self/environ"])?;
        ensure!(env.contains("GREETING=hi"), "{env}");
        Ok(())
    });
}
