//! Unit tests of `restart_after`.

use controller_api::Release;
use controller_api::internals::key;
use serde_json::json;

#[test]
fn only_new_and_changed_checks_get_the_default() {
    let release = |kind: &str, setting: Option<&str>| -> Release {
        let web = json!({"ports": [{"service": {"check": {"type": kind}}}]});
        let mut release: Release =
            serde_json::from_value(json!({"processes": {"web": web}})).unwrap();
        release.meta.extend(setting.map(|setting| (key("web"), setting.to_owned())));
        release
    };
    for (before, after, setting, want) in [
        ("tcp", "http", None, Some("60")),
        ("tcp", "command", None, Some("60")),
        ("http", "https", None, Some("60")),
        ("http", "http", None, None),
        ("", "tcp", None, None),
        ("http", "command", Some("0"), Some("0")),
        ("tcp", "tcp", Some("5"), Some("5")),
        ("http", "tcp", Some("5"), None),
    ] {
        let mut new = release(after, setting);
        new.default_restart_after(&release(before, setting));
        assert_eq!(new.meta.get(&key("web")).map(String::as_str), want, "{before} {after}");
    }
}
