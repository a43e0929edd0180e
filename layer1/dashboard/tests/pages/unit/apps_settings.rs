//! Tests of `pages::apps::settings`.

use controller_api::HealthCheck;
use dashboard::internals::action::Fields;
use dashboard::internals::apps_settings::edit_check;

#[test]
fn only_clearing_its_path_removes_a_check() {
    let edit = |kind: &str, path: &str, form: &str| {
        let current =
            HealthCheck { kind: kind.into(), path: path.into(), ..HealthCheck::default() };
        edit_check(current, &Fields::decode(form.as_bytes()).unwrap())
    };
    assert!(edit("http", "/up", "path=").unwrap().is_none());
    let slow = edit("http", "/up", "path=/up&timeout=30").unwrap().unwrap();
    assert_eq!(slow.timeout.duration().as_secs(), 30);
    for kind in ["command", "tcp"] {
        assert_eq!(edit(kind, "", "path=&interval=5").unwrap_err().field_name(), Some("path"));
        assert_eq!(edit(kind, "", "path=/up&status=204").unwrap().unwrap().status, 204);
    }
}
