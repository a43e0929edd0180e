//! `flynn-host update` under load: broken components are rolled back, working ones replace all old jobs.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Load, Platform, on_platform, until};
use serde_json::json;

#[test]
fn an_update_drops_no_request_and_a_broken_one_is_rolled_back() {
    on_platform("update", async |platform| {
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": "hello-web", "create": true, "check": {"type": "tcp"}}});
        let web = json!({"args": ["/bin/test-apps", "hello"], "ports": [port]});
        platform.app("hello", &json!({ "web": web })).await?;
        platform.flynn(&["-a", "hello", "resource", "add", "postgres"])?;
        platform.flynn(&["-a", "hello", "scale", "web=1"])?;
        platform.sql("hello", "CREATE TABLE kept AS SELECT 42")?;
        let host = format!("hello.{DOMAIN}");
        until("the page is there", async || platform.fetch(&format!("http://{host}/")).is_ok())
            .await?;
        let load = Load::start(&host);

        for (image, program, app) in [
            ("postgres", "usr/bin/flynn-core", "postgres"),
            ("component", "usr/bin/flynn-component", "controller"),
        ] {
            import_with(&platform, image, program)?;
            let said = update(&platform, &["--restart-database"]).err().context("it is broken")?;
            let expected = format!("{app} was returned to its old release");
            ensure!(format!("{said:#}").contains(&expected), "{said:#}");
            ensure!(platform.sql("hello", "TABLE kept")? == "42");
        }

        let old_jobs = platform.node.client.active_jobs().await?;
        for image in ["core", "component", "postgres", "gitreceive", "registry"] {
            import_with(&platform, image, "etc/next-version")?;
        }
        let said = update(&platform, &[])?;
        ensure!(said.contains("postgres keeps its release"), "{said}");
        update(&platform, &["--restart-database"])?;
        until("of the old jobs, only the app's is left", async || {
            let jobs = platform.node.client.active_jobs().await.unwrap_or_default();
            jobs.keys().filter(|id| old_jobs.contains_key(id)).count() == 1
        })
        .await?;
        let counted = load.stop()?;
        ensure!(counted.failed.is_empty() && counted.answered > 0, "{counted:?}");
        ensure!(platform.sql("hello", "TABLE kept")? == "42");
        let said = update(&platform, &["--check"])?;
        ensure!(said.ends_with("all components are of this version\n"), "{said}");
        platform.flynn(&["-a", "hello", "scale", "web=2"]).map(drop)
    });
}

/// Imports a system image with one more layer, in which `file` is a program that fails at once.
pub(crate) fn import_with(platform: &Platform, image: &str, file: &str) -> anyhow::Result<()> {
    let layer = tempfile::tempdir_in(platform.home())?;
    std::fs::set_permissions(&layer, std::fs::Permissions::from_mode(0o755))?;
    let file = layer.path().join(file);
    std::fs::create_dir_all(file.parent().unwrap_or(Path::new("/")))?;
    std::fs::copy(cluster_tests::binaries()?.join("test-apps"), file)?;
    platform.node.import_with(image, &[layer.path()])
}

pub(crate) fn update(platform: &Platform, options: &[&str]) -> anyhow::Result<String> {
    let mut command = platform.node.operator(&["update", "--data-dir"])?;
    let done = command.arg(platform.node.data_dir()).args(options).output()?;
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    ensure!(done.status.success(), "{said}");
    Ok(said)
}
