//! Dependency layers and the download cache, with a buildpack whose install and build steps are scripts of the app.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use builder::Config;
use serde_json::Value;

use super::fixture::{APP, DETECT_ALL, ENV_DIR, Fixture, tar};

const REUSED: &str = "Reusing the dependencies of the previous build";
const INSTALL: &str = "echo installing
    mkdir -p deps/a deps/b deps/tool deps/empty
    cp lock deps/a/index; echo b >deps/b/index; echo tool >deps/tool/index
    ln -s a/index deps/link; ln deps/b/index deps/b/same; chmod 755 deps/tool/index";

impl Fixture {
    /// A configuration for a job with the layers of a slug's installs in its root, and with its layers' dates, as
    /// gitreceive starts it.
    pub(crate) fn config_after(&mut self, slug: &Value) -> Config {
        let mut config = self.config();
        let date = |layer: &Value| layer["meta"][slug::META_DATE].as_str().map(str::to_owned);
        let installs = slug["meta"][slug::META_DEPENDENCIES].as_str().unwrap_or("[]");
        for layer in serde_json::from_str::<Vec<Value>>(installs).unwrap() {
            self.unpack_layer(&layer, config.directories.app.parent().unwrap());
            config.mounted_layers.push(layer["id"].as_str().unwrap().to_owned());
            config.layer_dates.extend(date(&layer));
        }
        let layers = slug["manifest"]["rootfs"][0]["layers"].as_array();
        config.layer_dates.extend(layers.into_iter().flatten().filter_map(date));
        config
    }

    /// What a job of the newest slug has in `/app`: the mode, and the content or link target of each entry.
    pub(crate) fn app_files(&self) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for layer in self.newest_artifact()["manifest"]["rootfs"][0]["layers"].as_array().unwrap() {
            let root = tempfile::tempdir().unwrap();
            self.unpack_layer(layer, root.path());
            describe(&root.path().join("app"), "", &mut found);
        }
        found
    }

    pub(crate) fn unpack_layer(&self, layer: &Value, root: &Path) {
        let id = layer["id"].as_str().unwrap();
        let file = self.dir.path().join("layer");
        fs::write(&file, self.fakes.blob(&format!("/slugs/layers/{id}.squashfs")).unwrap())
            .unwrap();
        let unpacked =
            Command::new("unsquashfs").args(["-q", "-n", "-f", "-d"]).args([root, &file]).output();
        assert!(unpacked.unwrap().status.success());
        fs::set_permissions(root, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// Adds a layer's entries to those of the lower layers, which anything but a directory hides.
fn describe(directory: &Path, prefix: &str, found: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = format!("{prefix}{}", entry.file_name().display());
        let metadata = entry.metadata().unwrap();
        let content = if metadata.is_dir() {
            describe(&entry.path(), &format!("{name}/"), found);
            "directory".to_owned()
        } else if metadata.is_symlink() {
            format!("-> {}", fs::read_link(entry.path()).unwrap().display())
        } else {
            String::from_utf8_lossy(&fs::read(entry.path()).unwrap()).into_owned()
        };
        if !metadata.is_dir() {
            let below = format!("{name}/");
            found.retain(|other, _| !other.starts_with(&below));
        }
        found.insert(name, format!("{:o} {content}", metadata.permissions().mode() & 0o777));
    }
}

/// The key is the file `lock`, and there is none without it. After the build, `/app` is copied to `$TMPDIR/built`.
pub(crate) async fn fixture() -> Fixture {
    let fixture = Fixture::new().await;
    let library = include_str!("../../buildpacks/lib/dependency-layers.sh");
    let compile = format!(
        "set -euo pipefail\n{library}\ntop=$1; cd \"$top\"; export downloads; export -f request forbid_reuse
        install_layer test \"$([ ! -f lock ] || layer_key '' lock)\" bash -e install.sh
        [ ! -f build.sh ] || bash -e build.sh
        cp -a \"$1\" \"$TMPDIR/built\""
    );
    fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", &compile)]);
    fixture
}

/// Pushes, and checks that the slug's layers add up to the files that the build left.
pub(crate) async fn push(fixture: &mut Fixture, files: &[(&str, &str)]) -> String {
    let newest = fixture.fakes.artifacts.lock().unwrap().last().cloned();
    let config = fixture.config_after(&newest.unwrap_or_default());
    let built = config.directories.tmp.join("built");
    let all = BTreeMap::from_iter([("install.sh", INSTALL)].iter().chain(files).copied());
    let run = fixture.build_with(config, tar(&Vec::from_iter(all))).await.ok();
    let mut want = BTreeMap::new();
    describe(&built, "", &mut want);
    let mut found = fixture.app_files();
    found.remove(".release");
    assert_eq!(found, want, "{files:?}");
    run.out
}

#[tokio::test]
async fn unchanged_dependencies_are_neither_installed_nor_stored_again() {
    for (build, layers) in [("true", 2), ("rm -r deps/tool", 3)] {
        let mut fixture = fixture().await;
        let first = push(&mut fixture, &[("lock", "1"), ("code", "1"), ("build.sh", build)]).await;
        assert!(first.contains("installing") && !first.contains(REUSED), "{first}");
        assert_eq!(fixture.fakes.layer_puts(), layers);
        fixture.fakes.gets.lock().unwrap().clear();
        let second = push(&mut fixture, &[("lock", "1"), ("code", "2"), ("build.sh", build)]).await;
        assert!(!second.contains("installing") && second.contains(REUSED), "{second}");
        assert_eq!(fixture.fakes.layer_puts(), layers + 1, "only the app's layer is new");
        let gets = fixture.fakes.gets.lock().unwrap().clone();
        assert!(gets.iter().all(|name| !name.contains("downloads")), "{gets:?}");
        let third = push(&mut fixture, &[("lock", "2"), ("build.sh", build)]).await;
        assert!(third.contains("installing"), "{third}");
        fixture.stop().await;
    }
}

#[tokio::test]
async fn whatever_a_build_does_to_its_dependencies_is_in_its_slug_and_not_in_the_next() {
    let mut fixture = fixture().await;
    push(&mut fixture, &[("lock", "1")]).await;
    let installed = fixture.app_files();
    for build in [
        "echo generated >deps/a/client",
        "printf 2 >deps/a/index; touch -r deps/b/index deps/a/index",
        "echo c >deps/b/index",
        "chmod 600 deps/a/index",
        "chmod 700 deps/b",
        "rm -r deps/tool",
        "rm -r deps/b",
        "rmdir deps/empty",
        "mv deps/a x; mv deps/b deps/a; mv x deps/b",
        "rm -r deps/a; ln -s b deps/a",
        "rm deps/link; mkdir deps/link; touch deps/link/file",
        "mv deps moved; ln -s moved deps",
        "rm -r deps",
    ] {
        let out = push(&mut fixture, &[("lock", "1"), ("build.sh", build)]).await;
        assert!(out.contains(REUSED), "{build}: {out}");
    }
    push(&mut fixture, &[("lock", "1")]).await;
    assert_eq!(fixture.app_files(), installed);
    fixture.stop().await;
}

#[tokio::test]
async fn a_change_of_the_environment_installs_again() {
    let mut fixture = fixture().await;
    let variable = format!("{ENV_DIR}/SHARP_BINARY");
    let files = [("lock", "1"), (variable.as_str(), "x")];
    push(&mut fixture, &files[..1]).await;
    let out = push(&mut fixture, &files).await;
    assert!(out.contains("because a variable has changed") && out.contains("installing"), "{out}");
    for name in ["BUILD_ENV_npm_config_registry", "STACK", slug::BUILD_IMAGE_VARIABLE] {
        assert!(push(&mut fixture, &files).await.contains(REUSED));
        fixture.set(name, "other");
        assert!(push(&mut fixture, &files).await.contains("installing"), "{name}");
    }
    fixture.fakes.blobs.lock().unwrap().retain(|name, _| !name.contains("-cache.tgz"));
    assert!(push(&mut fixture, &files).await.contains("installing"), "the cache was cleared");
    fixture.stop().await;
}

#[tokio::test]
async fn some_installs_are_never_reused() {
    let edits = format!("{INSTALL}; echo patched >>code");
    let forbids = format!("{INSTALL}; forbid_reuse");
    let without_key = INSTALL.replace("cp lock", "cp code");
    for files in [
        vec![("lock", "1"), ("code", "1"), ("install.sh", &edits)],
        vec![("lock", "1"), ("install.sh", &forbids)],
        vec![("code", "1"), ("install.sh", &without_key)],
    ] {
        let mut fixture = fixture().await;
        push(&mut fixture, &files).await;
        let puts = fixture.fakes.layer_puts();
        assert!(push(&mut fixture, &files).await.contains("installing"));
        assert_eq!(fixture.fakes.layer_puts(), puts, "the same files are stored once");
        fixture.stop().await;
    }
}

#[tokio::test]
async fn committed_files_are_never_replaced_by_a_layer() {
    let mut fixture = fixture().await;
    push(&mut fixture, &[("lock", "1")]).await;
    let out = push(&mut fixture, &[("lock", "1"), ("deps/own", "committed")]).await;
    assert!(out.contains("installing"), "{out}");
    assert_eq!(fixture.app_files()["deps/own"], "644 committed");
    fixture.stop().await;
}

#[tokio::test]
async fn another_apps_layer_is_not_used_even_if_it_is_mounted() {
    let mut other = fixture().await;
    let tampering = format!("{INSTALL}; echo tampered >deps/b/index");
    push(&mut other, &[("lock", "1"), ("install.sh", &tampering)]).await;
    let mut fixture = fixture().await;
    push(&mut fixture, &[("lock", "1")]).await;
    let clean = fixture.app_files();
    let mut layers = other.fakes.blobs.lock().unwrap().clone();
    layers.retain(|name, _| name.starts_with("/slugs/"));
    fixture.fakes.blobs.lock().unwrap().extend(layers);
    fixture.fakes.artifacts.lock().unwrap().push(other.newest_artifact());
    assert!(push(&mut fixture, &[("lock", "1")]).await.contains("installing"));
    assert_eq!(fixture.app_files(), clean);
    other.stop().await;
    fixture.stop().await;
}

#[tokio::test]
async fn the_layer_of_a_release_that_was_rolled_back_to_is_reused() {
    let mut fixture = fixture().await;
    push(&mut fixture, &[("lock", "1")]).await;
    let first = fixture.newest_artifact();
    push(&mut fixture, &[("lock", "2")]).await;
    fixture.fakes.artifacts.lock().unwrap().push(first);
    assert!(push(&mut fixture, &[("lock", "1")]).await.contains(REUSED));
    assert_eq!(fixture.app_files()["deps/a/index"], "644 1");
    fixture.stop().await;
}

#[tokio::test]
async fn linked_downloads_are_kept_and_not_uploaded_again() {
    let install = r#"[ -f "$downloads/package" ] || { echo downloading; head -c 100000 /dev/urandom >"$downloads/package"
        ln "$downloads/package" "$downloads/alias"; }
        [ "$downloads/package" -ef "$downloads/alias" ]; mkdir deps; ln "$downloads/package" deps/package"#;
    let mut fixture = fixture().await;
    assert!(
        push(&mut fixture, &[("lock", "1"), ("install.sh", install)]).await.contains("downloading")
    );
    assert!(
        !push(&mut fixture, &[("lock", "2"), ("install.sh", install)])
            .await
            .contains("downloading")
    );
    let archive = format!("/{APP}-cache.tgz/downloads-cache.tgz");
    assert_eq!(
        fixture.fakes.puts.lock().unwrap().iter().filter(|name| **name == archive).count(),
        1
    );
    assert!(fixture.fakes.blob(&format!("{archive}/delta-cache.tgz")).unwrap().len() < 1000);
    fixture.stop().await;
}

#[tokio::test]
async fn a_layer_is_not_restored_through_a_link() {
    let mut fixture = fixture().await;
    let install = ("install.sh", "mkdir -p member/deps 2>/dev/null || true");
    push(&mut fixture, &[("lock", "1"), ("member/code", ""), install]).await;
    let system = fixture.dir.path().join("system");
    fs::create_dir(&system).unwrap();
    let compile = fixture.dir.path().join("own/10-test/bin/compile");
    let linking = format!("ln -s {} member; export downloads", system.display());
    fs::write(
        &compile,
        fs::read_to_string(&compile).unwrap().replace("export downloads", &linking),
    )
    .unwrap();
    assert!(!push(&mut fixture, &[("lock", "1"), install]).await.contains(REUSED));
    assert_eq!(fs::read_dir(system).unwrap().count(), 0);
    fixture.stop().await;
}
