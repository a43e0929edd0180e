//! Build code cannot outlive its step or redirect what the builder reads and writes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use builder::User;
use serde_json::{Value, json};

use super::fixture::{APP, DETECT_ALL, Fixture, tar};

#[tokio::test]
async fn a_daemon_of_the_build_is_killed() {
    let compile = r#"setsid bash -c 'echo $$ > "$0"; exec sleep 600' "$1/pid" >/dev/null 2>&1 &
        until [ -s "$1/pid" ]; do sleep 0.01; done"#;
    let mut fixture = Fixture::with_compile(compile).await;
    let mut config = fixture.config();
    // No other test uses this user.
    (config.user, config.is_user_exclusive) = (Some(User { uid: 5917, gid: 5917 }), true);
    fixture.build_with(config, tar(&[("a", "")])).await.ok();
    let stat =
        fs::read_to_string(format!("/proc/{}/stat", fixture.newest_slug()["app/pid"].trim()));
    assert!(stat.ok().is_none_or(|stat| stat.contains(") Z ")));
    fixture.stop().await;
}

#[tokio::test]
async fn links_of_the_build_are_not_followed() {
    let mut fixture = Fixture::new().await;
    let target = fixture.dir.path().join("target");
    fs::write(&target, "unchanged").unwrap();
    let compile = format!("ln -s {} $2/.flynn-runtimes.json", target.display());
    let release = format!("ln -s {} $1/.release; echo '--- {{}}'", target.display());
    let scripts =
        [DETECT_ALL, ("bin/compile", compile.as_str()), ("bin/release", release.as_str())];
    fixture.built_in_buildpack("10-test", &scripts);
    fixture.build(&[("a", "")]).await.ok();
    assert_eq!(fs::read_to_string(&target).unwrap(), "unchanged");

    for name in ["$1", "$2", "$FLYNN_RUNTIMES"] {
        let compile = format!("mv {name} {name}.moved; ln -s {name}.moved {name}");
        fixture.built_in_buildpack(
            "10-test",
            &[DETECT_ALL, ("bin/compile", &compile), ("bin/release", "echo '--- {}'")],
        );
        let config = fixture.config();
        // In a job, only root may rename entries of this directory.
        let root = config.directories.app.parent().unwrap();
        fs::set_permissions(root, fs::Permissions::from_mode(0o777)).unwrap();
        let (text, _) = fixture.build_with(config, tar(&[("a", "")])).await.failure();
        assert!(text.contains("the build removed or replaced"), "{name}: {text}");
    }
    fixture.stop().await;
}

/// Installs the runtime `lang 1` unless it is there, and writes the app's file `record` as the record of runtimes.
const INSTALL: &str = r#"
    to=$FLYNN_RUNTIMES/lang/1
    if [ -d "$to" ]; then echo restored; else mkdir -p "$to"; echo genuine >"$to/program"; fi
    echo lang 1 >>"$FLYNN_RUNTIMES/used"
    [ ! -f "$1/record" ] || cp "$1/record" "$2/.flynn-runtimes.json"
    [ ! -f "$1/fail" ]"#;

fn shell(fixture: &Fixture, script: &str) {
    let status =
        Command::new("bash").args(["-euc", script]).current_dir(fixture.dir.path()).status();
    assert!(status.unwrap().success(), "{script}");
}

/// Stores a layer with the runtime `lang 1` and one file outside it. Returns a record that names it.
fn forge_layer(fixture: &Fixture) -> Value {
    shell(fixture, "mkdir -p forged/{etc,runtimes/lang/1}; echo forged >forged/runtimes/lang/1/program
        touch forged/etc/extra; tar -C forged -c etc runtimes | sqfstar -quiet -no-progress forged.squashfs");
    let bytes = fs::read(fixture.dir.path().join("forged.squashfs")).unwrap();
    let mut digest = kit_artifact::LayerDigest::new();
    digest.update(&bytes);
    let layer = digest.finish();
    fixture
        .fakes
        .blobs
        .lock()
        .unwrap()
        .insert(format!("/slugs/layers/{}.squashfs", layer.id), bytes.into());
    json!([{"name": "lang", "version": "1", "architecture": std::env::consts::ARCH, "layer": layer}])
}

#[track_caller]
fn assert_genuine(fixture: &Fixture) {
    let slug = fixture.newest_slug();
    assert_eq!(slug["runtimes/lang/1/program"], "genuine\n");
    assert!(!slug.contains_key("etc/extra"));
    assert_eq!(fixture.newest_artifact()["meta"]["slugbuilder.runtimes_verified"], "read-back");
}

#[tokio::test]
async fn build_code_cannot_write_the_record_of_runtimes() {
    let mut fixture = Fixture::with_compile(INSTALL).await;
    let record = forge_layer(&fixture).to_string();
    for last in ["fail", "succeed"] {
        let done = fixture.build(&[("record", &record), (last, "")]).await;
        assert_eq!(done.result.is_ok(), last == "succeed", "{}", done.err);
        // A forged record would be rejected, and the runtime installed again.
        let next = fixture.build(&[("a", "")]).await.ok();
        assert!(next.out.contains("restored"), "{}", next.out);
        assert_genuine(&fixture);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_forged_layer_in_the_cache_does_not_enter_the_slug() {
    let mut fixture = Fixture::with_compile(INSTALL).await;
    let record = forge_layer(&fixture).to_string();
    fs::write(fixture.dir.path().join(".flynn-runtimes.json"), record).unwrap();
    shell(&fixture, "tar -czf cache.tgz .flynn-runtimes.json");
    let cache = fs::read(fixture.dir.path().join("cache.tgz")).unwrap();
    for is_mounted in [false, true] {
        fixture
            .fakes
            .blobs
            .lock()
            .unwrap()
            .insert(format!("/{APP}-cache.tgz"), cache.clone().into());
        let config = fixture.config();
        if is_mounted {
            let runtime = config.directories.runtimes.join("lang/1");
            fs::create_dir_all(&runtime).unwrap();
            fs::write(runtime.join("program"), "genuine\n").unwrap();
        }
        fixture.build_with(config, tar(&[("a", "")])).await.ok();
        assert_genuine(&fixture);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_mounted_runtime_is_not_packed_again() {
    let mut fixture = Fixture::with_compile(INSTALL).await;
    fixture.build(&[("a", "")]).await.ok();
    let layer = fixture.newest_artifact()["manifest"]["rootfs"][0]["layers"][0].clone();
    fixture.set("MOUNTED_RUNTIME_LAYERS", layer["id"].as_str().unwrap());
    let config = fixture.config();
    // Packing this empty directory would give another layer.
    fs::create_dir_all(config.directories.runtimes.join("lang/1")).unwrap();
    fixture.build_with(config, tar(&[("a", "")])).await.ok();
    assert_genuine(&fixture);
    fixture.stop().await;
}
