//! How buildpacks are chosen, fetched and run.

use std::fs;
use std::time::Duration;

use builder::{Output, User};

use super::fixture::{Captured, DETECT_ALL, ENV_DIR, Fixture, tar};

#[tokio::test]
async fn the_first_matching_built_in_buildpack_is_used() {
    let mut fixture = Fixture::new().await;
    let by_file = |file: &str, name: &str| format!("[ -f \"$1/{file}\" ] && echo {name}");
    let (first, second) = (by_file("one", "First"), by_file("two", "Second"));
    fixture
        .built_in_buildpack("10-first", &[("bin/detect", &first), ("bin/compile", "echo first")]);
    fixture.built_in_buildpack(
        "20-second",
        &[("bin/detect", &second), ("bin/compile", "echo second")],
    );
    for (files, want) in [
        (vec!["one"], "-----> First app detected"),
        (vec!["two"], "-----> Second app detected"),
        (vec!["one", "two"], "-----> First app detected"),
    ] {
        let files: Vec<_> = files.into_iter().map(|name| (name, "")).collect();
        let done = fixture.build(&files).await.ok();
        assert!(done.out.starts_with(want), "{}", done.out);
    }
    let none = fixture.build(&[("three", "")]).await;
    assert_eq!(none.out, "-----> Unable to select a buildpack\n");
    let (text, code) = none.failure();
    assert!(text.contains("set BUILDPACK_URL"), "{text}");
    assert_eq!(code, 1);
    fixture.stop().await;
}

#[tokio::test]
async fn a_buildpack_is_fetched_from_its_url() {
    let mut fixture = Fixture::new().await;
    let url = fixture.git_buildpack("custom", &[DETECT_ALL, ("bin/compile", "echo from git")]);
    fixture.set("BUILDPACK_URL", &url);
    let done = fixture.build(&[("Procfile", "web: w")]).await.ok();
    assert!(
        done.out.starts_with(
            "-----> Fetching custom buildpack\n-----> Test app detected\n       from git\n"
        ),
        "{}",
        done.out
    );
    assert!(done.err.is_empty(), "{}", done.err);
    fixture.set("BUILDPACK_URL", &format!("{url}#master"));
    fixture.build(&[("a", "")]).await.ok();
    fixture.set("BUILDPACK_URL", &format!("{url}#no-such-branch"));
    let (text, code) = fixture.build(&[("a", "")]).await.failure();
    assert!(
        text.contains("cannot fetch the buildpack") && text.contains("no-such-branch"),
        "{text}"
    );
    assert_eq!(code, 1);
    let refuses = fixture.git_buildpack("no", &[("bin/detect", "exit 3"), ("bin/compile", "true")]);
    fixture.set("BUILDPACK_URL", &refuses);
    let (text, code) = fixture.build(&[("a", "")]).await.failure();
    assert!(text.contains("no does not recognize this app"), "{text}");
    assert_eq!(code, 3);
    fixture.set("BUILDPACK_URL", "ext::sh -c evil");
    assert!(fixture.build(&[("a", "")]).await.failure().0.contains("invalid buildpack URL"));
    fixture.stop().await;
}

#[tokio::test]
async fn a_buildpack_may_be_on_a_plain_web_server() {
    let mut fixture = Fixture::new().await;
    fixture.git_buildpack("plain", &[DETECT_ALL, ("bin/compile", "echo from files")]);
    let url = fixture.publish("plain");
    fixture.set("BUILDPACK_URL", &url);
    let done = fixture.build(&[("a", "")]).await.ok();
    assert!(done.out.contains("       from files\n"), "{}", done.out);
    fixture.stop().await;
}

#[tokio::test]
async fn scripts_start_in_the_buildpacks_directory() {
    let mut fixture = Fixture::new().await;
    let url = fixture.git_buildpack(
        "relative",
        &[
            ("bin/detect", "lib/print Test"),
            ("bin/compile", "cp lib/print $1/copied"),
            ("bin/release", "lib/print 'default_process_types: {web: copied}'"),
            ("lib/print", "echo \"$1\""),
        ],
    );
    fixture.set("BUILDPACK_URL", &url);
    let done = fixture.build(&[("a", "")]).await.ok();
    assert!(done.out.contains("Default process types for Test -> web\n"), "{}", done.out);
    assert!(fixture.newest_slug().contains_key("app/copied"));
    fixture.stop().await;
}

#[tokio::test]
async fn an_app_without_variables_has_an_empty_env_dir() {
    let mut fixture =
        Fixture::with_compile(r#"set -eu; files=$(ls -A "$3"); [ -z "$files" ]"#).await;
    fixture.build(&[("a", "")]).await.ok();
    fixture.stop().await;
}

#[tokio::test]
async fn too_many_listed_buildpacks_are_refused() {
    let mut fixture = Fixture::with_compile("echo compiled").await;
    let done = fixture.build(&[(".buildpacks", &"test\n".repeat(21))]).await;
    assert_eq!(done.failure(), ("the app lists 21 buildpacks: the limit is 20".to_owned(), 1));
    assert!(!done.out.contains("compiled"), "{}", done.out);
    fixture.stop().await;
}

#[tokio::test]
async fn a_failed_compile_sets_the_exit_status() {
    let compile = "echo out; echo '  raw error' >&2; exit 42";
    let mut fixture = Fixture::with_compile(compile).await;
    let done = fixture.build(&[("a", "")]).await;
    assert_eq!(done.failure(), ("bin/compile of test failed with status 42".into(), 42));
    assert_eq!(done.err, "  raw error\n");
    assert!(fixture.fakes.artifacts.lock().unwrap().is_empty());
    fixture.built_in_buildpack(
        "10-test",
        &[DETECT_ALL, ("bin/compile", "true"), ("bin/release", "echo '- no mapping'")],
    );
    let (text, _) = fixture.build(&[("a", "")]).await.failure();
    assert!(text.starts_with("bin/release of test printed invalid output"), "{text}");
    fixture.stop().await;
}

#[tokio::test]
async fn buildpacks_see_the_apps_environment_and_nothing_of_the_job() {
    let mut fixture = Fixture::new().await;
    fixture.set("BUILD_ENV_PIP_INDEX_URL", "http://mirror");
    fixture.set("SSH_CLIENT_KEY", "private key");
    let compile = "echo files: $(ls $3); cat $3/FOO; echo; env | sort >$1/env; true";
    fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", compile)]);
    let (foo, odd, path) =
        (format!("{ENV_DIR}/FOO"), format!("{ENV_DIR}/B-D"), format!("{ENV_DIR}/X"));
    let source = [("a", "1"), (foo.as_str(), "bar"), (&odd, "no name"), (&path, "x")];
    let done = fixture.build(&source).await.ok();
    assert!(done.out.contains("       files: FOO X\n       bar\n"), "{}", done.out);
    let slug = fixture.newest_slug();
    assert!(!slug.keys().any(|name| name.contains("ENV_DIR")), "{:?}", slug.keys());
    let env = &slug["app/env"];
    for (name, is_set) in [
        ("PIP_INDEX_URL=http://mirror", true),
        ("STACK=heroku-24", true),
        ("CF_STACK=cflinuxfs3", true),
        ("REQUEST_ID=flynn-build", true),
        ("SOURCE_VERSION=0123456789012345678901234567890123456789", true),
        ("FOO=", false),
        ("CONTROLLER_KEY", false),
        ("SSH_CLIENT_KEY", false),
        ("BUILD_ENV_", false),
        ("SLUG_IMAGE_ID", false),
    ] {
        assert_eq!(env.contains(name), is_set, "{name} in {env}");
    }
    let without = fixture.build(&[("a", "1")]).await;
    assert!(without.err.contains("/FOO") && without.result.is_ok(), "{}", without.err);
    fixture.stop().await;
}

#[tokio::test]
async fn the_platforms_ssh_key_can_be_used_but_not_read() {
    let mut fixture = Fixture::new().await;
    let key = fixture.dir.path().join("key");
    let made = std::process::Command::new("ssh-keygen")
        .args(["-q", "-t", "ed25519", "-N", "", "-C", "platform", "-f"])
        .arg(&key)
        .status();
    assert!(made.unwrap().success());
    let secret = fs::read_to_string(&key).unwrap();
    fixture.set("SSH_CLIENT_KEY", secret.trim_end());
    fixture.set("SSH_CLIENT_HOSTS", "git.example ssh-ed25519 AAAA");
    let compile =
        "ssh-add -l; cat ~/.ssh/known_hosts; grep -rl PRIVATE ~ $1; ssh-add -D; ssh-add -l; true";
    fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", compile)]);
    let done = fixture.build(&[("a", "")]).await.ok();
    assert!(done.out.contains("platform (ED25519)"), "{}{}", done.out, done.err);
    assert!(done.out.contains("git.example"), "{}", done.out);
    assert!(!done.out.contains("/.ssh/"), "a file has the key: {}", done.out);
    assert!(done.out.contains("The agent has no identities"), "{}", done.out);
    fixture.set("SSH_CLIENT_KEY", "no key");
    let done = fixture.build(&[("a", "")]).await.ok();
    assert!(done.err.contains("The deploy key cannot be used"), "{}", done.err);
    fixture.stop().await;
}

#[tokio::test]
async fn the_cache_persists_between_builds() {
    let compile = "if [ -f $2/a ]; then n=$(cat $2/a); echo cached: $n; echo $((n+1)) >$2/a; else echo 0 >$2/a; fi; mkdir -p $2/foo/bar";
    let mut fixture = Fixture::with_compile(compile).await;
    for want in [None, Some("cached: 0\n"), Some("cached: 1\n")] {
        let done = fixture.build(&[("a", "")]).await.ok();
        assert_eq!(done.out.contains("cached"), want.is_some(), "{}", done.out);
        assert!(done.out.contains(want.unwrap_or_default()), "{}", done.out);
    }
    let cache = fixture
        .fakes
        .blobs
        .lock()
        .unwrap()
        .iter_mut()
        .find(|(name, _)| name.ends_with("-cache.tgz"))
        .map(|(_, blob)| *blob = "rubbish".into());
    assert!(cache.is_some());
    let done = fixture.build(&[("a", "")]).await.ok();
    assert!(!done.out.contains("cached"), "a broken cache is none: {}", done.out);
    fixture.stop().await;
}

#[tokio::test]
async fn a_running_build_does_not_bring_back_a_cleared_cache() {
    let compile = r#"head -c 1M /dev/urandom >"$2/big"; [ -f "$1/pause" ] || exit 0
        touch "$1/paused"; while [ -f "$1/pause" ]; do sleep 0.05; done"#;
    let mut fixture = Fixture::with_compile(compile).await;
    fixture.build(&[("a", "")]).await.ok();
    let config = fixture.config();
    let app = config.directories.app.clone();
    let has_cache = || fixture.fakes.blobs.lock().unwrap().keys().any(|it| it.contains("cache"));
    assert!(has_cache());
    let clear = async {
        while !app.join("paused").exists() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        fixture.fakes.blobs.lock().unwrap().retain(|name, _| !name.contains("cache"));
        std::fs::remove_file(app.join("pause")).unwrap();
    };
    let build =
        async { fixture.build_with(config, super::fixture::tar(&[("pause", "")])).await.ok() };
    tokio::join!(build, clear);
    assert!(!has_cache());
    fixture.stop().await;
}

#[tokio::test]
async fn small_changes_to_the_cache_are_stored_as_a_delta() {
    // Prints the cache before and after the app's script has changed it.
    let compile = r#"set -e; cd "$2"
        list() { find . -mindepth 1 ! -name '.flynn*' \( -type f -printf '%p %U %m %Ts ' -exec cksum {} \; -o -printf '%p %U %y %l\n' \) | sort; }
        echo "before $(list | cksum)"; . "$1/change"; echo "after $(list | cksum)""#;
    let mut fixture = Fixture::with_compile(compile).await;
    let complete = format!("/{}-cache.tgz", super::fixture::APP);
    let mut previous = None;
    for (change, is_complete) in [
        (
            "head -c 1M /dev/urandom >big; mkdir -p d/e; echo 1 | tee a b c d/e/f; touch -d @9 a",
            true,
        ),
        ("echo 2 >a; touch -d @9 a; rm b; chmod +x c; mkdir empty; echo new >new", false),
        ("rm -r d new; ln -s /etc d; mkdir b; echo 3 >b/g", false),
        ("rm d; mkdir -p d/e", false),
        ("", false),
        ("head -c 1M /dev/urandom >other; echo 4 >a", true),
        ("echo 5 >>a", false),
        ("", false),
    ] {
        let stored = fixture.fakes.blob(&complete);
        let done = fixture.build(&[("change", change)]).await.ok();
        let state = |word| done.out.lines().find_map(|line| line.trim().strip_prefix(word));
        if let Some(previous) = previous.replace(state("after").unwrap().to_owned()) {
            assert_eq!(state("before").unwrap(), previous, "before {change:?}");
        }
        assert_eq!(fixture.fakes.blob(&complete) != stored, is_complete, "{change}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn listed_buildpacks_run_in_order_and_export_to_each_other() {
    let mut fixture = Fixture::new().await;
    let only_by_name = ("bin/detect", "[ $FLYNN_SELECTED = true ] && echo Test");
    fixture
        .built_in_buildpack("10-test", &[only_by_name, ("bin/compile", "echo own: $TOLD; true")]);
    let first = fixture.git_buildpack(
        "first",
        &[
            ("bin/detect", "echo One"),
            ("bin/compile", "echo 'export TOLD=\"by the first\"' > $(dirname $0)/../export"),
            ("bin/release", "echo 'default_process_types: {web: first}'"),
        ],
    );
    let last = fixture.git_buildpack(
        "last",
        &[
            ("bin/detect", "echo Two"),
            ("bin/compile", "echo is_reported $TOLD; touch $1/made"),
            ("bin/release", "echo 'default_process_types: {web: last}'"),
        ],
    );
    let list = format!("# mine\n{first}\n\nheroku/test\n{last}#master\n");
    let done = fixture.build(&[(".buildpacks", &list)]).await.ok();
    assert!(done.out.starts_with("-----> Multipack app detected\n"), "{}", done.out);
    for line in [
        "       =====> Detected Framework: One\n",
        "       own: by the first\n",
        "       is_reported by the first\n",
        "       Default process types for Multipack -> web\n",
    ] {
        assert!(done.out.contains(line), "{line} in {}", done.out);
    }
    assert_eq!(fixture.newest_slug()["app/.release"], "default_process_types: {web: last}\n");
    let empty = fixture.build(&[(".buildpacks", ""), ("a", "")]).await.ok();
    assert!(empty.out.starts_with("-----> Multipack app detected\n"), "{}", empty.out);
    fixture.set("BUILDPACK_URL", &format!("{first},heroku/test, {last}#master"));
    let listed = fixture.build(&[("a", "")]).await.ok();
    assert!(listed.out.contains("       own: by the first\n"), "{}", listed.out);
    fixture.stop().await;
}

#[tokio::test]
async fn selected_language_buildpacks_get_system_libraries() {
    let mut fixture = Fixture::new().await;
    let apt = r#"echo "ran apt, Aptfile $FLYNN_SELECTED"; echo 'export LIBRARIES=found' >"$FLYNN_EXPORT""#;
    fixture.built_in_buildpack("01-apt", &[DETECT_ALL, ("bin/compile", apt)]);
    for name in ["python", "nodejs", "static"] {
        let compile = format!(r#"echo "ran {name} ${{LIBRARIES:-alone}}""#);
        fixture.built_in_buildpack(&format!("10-{name}"), &[DETECT_ALL, ("bin/compile", &compile)]);
    }
    let custom = fixture.git_buildpack("python", &[DETECT_ALL, ("bin/compile", "echo ran custom")]);
    let app_json = r#"{"buildpacks": [{"url": "heroku/python"}]}"#;
    let libraries = "apt, Aptfile false";
    for (url, file, want) in [
        (None, ("app.json", app_json), &[libraries, "python found"][..]),
        (None, (".buildpacks", "nodejs\npython"), &[libraries, "nodejs found", "python found"]),
        (None, (".buildpacks", "apt\npython"), &["apt, Aptfile true", "python found"]),
        (Some("heroku/python"), ("a", ""), &[libraries, "python found"]),
        (Some(&format!("{custom},python")), ("a", ""), &["custom", libraries, "python found"]),
        (Some(&custom), ("a", ""), &["custom"]),
        (Some("static"), ("a", ""), &["static alone"]),
    ] {
        if let Some(url) = url {
            fixture.set("BUILDPACK_URL", url);
        }
        let done = fixture.build(&[file]).await.ok();
        let ran = done.out.lines().filter_map(|line| line.trim().strip_prefix("ran "));
        assert_eq!(Vec::from_iter(ran), want, "{url:?} {file:?}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn buildpacks_of_an_app_json_are_used() {
    let mut fixture = Fixture::new().await;
    for name in ["first", "second"] {
        let compile = format!("echo by the {name}");
        fixture.built_in_buildpack(
            &format!("10-{name}"),
            &[DETECT_ALL, ("bin/compile", compile.as_str())],
        );
    }
    let heroku = "https://github.com/heroku/heroku-buildpack-second.git";
    let one = format!(r#"{{"buildpacks": [{{"url": "{heroku}"}}]}}"#);
    let done = fixture.build(&[("app.json", &one)]).await.ok();
    assert!(
        done.out.starts_with("-----> Test app detected\n       by the second\n"),
        "{}",
        done.out
    );
    let two = r#"{"buildpacks": [{"url": "heroku/second"}, {"url": "heroku/first"}]}"#;
    let done = fixture.build(&[("app.json", two)]).await.ok();
    let (second, first) = (done.out.find("by the second"), done.out.find("by the first"));
    assert!(second.is_some() && second < first, "{}", done.out);
    fixture.set(slug::PREVIEW_VARIABLE, "true");
    let review = format!(r#"{{"environments": {{"review": {one}}}}}"#);
    let done = fixture.build(&[("app.json", &review)]).await.ok();
    assert!(done.out.contains("by the second"), "{}", done.out);
    let (text, code) = fixture.build(&[("app.json", "{\n\"volumes\": 1}")]).await.failure();
    let want = "app.json, line 2: volumes: invalid type: integer `1`, expected a map";
    assert_eq!((text.as_str(), code), (want, 1));
    fixture.stop().await;
}

#[tokio::test]
async fn a_timeout_reports_the_running_step() {
    let mut fixture = Fixture::new().await;
    // It includes the steps before bin/compile, which can take seconds on a busy machine.
    fixture.set("BUILD_TIMEOUT", "8");
    fixture.built_in_buildpack("10-slow", &[DETECT_ALL, ("bin/compile", "sleep 3600")]);
    let (text, code) = fixture.build(&[("a", "")]).await.failure();
    let want = "the build timed out after 8 s in this step: bin/compile of slow";
    assert_eq!((text.as_str(), code), (want, 1));
    fixture.stop().await;
}

#[tokio::test]
async fn a_full_disk_is_reported() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack(
        "10-large",
        &[DETECT_ALL, ("bin/compile", "head -c 100M /dev/zero >$1/large")],
    );
    let config = fixture.config();
    let root = config.directories.app.parent().unwrap().to_owned();
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("disk", &root, "tmpfs", flags, Some(c"size=32m")).unwrap();
    let (text, code) = fixture.build_with(config, tar(&[("a", "")])).await.failure();
    rustix::mount::unmount(&root, rustix::mount::UnmountFlags::DETACH).unwrap();
    assert!(text.starts_with("bin/compile of large failed"), "{text}");
    assert!(text.contains("The build's disk is full (32MB)"), "{text}");
    assert_eq!(code, 1);
    fixture.stop().await;
}

#[tokio::test]
async fn a_cancelled_build_leaves_no_process() {
    let compile = "sleep 3600 & echo $! >$2/pid.new; mv $2/pid.new $2/pid; wait";
    let mut fixture = Fixture::with_compile(compile).await;
    let config = fixture.config();
    assert_eq!(config.user, Some(User::FLYNN));
    let pid = config.directories.tmp.join("cache/pid");
    let output = Output::new(Captured::default(), Captured::default());
    let source = std::io::Cursor::new(tar(&[("a", "")]));
    let started = async {
        while !pid.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        result = builder::build(&config, source, &output) => panic!("it ended: {result:?}"),
        () = started => {}
    }
    let stat = format!("/proc/{}/stat", fs::read_to_string(&pid).unwrap().trim());
    while fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    fixture.stop().await;
}
