//! Unit tests of `config::certificates`.

use controller::internals::certificate_settings::PREVIEW_BUDGET;
use controller::{CertificateSettings, CertificateSettingsError};

fn read(directory: Option<&str>, cluster: &str) -> Option<CertificateSettings> {
    let get = |name: &str| match name {
        "ACME_DIRECTORY" => directory.map(str::to_owned),
        "ACME_CONTACT" => Some("a@b.io, c@d.io".to_owned()),
        _ => None,
    };
    CertificateSettings::from_env(get, Some(cluster)).unwrap()
}

#[test]
fn only_clusters_with_a_public_domain_order_by_default() {
    let default = read(None, "flynn.io").unwrap();
    assert_eq!((default.directory.as_str(), default.contact.len()), (acme::LETS_ENCRYPT, 2));
    assert!(default.covers("shop.flynn.io") && !default.covers("shop.test"));
    assert!(!default.covers("*.flynn.io") && !default.covers("*"));
    let by_dns = CertificateSettings { dns_hook: Some("http://hook".to_owned()), ..default };
    assert!(by_dns.covers("*.flynn.io") && !by_dns.covers("*.test") && !by_dns.covers("*"));
    for (directory, cluster) in [
        (None, "flynn.localhost"),
        (None, "flynn.test"),
        (None, "flynn.example.com"),
        (Some("off"), "flynn.io"),
    ] {
        assert!(read(directory, cluster).is_none(), "{directory:?} {cluster}");
    }
}

#[test]
fn an_external_account_needs_an_id_and_a_base64_key() {
    let read = |id: Option<&str>, key: Option<&str>| {
        let get = |name: &str| match name {
            "ACME_EAB_KID" => id.map(str::to_owned),
            "ACME_EAB_HMAC_KEY" => key.map(str::to_owned),
            _ => None,
        };
        CertificateSettings::from_env(get, Some("flynn.io"))
    };
    assert!(read(Some("id"), Some("a2V5")).unwrap().unwrap().external_account.is_some());
    for (id, key) in [(Some("id"), None), (None, Some("a2V5")), (Some("id"), Some("!"))] {
        assert_eq!(read(id, key).unwrap_err(), CertificateSettingsError::ExternalAccount);
    }
}

#[test]
fn previews_have_a_budget_with_a_public_authority() {
    assert_eq!(read(None, "flynn.io").unwrap().preview_budget, Some(PREVIEW_BUDGET));
    assert_eq!(read(Some("http://10.0.0.2/directory"), "a.test").unwrap().preview_budget, None);
    let with = |budget: &str| {
        let get = |name: &str| (name == "ACME_PREVIEW_BUDGET").then(|| budget.to_owned());
        CertificateSettings::from_env(get, Some("flynn.io"))
    };
    assert_eq!(with("0").unwrap().unwrap().preview_budget, Some(0));
    assert!(with("many").unwrap_err().to_string().contains("ACME_PREVIEW_BUDGET"));
}

#[test]
fn an_own_authority_issues_for_private_names() {
    let own = read(Some("http://10.0.0.2/directory"), "flynn.localhost").unwrap();
    assert!(own.covers("shop.test") && !own.covers("shop.flynn.localhost"));
    let public = read(Some("https://acme.zerossl.com/v2/DV90"), "flynn.localhost").unwrap();
    assert!(public.covers("shop.flynn.io") && !public.covers("shop.test"));
    let error = CertificateSettings::from_env(|_| Some("yes".to_owned()), None).unwrap_err();
    assert!(error.to_string().contains("\"yes\""), "{error}");
}
