//! Tests of `commands::route::key_pair`.

use cli::internals::route_key_pair::sections;

#[test]
fn stdin_may_hold_both_in_any_order() {
    let text = "-----BEGIN RSA PRIVATE KEY-----\nk\n-----END RSA PRIVATE KEY-----\n\
                -----BEGIN CERTIFICATE-----\na\n-----END CERTIFICATE-----\nnoise\n\
                -----BEGIN CERTIFICATE-----\nb\n-----END CERTIFICATE-----\n";
    let certificates = sections(text, "CERTIFICATE");
    assert!(
        certificates.contains("\na\n")
            && certificates.contains("\nb\n")
            && !certificates.contains("noise")
    );
    assert_eq!(sections(text, "PRIVATE KEY").lines().count(), 3);
}
