//! Tests of `pages::apps::source`.

use controller_api::GitSource;
use dashboard::internals::apps_source::{Source, is_ssh, ssh_url};

#[test]
fn names_follow_from_the_source() {
    let git = |url| Source::Git(GitSource::parse(url));
    let image = |name: &str| Source::Image { image: name.to_owned(), port: None };
    for (source, directory, want) in [
        (git("https://github.com/me/My_Shop.git/"), "", "my-shop"),
        (git("git@host:shop.git#main"), "apps/site/", "shop-site"),
        (git("https://me:token@host"), "", ""),
        (image("registry:5000/me/api:1.2@sha256:ab"), "", "api"),
        (image(&"abc-".repeat(30)), "", &["abc"; 10].join("-")),
    ] {
        assert_eq!(source.app_name(directory), want);
    }
}

#[test]
fn only_ssh_urls_without_a_password_lead_to_the_deploy_key() {
    for url in ["git@example.com:a/b.git", "ssh://git@example.com:22/a", "ssh://example.com/a"] {
        assert!(is_ssh(url), "{url}");
    }
    for url in [
        "https://example.com/a",
        "https://token@example.com/a",
        "ssh://a:secret@example.com/a",
        "a@b",
    ] {
        assert!(!is_ssh(url), "{url}");
    }
    assert_eq!(ssh_url("https://example.com:3000/a/b").unwrap(), "git@example.com:a/b");
}
