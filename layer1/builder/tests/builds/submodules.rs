//! Submodules are fetched in the build job.

use std::fs;

use serde_json::json;

use super::fixture::{Fixture, git};

#[tokio::test]
async fn nested_submodules_are_fetched_with_the_allowed_protocols() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("10-test", &[("bin/detect", "echo Test"), ("bin/compile", "true")]);
    let inner = fixture.git_buildpack("inner", &[("deep", "")]);
    let url = fixture.git_buildpack("outer", &[("top", "")]);
    let repositories = fixture.dir.path().join("git");
    let head = |name: &str| {
        let path = repositories.join(name).join(".git/refs/heads/master");
        fs::read_to_string(path).unwrap().trim().to_owned()
    };
    let outer = repositories.join("outer");
    fs::write(outer.join(".gitmodules"), format!("[submodule \"in\"]\npath = in\nurl = {inner}\n"))
        .unwrap();
    git(&outer, &["add", ".gitmodules"]);
    git(&outer, &["update-index", "--add", "--cacheinfo", &format!("160000,{},in", head("inner"))]);
    git(&outer, &["commit", "-q", "-m", "nested"]);
    let list = |protocols: &str| {
        let modules = [json!({"path": "lib", "url": url, "commit": head("outer")})];
        json!({"protocols": protocols, "modules": modules}).to_string()
    };
    let mut source = tar::Builder::new(Vec::new());
    source.append_dir("lib", &outer).unwrap();
    let source = source.into_inner().unwrap();

    fixture.set("GIT_SUBMODULES", &list("file"));
    let config = fixture.config();
    fixture.build_with(config, source.clone()).await.ok();
    let slug = fixture.newest_slug();
    assert_eq!(
        slug.keys().filter(|name| name.starts_with("app/lib/")).collect::<Vec<_>>(),
        ["app/lib/in/deep", "app/lib/top"]
    );

    fixture.set("GIT_SUBMODULES", &list("https"));
    let config = fixture.config();
    let (text, _) = fixture.build_with(config, source).await.failure();
    assert!(
        text.starts_with("submodule lib cannot be fetched") && text.contains("not allowed"),
        "{text}"
    );
    fixture.stop().await;
}
