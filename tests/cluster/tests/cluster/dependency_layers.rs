//! Dependency layers on a real overlay, and in the operations that copy or select a slug. This needs the npm registry.

use anyhow::ensure;
use cluster_tests::{DOMAIN, Platform, on_platform, until};

use crate::examples::{Example, configure_git};

const REUSED: &str = "Reusing the dependencies of the previous build";
const PACKAGE: &str = r#"{
  "name": "layers", "private": true, "engines": { "node": "22.x" },
  "scripts": { "start": "node server.js", "build": "sh build.sh" },
  "dependencies": { "ms": "2.1.3" }, "devDependencies": { "semver": "7.6.3" }
}"#;
const SERVER: &str = r#"const fs = require("fs");
const page = `${fs.readFileSync("version")} ${require("ms")(60000)} pruned=${!fs.existsSync("node_modules/semver")}`;
require("http").createServer((_, response) => response.end(page)).listen(process.env.PORT);"#;
/// The build needs a development dependency.
const BUILD: &str = "semver 1.0.0";
const TAMPER: &str = r#"echo 'module.exports = () => "tampered"' >node_modules/ms/index.js"#;

/// Pushes a version, and returns whether its dependencies were reused.
fn push(platform: &Platform, app: &Example, version: &str, build: &str) -> anyhow::Result<bool> {
    Ok(app.push_files(platform, &[("version", version), ("build.sh", build)])?.contains(REUSED))
}

fn create(platform: &Platform, name: &'static str) -> anyhow::Result<Example> {
    let app = Example::with_app_name(platform, "hello", name)?;
    std::fs::write(app.dir().join("package.json"), PACKAGE)?;
    std::fs::write(app.dir().join("server.js"), SERVER)?;
    let mut npm = std::process::Command::new("npm");
    npm.args(["install", "--package-lock-only", "--no-audit", "--no-fund", "--no-update-notifier"]);
    let locked = npm.current_dir(app.dir()).output()?;
    ensure!(locked.status.success(), "{locked:?}");
    Ok(app)
}

#[test]
fn dependencies_are_reused_by_their_app_alone() {
    on_platform("deplayer1", async |platform| {
        configure_git(&platform)?;
        let first = create(&platform, "first")?;
        ensure!(!push(&platform, &first, "one", BUILD)?);
        ensure!(push(&platform, &first, "two", TAMPER)?);
        first.until_page(&platform, "two tampered pruned=true").await?;

        let second = create(&platform, "second")?;
        ensure!(!push(&platform, &second, "one", BUILD)?);
        second.until_page(&platform, "one 1m pruned=true").await?;
        ensure!(push(&platform, &first, "three", BUILD)?);
        first.until_page(&platform, "three 1m pruned=true").await?;

        first.flynn(&platform, &["release", "rollback", "-y"])?;
        first.until_page(&platform, "two tampered").await?;
        platform.flynn(&["promote", "first", "second"])?;
        second.until_page(&platform, "two tampered").await?;
        push(&platform, &second, "own", BUILD)?;
        second.until_page(&platform, "own 1m pruned=true").await?;

        ensure!(push(&platform, &first, "four", BUILD)?);
        first.flynn(&platform, &["build", "clear-cache"])?;
        ensure!(!push(&platform, &first, "five", BUILD)?);

        let archive = platform.home().join("first.tar").to_string_lossy().into_owned();
        first.flynn(&platform, &["export", "-f", &archive])?;
        platform.flynn(&["-a", "first", "delete", "-y"])?;
        platform.flynn(&["import", "-f", &archive, "-n", "copy"])?;
        until("the imported app responds", async || {
            platform
                .fetch(&format!("http://copy.{DOMAIN}/"))
                .is_ok_and(|page| page == "five 1m pruned=true")
        })
        .await
    });
}
