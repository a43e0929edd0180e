//! Tests of `commands::route::domain`.

use cli::internals::route_domain::parse;

#[test]
fn domain_and_path_are_split() {
    for (text, domain, path) in [
        ("shop.test", "shop.test", ""),
        ("shop.test/blog", "shop.test", "/blog"),
        ("*.shop.test", "*.shop.test", ""),
        ("*", "*", ""),
        ("bücher.test", "bücher.test", ""),
    ] {
        assert_eq!(parse(text).unwrap(), (domain, path.to_owned()), "{text}");
    }
}

#[test]
fn invalid_domains_get_a_corrected_command() {
    for (text, right) in [
        ("https://shop.test/", "shop.test"),
        ("http://shop.test/blog", "shop.test/blog"),
        ("shop.test:8080", "shop.test"),
        ("shop 2.test", "shop2.test"),
        ("a.*.test", "'*.test'"),
        ("shop*.test", "'*.test'"),
        ("/blog", "shop.example.com"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.ends_with(&format!("flynn route add {right}")), "{error}");
    }
}
