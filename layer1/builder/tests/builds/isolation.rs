//! Build code cannot outlive its step or redirect what the builder reads and writes.

use std::fs;

use builder::User;

use super::fixture::{Fixture, tar};

const TAKES_ALL: (&str, &str) = ("bin/detect", "echo Test");

#[tokio::test]
async fn a_daemon_of_the_build_is_killed() {
    let mut fixture = Fixture::new().await;
    let compile = r#"setsid bash -c 'echo $$ > "$0"; exec sleep 600' "$1/pid" >/dev/null 2>&1 &
        until [ -s "$1/pid" ]; do sleep 0.01; done"#;
    fixture.own_buildpack("10-test", &[TAKES_ALL, ("bin/compile", compile)]);
    let mut config = fixture.config();
    // No other test uses this user.
    (config.user, config.is_user_exclusive) = (Some(User { uid: 5917, gid: 5917 }), true);
    fixture.build_with(config, tar(&[("a", "")])).await.ok();
    let stat =
        fs::read_to_string(format!("/proc/{}/stat", fixture.newest_slug()["app/pid"].trim()));
    assert!(stat.ok().is_none_or(|stat| stat.contains(") Z ")));
    fixture.end().await;
}

#[tokio::test]
async fn links_of_the_build_are_not_followed() {
    let mut fixture = Fixture::new().await;
    let target = fixture.dir.path().join("target");
    fs::write(&target, "unchanged").unwrap();
    let compile = format!("ln -s {} $2/.flynn-runtimes.json", target.display());
    let release = format!("ln -s {} $1/.release; echo '--- {{}}'", target.display());
    let scripts = [TAKES_ALL, ("bin/compile", compile.as_str()), ("bin/release", release.as_str())];
    fixture.own_buildpack("10-test", &scripts);
    fixture.build(&[("a", "")]).await.ok();
    assert_eq!(fs::read_to_string(&target).unwrap(), "unchanged");

    for name in ["build", "cache", "runtimes"] {
        let compile = format!("cd $TMPDIR; mv {name} moved; ln -s moved {name}");
        fixture.own_buildpack(
            "10-test",
            &[TAKES_ALL, ("bin/compile", &compile), ("bin/release", "echo '--- {}'")],
        );
        let (text, _) = fixture.build(&[("a", "")]).await.failure();
        assert!(text.contains("the build removed or replaced"), "{name}: {text}");
    }
    fixture.end().await;
}
