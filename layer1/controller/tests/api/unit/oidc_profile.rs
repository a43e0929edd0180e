//! Unit tests of `integrations::oidc::profile`.

use controller::internals::oidc_profile::{GOOGLE, merge, read};
use controller::internals::oidc_token::Claims;
use controller_api::SsoSettings;
use serde_json::{Value, json};

fn claims(mut value: Value) -> Claims {
    value["sub"] = json!("1");
    serde_json::from_value(value).unwrap()
}

#[test]
fn the_forms_of_providers_are_read() {
    let groups_claim = Some("realm_access.roles".to_owned());
    let google = SsoSettings { issuer: GOOGLE.to_owned(), groups_claim, ..Default::default() };
    let profile = |value: Value| read(&google, &claims(value)).unwrap().0.profile;
    assert_eq!(profile(json!({"realm_access": {"roles": ["a", "b"]}})).groups, ["a", "b"]);
    assert_eq!(profile(json!({"realm_access.roles": "a"})).groups, ["a"]);
    let mut user = json!({"email": "A@Example.com", "email_verified": "true"});
    assert_eq!(profile(user.clone()).domain, None);
    user["hd"] = json!("example.com");
    assert_eq!(profile(user).domain.as_deref(), Some("example.com"));
}

#[test]
fn userinfo_does_not_verify_another_address() {
    let mut token = claims(json!({"email": "a@example.com"}));
    merge(&mut token, claims(json!({"email": "a@b.test", "email_verified": true}))).unwrap();
    assert_eq!(token, claims(json!({"email": "a@example.com"})));
    assert!(merge(&mut token, Claims::new()).is_err());
}
