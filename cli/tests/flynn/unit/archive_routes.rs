//! Tests of `commands::archive::routes`.

use std::time::Duration;

use cli::internals::archive_routes::remove_shared_keys;
use serde_json::json;

#[test]
fn an_export_lacks_the_key_of_an_automatic_wildcard() {
    let start = kit_clock::Wall::from_epoch(Duration::from_secs(86_400));
    let validity = kit_tls::Validity::starting(start, Duration::from_secs(60));
    let authority = kit_tls::Authority::generate("test", validity).unwrap();
    for (name, issued, key) in [("*.a.io", true, ""), ("*.a.io", false, "K"), ("a.io", true, "K")] {
        let identity = authority.issue(&[name], validity).unwrap();
        let certificate = json!({ "cert": identity.chain_pem(), "key": "K" });
        let mut routes =
            json!([{ "certificate": certificate, "managed_certificate": { "issued": issued } }]);
        remove_shared_keys(&mut routes);
        assert_eq!(routes[0]["certificate"]["key"], key, "{name}");
    }
}
