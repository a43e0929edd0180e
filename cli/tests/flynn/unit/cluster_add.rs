//! Tests of `commands::cluster::add`.

use cli::internals::cluster_add::{Args, quoted};

use super::parse_args;

#[test]
fn urls_follow_from_the_domain_or_the_controllers_url() {
    let args = |domain: &str| parse_args::<Args>(&["x", domain, "k"]);
    for domain in ["foo.test:8443", "https://controller.foo.test:8443"] {
        let cluster = args(domain).into_cluster();
        assert_eq!(cluster.controller_url, "https://controller.foo.test:8443");
        assert_eq!(cluster.git_url, "https://git.foo.test:8443");
        assert_eq!(cluster.image_url, "https://images.foo.test:8443");
    }
    let no_git: Args = parse_args(&["--no-git", "x", "foo.test", "k"]);
    assert_eq!(no_git.into_cluster().git_url, "");
}

#[test]
fn helper_path_is_shell_quoted() {
    assert_eq!(quoted("/usr/bin/flynn".as_ref()), "/usr/bin/flynn");
    assert_eq!(quoted("/home/a b/it's".as_ref()), r#"!"/home/a b/it's""#);
}
