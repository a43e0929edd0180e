//! The causes that a failed build reports.

use controller_api::FailureKind;

use super::fixture::{ENV_DIR, Fixture};

#[tokio::test]
async fn a_source_without_an_app_names_its_candidates() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("10-test", &[("bin/detect", "false"), ("bin/compile", "true")]);
    let variable = format!("{ENV_DIR}/PROJECT_PATH");
    let nested =
        [("apps/site/index.html", ""), ("apps/site/a/go.mod", ""), ("node_modules/a/go.mod", "")];
    let with = |file| [&nested[..], &[file]].concat();
    for (source, kind, directories) in [
        (vec![("README.md", "")], FailureKind::NotRecognized, &[][..]),
        (vec![("compose.yaml", "")], FailureKind::ComposeFile, &[]),
        (with(("z/go.mod", "")), FailureKind::WrongDirectory, &["z", "apps/site"]),
        (with((&variable, "apps")), FailureKind::WrongDirectory, &["apps/site"]),
        (with((&variable, "typo")), FailureKind::WrongDirectory, &["apps/site"]),
    ] {
        let cause = fixture.build(&source).await.cause;
        assert!(cause.kind == kind && cause.directories == directories, "{source:?}: {cause:?}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_failed_step_reports_its_first_error() {
    let mut fixture = Fixture::with_compile("echo '-----> Building'; cat $1/output; exit 2").await;
    for (output, kind, summary, hint) in [
        ("a.go:1:2: bad\nb.go:1:2: worse\n", FailureKind::BuildError, "a.go:1:2: bad", ""),
        (
            "error: x\n !     it failed (see above)\n",
            FailureKind::BuildError,
            "error: x",
            "it failed",
        ),
        ("text\n !     no such version\n", FailureKind::BuildError, "no such version", ""),
        ("text\n", FailureKind::BuildError, "status 2 after printing: text", ""),
        (
            "text\nerror Command failed with exit code 1.\n",
            FailureKind::BuildError,
            "after printing: text",
            "",
        ),
        ("npm error 404 Not Found\n", FailureKind::DependencyNotFound, "404 Not Found", "name"),
        ("missing go.sum entry\n", FailureKind::StaleLockFile, "go.sum entry", "lock file"),
    ] {
        let cause = fixture.build(&[("output", output)]).await.cause;
        assert_eq!((cause.kind, cause.step.as_str()), (kind, "Building"), "{cause:?}");
        assert!(cause.summary.ends_with(summary) && cause.hint.contains(hint), "{cause:?}");
        assert_eq!(cause.lines.first().map(|line| line.trim()), output.lines().next());
    }
    fixture.stop().await;
}
