//! Unit tests of `identity::accounts::input`.

use chrono::{TimeDelta, Utc};
use controller::internals::account_input::{
    MAX_EMAIL, MAX_TEAM_NAME, email, expiry, team_name, token_name,
};

#[test]
fn addresses_and_names_are_validated() {
    assert_eq!(email("Dev+ci@Example.com").unwrap(), "dev+ci@example.com");
    let long = format!("{}@example.com", "a".repeat(MAX_EMAIL));
    for text in ["", "dev", "@a", "a@", "a@b@c", "a b@c", "a@b.", "a\0@b", "d\u{435}v@a", &long] {
        assert!(email(text).is_err(), "{text:?}");
    }
    assert!(token_name("ci: shop/main").is_ok());
    for name in ["", " ", "a\nb", "\u{1b}[2J", "ci) admin@example.com (token x"] {
        assert!(token_name(name).is_err(), "{name:?}");
    }
    assert!(team_name("shop-2").is_ok());
    for name in ["", "-a", "a--b", "Shop", "a/b", &"a".repeat(MAX_TEAM_NAME + 1)] {
        assert!(team_name(name).is_err(), "{name:?}");
    }
}

#[test]
fn lifetimes_are_bounded() {
    let day = TimeDelta::days(1);
    assert!(expiry(86_400, day).unwrap() > Utc::now());
    for seconds in [0, 86_401, u64::MAX / 2, u64::MAX] {
        assert!(expiry(seconds, day).is_err(), "{seconds}");
    }
}
