//! Tests of `image::registry::challenge`.

use cli::internals::image_registry_challenge::Challenge;

#[test]
fn challenges_are_read() {
    let bearer = |realm: &str, service: &str| {
        Some(Challenge::Bearer { realm: realm.to_owned(), service: service.to_owned() })
    };
    for (text, want) in [
        ("Basic realm=\"Registry\"", Some(Challenge::Basic)),
        ("basic", Some(Challenge::Basic)),
        (
            r#"Bearer realm="https://a/token",scope="repository:x:pull,push", service="reg""#,
            bearer("https://a/token", "reg"),
        ),
        ("Bearer realm=https://a/token,service=reg", bearer("https://a/token", "reg")),
        (r#"Bearer realm="https://a/token""#, bearer("https://a/token", "")),
        (r#"Bearer realm="https://a"#, None),
        ("Bearer service=\"reg\"", None),
        ("Negotiate", None),
    ] {
        assert_eq!(Challenge::parse(text), want, "{text}");
    }
}
