//! Tests of `git`.

use std::ffi::OsStr;

use cli::internals::git::{Git, GitError};

#[test]
fn remotes_are_added_replaced_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let git = Git::new(dir.path(), Some(dir.path()));
    assert!(!git.in_repository());
    git.run(&["init", "-q"]).unwrap();
    assert!(git.in_repository());
    git.set_remote("flynn", "https://git.a.test/demo.git").unwrap();
    git.set_remote("flynn", "https://git.a.test/other.git").unwrap();
    git.set_remote("\"\"", "https://git.a.test/odd.git").unwrap();
    let names: Vec<_> = git.push_remotes().unwrap().into_iter().map(|remote| remote.name).collect();
    assert_eq!(names, ["\"\"", "flynn"]);
    assert_eq!(git.remote_url("flynn").unwrap(), "https://git.a.test/other.git");
    git.remove_remote("flynn").unwrap();
    assert_eq!(git.remote_url("flynn"), None);
    assert!(matches!(git.remove_remote("flynn"), Err(GitError::Failed { .. })));
}

#[test]
fn global_config_is_written_to_home() {
    let dir = tempfile::tempdir().unwrap();
    let git = Git::new(dir.path(), Some(dir.path()));
    git.set_global("http.https://git.a.test.sslCAInfo", OsStr::new("/x.pem")).unwrap();
    let written = std::fs::read_to_string(dir.path().join(".gitconfig")).unwrap();
    assert!(written.contains("[http \"https://git.a.test\"]"), "{written}");
    git.drop_global_section("http.https://git.a.test");
    git.drop_global_section("http.https://git.a.test");
    assert_eq!(git.config_value("http.https://git.a.test.sslCAInfo"), None);
}
