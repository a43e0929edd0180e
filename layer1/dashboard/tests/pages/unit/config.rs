//! Tests of `config`.

use dashboard::internals::config::origin;

#[test]
fn a_former_origin_counts_only_at_its_own_host() {
    let config = dashboard::Config::from_env(|name| match name {
        "DASHBOARD_URL" => Some("https://d.new.test".to_owned()),
        "FORMER_DOMAIN_2" => Some("old.test".to_owned()),
        "FORMER_DASHBOARD_URL_2" => Some("https://d.old.test:8443/".to_owned()),
        "FORMER_DASHBOARD_URL_3" => Some("https://d.retired.test".to_owned()),
        _ => None,
    });
    let config = config.unwrap();
    assert_eq!(config.origin_at("d.old.test:8443"), "https://d.old.test:8443");
    for host in ["d.new.test", "d.old.test", "d.retired.test", ""] {
        assert_eq!(config.origin_at(host), "https://d.new.test");
    }
}

#[test]
fn the_origin_is_written_as_browsers_send_it() {
    for (url, want) in [
        ("https://Dashboard.Example.com:443/", Some("https://dashboard.example.com")),
        ("https://dashboard.example.com:8443", Some("https://dashboard.example.com:8443")),
        ("https://example.com/dashboard", None),
        ("dashboard.example.com", None),
        ("", None),
    ] {
        assert_eq!(origin(url).as_deref(), want, "{url}");
    }
}
