//! The contents of slugs, their artifacts and their uploads.

use serde_json::json;

use super::fixture::{DETECT_ALL, Fixture, TOKEN, tar};

const RELEASE: (&str, &str) = (
    "bin/release",
    "printf -- '---\\ndefault_process_types:\\n  web: ./run\\nconfig_vars:\\n  A: b\\n'",
);

#[tokio::test]
async fn a_source_becomes_a_slug_with_its_process_types() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack(
        "10-test",
        &[
            DETECT_ALL,
            ("bin/compile", "echo '   compiling'; echo '-----> Title'; id -u; echo made > $1/made"),
            RELEASE,
        ],
    );
    let source = [("web.js", "code"), ("Procfile", "web: node web.js\nworker: ./work\n")];
    let done = fixture.build(&source).await.ok();
    assert_eq!(
        done.out.lines().take(8).collect::<Vec<_>>(),
        [
            "-----> Test app detected",
            "       compiling",
            "-----> Title",
            "       5000",
            "-----> Discovering process types",
            "       Procfile declares types -> web, worker",
            "       Default process types for Test -> web",
            "-----> Uploading the build",
        ]
    );
    assert!(done.out.contains("-----> Compiled size is 4.0KiB"), "{}", done.out);
    let slug = fixture.newest_slug();
    let names: Vec<_> = slug.keys().map(String::as_str).collect();
    assert_eq!(
        names,
        ["app/.release", "app/Procfile", "app/made", "app/web.js", "etc/group", "etc/passwd"]
    );
    assert_eq!(slug["etc/passwd"], "flynn:x:5000:5000:Flynn:/app:/bin/bash\n");
    let artifact = fixture.newest_artifact();
    assert_eq!(
        artifact["meta"],
        json!({"blobstore": "true", "slugbuilder.findings": "[]", "slugbuilder.process_types": "web,worker"})
    );
    let manifest = artifact["uri"].as_str().unwrap().split_once("/slugs").unwrap().1.to_owned();
    let stored = fixture.fakes.blob(&format!("/slugs{manifest}")).unwrap();
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&stored).unwrap(), artifact["manifest"]);
    for shown in fixture.fakes.authorizations.lock().unwrap().iter() {
        assert_eq!(shown, &format!("Bearer {TOKEN}"));
    }
    fixture.stop().await;
}

#[tokio::test]
async fn the_same_source_twice_is_one_layer_and_two_artifacts() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack(
        "10-test",
        &[DETECT_ALL, ("bin/compile", "date +%N >$2/noise"), RELEASE],
    );
    fixture.build(&[("a", "1")]).await.ok();
    let config = fixture.config_after(&fixture.newest_artifact());
    fixture.build_with(config, super::fixture::tar(&[("a", "1")])).await.ok();
    assert_eq!(fixture.fakes.layer_puts(), 1);
    let artifacts = fixture.fakes.artifacts.lock().unwrap().clone();
    assert_ne!(artifacts[0]["uri"], artifacts[1]["uri"]);
    assert_eq!(artifacts[1]["meta"]["slugbuilder.process_types"], "web");
    fixture.stop().await;
}

#[tokio::test]
async fn a_runtime_is_a_separate_layer_and_is_restored() {
    let compile = r#"
        to=$FLYNN_RUNTIMES/lang/1.2.3
        if [ -d "$to" ]; then
          echo "runtime is back: $(cat "$to/bin/lang")"
          touch "$to/bin/lang" 2>/dev/null || echo "and cannot be changed"
        else
          mkdir -p "$to/bin"; echo language > "$to/bin/lang"
        fi
        [ -f "$1/unused" ] || echo lang 1.2.3 >> "$FLYNN_RUNTIMES/used"
        [ ! -f "$1/missing" ] || echo lang 9 >> "$FLYNN_RUNTIMES/used""#;
    let mut fixture = Fixture::with_compile(compile).await;
    let first = fixture.build(&[("a", "1")]).await.ok();
    assert!(first.out.contains("Using the shared runtime lang 1.2.3"), "{}", first.out);
    let second = fixture.build(&[("a", "2")]).await.ok();
    assert!(second.out.contains("runtime is back: language"), "{}", second.out);
    assert!(second.out.contains("and cannot be changed"), "{}", second.out);
    assert_eq!(fixture.fakes.layer_puts(), 3, "one runtime, two apps");
    let slug = fixture.newest_slug();
    assert_eq!(slug["runtimes/lang/1.2.3/bin/lang"], "language\n");
    assert_eq!(slug["app/a"], "2");
    // A mounted runtime is not downloaded.
    fixture.fakes.blobs.lock().unwrap().retain(|name, _| name.ends_with("-cache.tgz"));
    let config = fixture.config();
    let place = config.directories.runtimes.join("lang/1.2.3/bin");
    std::fs::create_dir_all(&place).unwrap();
    std::fs::write(place.join("lang"), "of the image\n").unwrap();
    let brought = fixture.build_with(config, tar(&[("a", "2")])).await.ok();
    assert!(brought.out.contains("runtime is back: of the image"), "{}", brought.out);
    // A runtime that is gone from the store is installed again.
    fixture.fakes.blobs.lock().unwrap().retain(|name, _| name.ends_with("-cache.tgz"));
    let third = fixture.build(&[("a", "2")]).await.ok();
    assert!(!third.out.contains("runtime is back"), "{}", third.out);
    assert!(fixture.newest_slug().contains_key("runtimes/lang/1.2.3/bin/lang"));
    let fourth = fixture.build(&[("unused", "")]).await.ok();
    assert!(fourth.out.contains("runtime is back"), "{}", fourth.out);
    assert!(!fixture.newest_slug().contains_key("runtimes/lang/1.2.3/bin/lang"));
    let (text, _) = fixture.build(&[("missing", "")]).await.failure();
    assert!(text.starts_with("\"lang 9\" in the list of used runtimes is not installed"), "{text}");
    fixture.stop().await;
}

#[tokio::test]
async fn a_failed_build_saves_its_cache_and_runtimes() {
    let compile = r#"
        for name in lang compiler; do
          if [ -d "$FLYNN_RUNTIMES/$name/1" ]; then echo "$name is there"; else
            mkdir -p "$FLYNN_RUNTIMES/$name/1"; echo "$name" > "$FLYNN_RUNTIMES/$name/1/program"
          fi
        done
        echo lang 1 >> "$FLYNN_RUNTIMES/used"
        echo compiler 1 >> "$FLYNN_RUNTIMES/tools"
        [ -f "$2/kept" ] && echo cache is there; touch "$2/kept"
        echo later 1 >> "$FLYNN_RUNTIMES/$([ -f "$1/bad" ] && echo used || echo none)"
        [ ! -f "$1/bad" ]"#;
    let mut fixture = Fixture::with_compile(compile).await;
    let failed = fixture.build(&[("bad", "")]).await;
    assert_eq!(failed.failure().0, "bin/compile of test failed with status 1");
    for _ in 0..2 {
        let done = fixture.build(&[("good", "")]).await.ok();
        for line in ["lang is there", "compiler is there", "cache is there"] {
            assert!(done.out.contains(line), "{line} is not in {}", done.out);
        }
    }
    let slug = fixture.newest_slug();
    assert_eq!(slug["runtimes/lang/1/program"], "lang\n");
    let tools = fixture.newest_artifact()["meta"]["slugbuilder.tools"].to_string();
    assert_eq!(
        tools.matches("sha512_256").count(),
        1,
        "the compiler, for the next build's job: {tools}"
    );
    assert!(!slug.keys().any(|name| name.contains("compiler")), "tools are for builds");
    fixture.stop().await;
}

#[tokio::test]
async fn a_missing_library_is_reported() {
    let compile = r#"
        mkdir -p "$FLYNN_RUNTIMES/shell/1"; cp /bin/bash "$FLYNN_RUNTIMES/shell/1/"
        cp /bin/bash "$1/tool"; echo shell 1 >> "$FLYNN_RUNTIMES/used""#;
    let mut fixture = Fixture::with_compile(compile).await;
    let cache = fixture.dir.path().join("ld.so.cache");
    for (known, is_missing) in
        [("/lib/libtinfo.so.6\0/lib/libc.so.6\0", false), ("/lib/libc.so.6\0", true)]
    {
        std::fs::write(&cache, known).unwrap();
        let mut config = fixture.config();
        config.directories.job_libraries = Some(cache.clone());
        let done = fixture.build_with(config, super::fixture::tar(&[("a", "")])).await.ok();
        let is_reported = done.err.contains("needs libtinfo.so.6, which is missing at run time");
        assert_eq!(is_reported, is_missing, "{}", done.err);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn slugignore_excludes_files() {
    let mut fixture = Fixture::with_compile("true").await;
    let source = [
        (".slugignore", "# comment\nfoo\n\n  bar\n"),
        ("foo", ""),
        ("bar/x", ""),
        ("existing", ""),
    ];
    let done = fixture.build(&source).await.ok();
    assert!(
        done.out.contains("-----> Deleting 2 files matching .slugignore patterns.\n"),
        "{}",
        done.out
    );
    let slug = fixture.newest_slug();
    assert!(slug.contains_key("app/existing"));
    assert!(!slug.contains_key("app/foo") && !slug.contains_key("app/bar/x"));
    fixture.stop().await;
}

#[tokio::test]
async fn uploads_are_tried_three_times() {
    let mut fixture = Fixture::with_compile("true").await;
    *fixture.fakes.refusals.lock().unwrap() = 2;
    fixture.build(&[("a", "1")]).await.ok();
    *fixture.fakes.refusals.lock().unwrap() = 3;
    let (text, code) = fixture.build(&[("a", "other")]).await.failure();
    assert!(text.starts_with("cannot store the slug: unexpected HTTP status 503"), "{text}");
    assert_eq!(code, 1);
    assert_eq!(fixture.fakes.artifacts.lock().unwrap().len(), 1);
    fixture.stop().await;
}

#[tokio::test]
async fn links_outside_the_source_are_rejected() {
    let mut fixture = Fixture::with_compile("true").await;
    let mut source = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    source.append_link(&mut header, "config", "/proc/self/environ").unwrap();
    let config = fixture.config();
    let done = fixture.build_with(config, source.into_inner().unwrap()).await;
    let want = "cannot unpack the source: config links outside the archive, to /proc/self/environ";
    assert_eq!(done.failure(), (want.to_owned(), 1));
    // The builder does not follow a buildpack's link either.
    fixture.built_in_buildpack(
        "10-test",
        &[DETECT_ALL, ("bin/compile", "ln -s /etc/passwd $1/Procfile")],
    );
    let done = fixture.build(&[("a", "1")]).await;
    assert_eq!(done.failure().0, "Procfile links to a file outside the app");
    fixture.stop().await;
}

#[tokio::test]
async fn tools_record_the_paths_that_jobs_have() {
    let compile = "cd $1; realpath . $FLYNN_RUNTIMES >paths";
    let mut fixture = Fixture::with_compile(compile).await;
    let project_path = format!("{}/PROJECT_PATH", super::fixture::ENV_DIR);
    for source in [&[("a", "")][..], &[("web/a", ""), (&project_path, "web")]] {
        let config = fixture.config();
        let directories = &config.directories;
        let expected =
            format!("{}\n{}\n", directories.app.display(), directories.runtimes.display());
        fixture.build_with(config, super::fixture::tar(source)).await.ok();
        assert_eq!(fixture.newest_slug()["app/paths"], expected);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn the_defaults_reach_buildpacks_and_are_stored_with_the_slug() {
    let mut fixture = Fixture::with_compile("echo $FLYNN_DEFAULTS >$1/defaults").await;
    fixture.set("BUILD_ENV_FLYNN_DEFAULTS", "2027-01");
    fixture.build(&[("a", "")]).await.ok();
    assert_eq!(fixture.newest_slug()["app/defaults"], "2027-01\n");
    assert_eq!(fixture.newest_artifact()["meta"]["slugbuilder.defaults"], "2027-01");
    fixture.stop().await;
}

#[tokio::test]
async fn findings_are_published_with_the_slug() {
    let mut fixture = Fixture::new().await;
    let finding = r#"{"evidence":"app.py","risk":"temporary-sqlite"}"#;
    let compile = format!("echo '{finding}' >>$TMPDIR/findings");
    fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", &compile), RELEASE]);
    fixture.build(&[("a", "1")]).await.ok();
    let artifact = fixture.newest_artifact();
    let published = artifact["meta"]["slugbuilder.findings"].as_str().unwrap();
    let published: serde_json::Value = serde_json::from_str(published).unwrap();
    assert_eq!(published, json!([{"risk": "temporary-sqlite", "evidence": "app.py"}]));
    fixture.stop().await;
}

#[tokio::test]
async fn only_builds_with_a_custom_buildpack_get_the_builders_check() {
    let mut fixture = Fixture::with_compile("").await;
    fixture
        .built_in_buildpack("lib", &[("check-custom-build", "test -f $1/a && echo custom-check")]);
    let custom = fixture.git_buildpack("custom", &[DETECT_ALL, ("bin/compile", "")]);
    let list = format!("{custom}\ntest");
    assert!(!fixture.build(&[("a", "1")]).await.ok().out.contains("custom-check"));
    let done = fixture.build(&[("a", "1"), (".buildpacks", &list)]).await.ok();
    assert!(done.out.contains("custom-check"), "{}", done.out);
    fixture.set("BUILDPACK_URL", &custom);
    assert!(fixture.build(&[("a", "1")]).await.ok().out.contains("custom-check"));
    fixture.stop().await;
}
