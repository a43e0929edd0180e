//! Unit tests of `identity::accounts::attempts`.

use controller::internals::login_attempts::{forwarded_for, network};
use http::HeaderMap;

#[test]
fn only_the_router_and_its_trusted_proxy_name_the_client() {
    for (lines, expected) in [
        (&[][..], None),
        (&["192.0.2.1"], Some("192.0.2.1")),
        (&["203.0.113.9, 192.0.2.1, 10.0.0.1"], Some("192.0.2.1")),
        (&["203.0.113.9", "192.0.2.1", "10.0.0.1"], Some("192.0.2.1")),
        (&["203.0.113.9, unknown, 10.0.0.1"], Some("10.0.0.1")),
        (&["::ffff:192.0.2.1"], Some("192.0.2.1")),
        (&["2001:db8:1:2:3:4:5:6"], Some("2001:db8:1:2::/64")),
    ] {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", line.parse().unwrap());
        }
        assert_eq!(forwarded_for(&headers).map(network).as_deref(), expected, "{lines:?}");
    }
}
