//! Tests of `commands::account::link`.

use cli::internals::account_link::{Link, format};
use cli::internals::rc::Cluster;

#[test]
fn links_are_parsed() {
    let zeros = "A".repeat(39);
    let link =
        Link::parse(&format!("https://controller.a.test:8443/invite#c-1&pin=a%2Bb%2F{zeros}%3D"));
    let Link { controller_url, code, pin } = link.unwrap().unwrap();
    assert_eq!(controller_url, "https://controller.a.test:8443");
    assert_eq!((code.as_str(), pin), ("c-1", Some(format!("a+b/{zeros}="))));
    for text in ["a.test", "https://controller.a.test", "https://invite.a.test", "a@b.test"] {
        assert!(Link::parse(text).unwrap().is_none(), "{text}");
    }
    for text in ["https://controller.a.test/invite", "https://controller.a.test/invite#&pin=a"] {
        assert!(Link::parse(text).is_err(), "{text}");
    }
}

#[test]
fn links_point_to_the_dashboard_if_its_url_implies_the_controller() {
    let at = "2030-01-01T00:00:00Z";
    let invitation = serde_json::json!({
        "id": "i", "email": "a@b", "invited_by": "", "created_at": at, "expires_at": at,
    });
    let url = "https://dashboard.a.test:8443/invite#c";
    let issued = serde_json::json!({"invitation": invitation, "code": "c", "url": url});
    let issued = serde_json::from_value(issued).unwrap();
    for (controller, want) in [
        ("https://controller.a.test:8443", url),
        ("https://controller.a.test", "https://controller.a.test/invite#c"),
    ] {
        let cluster = Cluster { controller_url: controller.to_owned(), ..Cluster::default() };
        assert_eq!(format(&cluster, &issued), want);
        assert_eq!(Link::parse(want).unwrap().unwrap().controller_url, controller);
    }
}
