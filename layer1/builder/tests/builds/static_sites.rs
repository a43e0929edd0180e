//! The file server never publishes the sources of a project that is built.

use super::fixture::{DETECT_ALL, Fixture};

const BUILT: (&str, &str) = ("package.json", r#"{"scripts": {"build": "tailwindcss"}}"#);
const VITE: (&str, &str) = ("vite.config.ts", "");
const SERVE_DIST: (&str, &str) = ("Procfile", "web: /runner/static dist");
const SERVE_ALL: (&str, &str) = ("static.json", r#"{"root": "/"}"#);

/// Its buildpack builds nothing, and serves the app's directory by default.
async fn fixture() -> Fixture {
    let fixture = Fixture::new().await;
    let release = ("bin/release", "echo 'default_process_types: {web: /runner/static}'");
    fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", "true"), release]);
    fixture
}

#[tokio::test]
async fn sources_are_refused_and_the_setting_is_named() {
    let mut fixture = fixture().await;
    let cases: [(&[(&str, &str)], &str); 8] = [
        (&[BUILT], "package.json"),
        (&[BUILT, ("Procfile", "release: true")], "package.json"),
        (&[("_drafts/a.md", "")], "_drafts"),
        (&[("config.toml", ""), ("content/a.md", ""), ("Staticfile", "")], "config.toml"),
        (&[("Gemfile", ""), ("Procfile", "docs-web: /runner/static")], "Gemfile"),
        (&[("docs/_config.yml", ""), ("Staticfile", "root: docs")], "docs/_config.yml"),
        (&[VITE, SERVE_DIST, SERVE_ALL], "vite.config.ts"),
        (&[(".flynn/project", "site\n"), ("site/hugo.toml", "")], "hugo.toml"),
    ];
    for (files, file) in cases {
        let cause = fixture.build(files).await.cause;
        assert_eq!(cause.summary, format!("the site would publish source files, such as {file}"));
        assert!(cause.hint.contains("output directory as \"root\""), "{cause:?}");
    }
    assert!(fixture.fakes.artifacts.lock().unwrap().is_empty());
    fixture.stop().await;
}

#[tokio::test]
async fn output_directories_and_plain_sites_are_served() {
    let mut fixture = fixture().await;
    let cases: [(&[(&str, &str)], bool); 5] = [
        (&[("package.json", "{}"), ("config.toml", "")], false),
        (&[VITE, SERVE_DIST, ("Staticfile", "pushstate: enabled")], false),
        (&[("_config.yml", ""), ("static.json", r#"{"root": "_site"}"#)], false),
        (&[("_config.yml", ""), (".slugignore", "_config.yml")], false),
        (&[BUILT, SERVE_ALL], true),
    ];
    for (files, is_warned) in cases {
        let done = fixture.build(files).await.ok();
        let output = done.out + &done.err;
        assert_eq!(output.contains("including source files"), is_warned, "{files:?}: {output}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn an_ignored_access_setting_is_a_finding() {
    let mut fixture = fixture().await;
    let settings = ("static.json", r#"{"root": "site", "basic_auth": true}"#);
    fixture.build(&[settings, ("site/index.html", "")]).await.ok();
    assert_eq!(
        fixture.newest_artifact()["meta"]["slugbuilder.findings"],
        r#"[{"risk":"public-site","evidence":"basic_auth in static.json"}]"#
    );
    fixture.stop().await;
}

#[tokio::test]
async fn the_slug_lists_the_published_files_that_the_build_created() {
    let mut fixture = Fixture::new().await;
    let compile = r#"cd "$1" && cp -r public dist && touch dist/index-D8b4DHJx.js build.log"#;
    fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", compile)]);
    fixture.build(&[SERVE_DIST, ("public/copied-D8b4DHJx.js", "")]).await.ok();
    assert_eq!(fixture.newest_slug()["app/.built-files"], "index-D8b4DHJx.js");
    fixture.stop().await;
}
