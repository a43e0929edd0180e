//! Tests of `commands::key`.

use cli::internals::key::require_public;

#[test]
fn only_public_keys_are_sent() {
    require_public("f", "# laptop\r\n\r\nssh-ed25519\tAAAAC3Nz\tada\r\n").unwrap();
    for (text, expected) in [
        ("PuTTY-User-Key-File-3: ssh-ed25519\nAAAAC3Nz\n", "is a private key"),
        ("-----BEGIN OPENSSH PRIVATE KEY-----\n", "is a private key"),
        ("ssh-ed25519 AAAAC3Nz\nPASSWORD=secret\n", "is not a public key"),
    ] {
        assert!(require_public("f", text).unwrap_err().to_string().contains(expected), "{text}");
    }
}
