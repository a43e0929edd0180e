//! Unit tests of `integrations::forges::repository`.

use controller::internals::forges::Repository;
use controller::internals::repository::ghe_com_host;
use controller_api::ForgeType;

#[test]
fn a_rename_changes_only_the_path() {
    let repository = Repository::parse("acme@acme.ghe.com:Acme/shop.git", None, None).unwrap();
    assert_eq!(ghe_com_host(&repository.server), Some("acme.ghe.com"));
    assert_eq!(ghe_com_host("https://h.test/a.ghe.com"), None);
    assert_eq!(repository.moved_to("b/c").unwrap().fetch_url, "acme@acme.ghe.com:b/c.git");
    for path in ["acme/SHOP", "a", "a/b/c", "a/..", "a/b?c", "a/b c"] {
        assert_eq!(repository.moved_to(path), None, "{path}");
    }
}

#[test]
fn urls_name_a_server_and_a_repository() {
    let (gitea, gitlab) = (Some(ForgeType::Gitea), Some(ForgeType::GitLab));
    for (url, kind, server, want) in [
        (
            "https://GitHub.com:443/a/b.git/",
            None,
            None,
            "github https://github.com a/b https://github.com/a/b.git",
        ),
        (
            "git@github.com:a/b.git",
            None,
            None,
            "github https://github.com a/b git@github.com:a/b.git",
        ),
        (
            "https://gitlab.com/a/b/c",
            None,
            None,
            "gitlab https://gitlab.com a/b/c https://gitlab.com/a/b/c.git",
        ),
        (
            "https://h.test/lab/a/b",
            gitlab,
            Some("https://h.test/lab/"),
            "gitlab https://h.test/lab a/b https://h.test/lab/a/b.git",
        ),
        (
            "http://h.test:3000/git/a/b",
            gitea,
            None,
            "gitea http://h.test:3000/git a/b http://h.test:3000/git/a/b.git",
        ),
        (
            "ssh://git@h.test:222/a/b",
            gitea,
            Some("http://h.test:81"),
            "gitea http://h.test:81 a/b ssh://git@h.test:222/a/b",
        ),
        ("https://h.test/a/b", None, None, "is required for h.test"),
        (
            "https://h.test/a/b",
            gitea,
            Some("https://h.tes"),
            "must be a repository on https://h.tes",
        ),
        ("https://h.test/a/b", gitea, Some("https://u:secret@h.test"), "must be a URL"),
        ("https://secret@github.com/a/b", None, None, "must not contain credentials"),
        ("https://github.com/a/b/tree/main", None, None, "a repository's URL"),
        ("https://gitlab.com/a/b/-/tree/main", None, None, "a repository's URL"),
        ("https://h.test/a/b/src/branch/main", gitea, None, "choose the branch separately"),
        ("https://github.com/a/b.git#main", None, None, "choose the branch separately"),
        ("https://github.com/a/..", None, None, "a repository's URL"),
        ("https://github.com/a/b?secret", None, None, "a repository's URL"),
        ("https://github.com/a", None, None, "a repository's URL"),
        ("file://github.com/a/b", None, None, "a repository's URL"),
        ("ext::sh -c secret", None, None, "a repository's URL"),
        ("", None, None, "a repository's URL"),
    ] {
        let got = match Repository::parse(url, kind, server) {
            Ok(it) => format!("{} {} {} {}", it.kind, it.server, it.path, it.fetch_url),
            Err(error) => error.message().to_owned(),
        };
        assert!(got.contains(want) && !got.contains("secret"), "{url}: {got}");
    }
}
