//! Unit tests of `git_location`.

use controller_api::GitLocation;

fn parse(text: &str, reference: &str, directory: &str) -> String {
    match GitLocation::parse(text, reference, directory) {
        Ok(found) => format!("{} {}", found.git.location(), found.directory),
        Err(conflict) => conflict.to_string(),
    }
}

#[test]
fn pages_are_split() {
    for (page, want) in [
        ("h/a/b/tree/main/", "h/a/b#main "),
        ("h/a/b/tree/main/apps/my%20site#readme", "h/a/b#main apps/my site"),
        ("h/a/b/blob/v1/api/Dockerfile#L3", "h/a/b#v1 api"),
        ("h/a/b/c/-/tree/main/web?ref_type=heads", "h/a/b/c#main web"),
        ("h/a/b/-/merge_requests", "h/a/b "),
        ("me:token@h:3000/a/b/src/branch/dev/x", "me:token@h:3000/a/b#dev x"),
        ("bitbucket.org/a/b/src/master/x/", "bitbucket.org/a/b#master x"),
    ] {
        assert_eq!(parse(&format!("https://{page}"), "", ""), format!("https://{want}"));
    }
}

#[test]
fn clone_urls_stay_as_they_are() {
    for path in ["a/b", "a/tree", "git/a/tree/", "a/b/tree/c.git", "a/b/src/c", "a/b/_git/c#x"] {
        assert_eq!(parse(&format!("https://h/{path}"), "", ""), format!("https://h/{path} "));
    }
    assert_eq!(parse("ssh://h/a/b/tree/main", "", "x"), "ssh://h/a/b/tree/main x");
}

#[test]
fn separate_fields_complete_the_url_and_never_override_it() {
    let page = "https://h/a/b/tree/fix/login/web";
    assert_eq!(parse(page, "fix/login", ""), "https://h/a/b#fix/login web");
    assert_eq!(parse("https://h/a/b/tree/main", "", "api"), "https://h/a/b#main api");
    assert!(parse(page, "f", "").starts_with("the URL has the reference \"fix\", but \"f\""));
    assert!(parse(page, "", "api").starts_with("the URL has the directory \"login/web\""));
}
