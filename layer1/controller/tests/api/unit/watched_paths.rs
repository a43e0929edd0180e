//! Unit tests of `integrations::forges::watch`.

use controller::internals::watched_paths::{MAX_FILES, check, ignores};

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn only_known_and_unwatched_files_are_ignored() {
    for (patterns, files, want) in [
        ("apps/b", "apps/a/x apps/bb/x b", true),
        ("apps/b", "apps/a/x apps/b/.src/x", false),
        ("./apps/b/ /yarn.lock", "yarn.lock", false),
        ("apps/*/package.json", "apps/a/b/package.json", true),
        ("{apps/b,lib}", "lib/x", false),
        ("*.lock", "apps/a/yarn.lock", true),
        ("**/*.lock", "apps/a/yarn.lock", false),
        ("apps/b !**/*.md", "apps/b/README.md", true),
        ("apps/b !**/*.md apps/b/pages", "apps/b/pages/a.md", false),
        ("!docs", "docs/a.md", true),
        ("!docs", "docs/a.md main.go", false),
        ("apps/b", "", false),
        ("apps/b", &"x ".repeat(MAX_FILES), false),
        ("", "x", false),
        ("a[", "x", false),
    ] {
        assert_eq!(ignores(&words(patterns), &words(files)), want, "{patterns}: {files}");
    }
}

#[test]
fn patterns_that_cannot_match_are_refused() {
    for pattern in
        ["", "!", ".", "/", "../a", "a//b", "a\\b", "a,b", "a[", "{a", "a\0", &"a".repeat(201)]
    {
        assert!(check(&[pattern.to_owned()]).is_err(), "{pattern}");
    }
    assert!(check(&words(&"a ".repeat(51))).is_err());
    assert_eq!(check(&[" a b ".to_owned()]).unwrap(), ["a b"]);
}
