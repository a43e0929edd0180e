//! Unit tests of `apps::names`.

use controller::internals::app_names::random;
use controller::internals::check::app_name;
use controller::internals::check_body::object;

#[test]
fn generated_names_are_names_of_apps() {
    for _ in 0..200 {
        let name = random();
        let body = serde_json::json!({ "name": name });
        let body = object(body).unwrap();
        assert!(app_name(&body).is_ok(), "{name}");
    }
}
