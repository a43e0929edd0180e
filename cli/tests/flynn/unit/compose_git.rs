//! Tests of `commands::compose::git`.

use cli::internals::compose_git::repository_name;

#[test]
fn project_is_named_after_the_repository() {
    for url in ["https://a.test/me/shop.git#fix/1", "git@a.test:shop", "https://a.test/shop/\n"] {
        assert_eq!(repository_name(url), "shop", "{url}");
    }
    assert_eq!(repository_name("https://me:secret@a.test"), "");
}
