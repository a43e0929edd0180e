//! Source preparation: subdirectories, text encodings and repositories without an app.

use super::fixture::{ENV_DIR, Fixture};

const BY_PACKAGE: (&str, &str) = ("bin/detect", "[ -f $1/package.json ] && echo Test");

#[tokio::test]
async fn project_path_is_suggested_and_applied() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("10-test", &[BY_PACKAGE, ("bin/compile", "ls $1")]);
    let source = [("backend/package.json", "{}"), ("frontend/a", ""), ("README.md", "")];
    let (text, _) = fixture.build(&source).await.failure();
    for part in [
        "no buildpack recognizes this app",
        "the repository's root contains: README.md, backend/, frontend/",
        "`flynn env set PROJECT_PATH=backend`",
        "backend (contains package.json)",
    ] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    let variable = format!("{ENV_DIR}/PROJECT_PATH");
    let with = |directory| [&source[..], &[(variable.as_str(), directory)]].concat();
    let done = fixture.build(&with("/./backend/\n")).await.ok();
    assert!(
        done.out.contains("-----> Building the directory backend (PROJECT_PATH)\n"),
        "{}",
        done.out
    );
    let slug = fixture.newest_slug();
    assert!(slug.contains_key("app/package.json"), "{:?}", slug.keys());
    assert!(!slug.contains_key("app/README.md"));
    for bad in ["other", "../..", "README.md", "./.."] {
        let (text, _) = fixture.build(&with(bad)).await.failure();
        assert!(text.contains("is not a directory in the repository"), "{bad}: {text}");
    }
    assert!(fixture.build(&with("./")).await.failure().0.contains("no buildpack recognizes"));
    assert!(fixture.build(&[]).await.failure().0.contains("the repository is empty"));
    fixture.stop().await;
}

#[tokio::test]
async fn windows_text_files_are_normalized() {
    let compile = "cat $1/package.json; test ! -f $1/data || od -c $1/data | head -n 1";
    let mut fixture = Fixture::with_compile(compile).await;
    let source = [
        ("procfile.txt", "\u{feff}# how to start\r\n\r\nWeb:\tnode server.js\r\n"),
        ("package.json", "\u{feff}{\"a\": 1}\r\n"),
        ("data", "\u{feff}x\r\n"),
    ];
    let done = fixture.build(&source).await.ok();
    assert!(done.out.contains("       {\"a\": 1}\n"), "{:?}", done.out);
    assert!(done.out.contains("357 273 277   x  \\r"), "other files stay: {}", done.out);
    assert!(done.out.contains("Procfile declares types -> web\n"), "{}", done.out);
    for note in ["Using procfile.txt as the Procfile", "Treating process type Web as web"] {
        assert!(done.err.contains(note), "{note} is not in {}", done.err);
    }
    let slug = fixture.newest_slug();
    assert_eq!(slug["app/Procfile"], "# how to start\n\nWeb:\tnode server.js\n");
    fixture.stop().await;
}

#[tokio::test]
async fn a_missing_web_process_is_reported() {
    let mut fixture = Fixture::with_compile("true").await;
    for (source, has_web) in [
        (vec![("a", "")], false),
        (vec![("Procfile", "worker: w\n")], false),
        (vec![("Procfile", "web: w\n")], true),
    ] {
        let done = fixture.build(&source).await.ok();
        assert_eq!(!done.err.contains("There is no `web` process"), has_web, "{}", done.err);
    }
    fixture.stop().await;
}
