//! Unit tests of `apps::services::namespace`.

use controller::internals::service_namespace::contains;
use controller_api::App;

#[test]
fn an_app_has_the_services_that_are_named_after_it() {
    let app = App { former_names: vec!["flynn".to_owned()], ..App::named("shop") };
    for service in ["shop", "shop-web", "shop--api-web", "shop-api-web", "flynn-web"] {
        assert!(contains(&app, service), "{service}");
    }
    for service in ["", "shops", "other-web", "shop-api--web", "flynn-host", "logaggregator"] {
        assert!(!contains(&app, service), "{service}");
    }
}
