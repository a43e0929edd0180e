//! Unit tests of `service`.

use controller_api::{free_service_name, service_name};

#[test]
fn two_apps_whose_names_run_together_can_be_told_apart() {
    assert_eq!(service_name("a", "b-web"), service_name("a-b", "web"));
    assert_ne!(free_service_name("a", "b-web"), free_service_name("a-b", "web"));
}
