//! TLS handshakes in memory between the configurations of this crate.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kit_clock::{Clock as _, SystemClock, Wall};
use kit_tls::{
    Authority, Identity, Leaf, TlsError, Validity, client_config, client_config_pinned,
    client_config_unverified, roots, server_config,
};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConnection};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn now() -> Wall {
    SystemClock::start().wall()
}

fn valid() -> Validity {
    Validity::starting(now(), YEAR)
}

fn authority() -> Authority {
    Authority::generate("test cluster", valid()).unwrap()
}

/// Runs a handshake, and returns the client's error.
fn handshake(client: Arc<ClientConfig>, server: &Identity, name: &str) -> Result<(), String> {
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(client, name).unwrap();
    let mut server = ServerConnection::new(server_config(server).unwrap()).unwrap();
    while client.is_handshaking() || server.is_handshaking() {
        let (mut there, mut back) = (Vec::new(), Vec::new());
        while client.wants_write() {
            client.write_tls(&mut there).unwrap();
        }
        feed(&there, |bytes| server.read_tls(bytes));
        // The server's error after the client's is ignored.
        drop(server.process_new_packets());
        while server.wants_write() {
            server.write_tls(&mut back).unwrap();
        }
        feed(&back, |bytes| client.read_tls(bytes));
        client.process_new_packets().map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn feed(mut bytes: &[u8], mut read: impl FnMut(&mut &[u8]) -> io::Result<usize>) {
    while !bytes.is_empty() {
        read(&mut bytes).unwrap();
    }
}

#[test]
fn a_client_with_the_root_accepts_only_the_certificates_names() {
    let authority = authority();
    let server =
        authority.issue(&["apps.example", "*.apps.example", "192.0.2.7"], valid()).unwrap();
    let client = client_config(roots(authority.cert_pem()).unwrap());
    for name in ["apps.example", "git.apps.example", "192.0.2.7"] {
        assert_eq!(handshake(client.clone(), &server, name), Ok(()), "{name}");
    }
    for name in ["a.b.apps.example", "other.example", "192.0.2.8"] {
        let error = handshake(client.clone(), &server, name).unwrap_err();
        assert!(error.contains("not valid for name"), "{name}: {error}");
    }
}

#[test]
fn another_authority_is_not_trusted() {
    let server = authority().issue(&["apps.example"], valid()).unwrap();
    let client = client_config(roots(authority().cert_pem()).unwrap());
    assert!(handshake(client, &server, "apps.example").is_err());
}

#[test]
fn an_expired_certificate_is_only_accepted_by_its_pin() {
    let authority = authority();
    let long_ago = Validity::starting(Wall::from_epoch(YEAR), YEAR);
    let server = authority.issue(&["apps.example"], long_ago).unwrap();
    let client = client_config(roots(authority.cert_pem()).unwrap());
    let error = handshake(client, &server, "apps.example").unwrap_err();
    assert!(error.contains("expired"), "{error}");
    assert_eq!(handshake(client_config_pinned(server.pin()), &server, "any.name"), Ok(()));
}

#[test]
fn a_pin_accepts_only_its_certificate() {
    let authority = authority();
    let server = authority.issue(&["apps.example"], valid()).unwrap();
    let other = authority.issue(&["apps.example"], valid()).unwrap();
    assert_eq!(handshake(client_config_pinned(server.pin()), &server, "apps.example"), Ok(()));
    let error = handshake(client_config_pinned(server.pin()), &other, "apps.example").unwrap_err();
    assert!(error.contains("does not match the provided pin"), "{error}");
    assert_eq!(handshake(client_config_unverified(), &other, "apps.example"), Ok(()));
}

#[test]
fn a_pin_does_not_accept_a_certificate_without_its_key() {
    // An attacker can copy the certificate but has another private key.
    let authority = authority();
    let victim = authority.issue(&["apps.example"], valid()).unwrap();
    let thief = authority.issue(&["apps.example"], valid()).unwrap();
    let mixed = rustls::sign::CertifiedKey::new(
        victim.certified_key().cert.clone(),
        thief.certified_key().key.clone(),
    );
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let server = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(mixed)));
    let name = ServerName::try_from("apps.example").unwrap();
    let mut client = ClientConnection::new(client_config_pinned(victim.pin()), name).unwrap();
    let mut server = ServerConnection::new(Arc::new(server)).unwrap();
    let (mut there, mut back) = (Vec::new(), Vec::new());
    client.write_tls(&mut there).unwrap();
    feed(&there, |bytes| server.read_tls(bytes));
    server.process_new_packets().unwrap();
    while server.wants_write() {
        server.write_tls(&mut back).unwrap();
    }
    feed(&back, |bytes| client.read_tls(bytes));
    let error = client.process_new_packets().unwrap_err().to_string();
    assert!(error.contains("BadSignature"), "{error}");
}

#[test]
fn a_stored_authority_can_issue_certificates() {
    let first = authority();
    let again = Authority::from_pem(first.cert_pem(), &first.key_pem()).unwrap();
    let server = again.issue(&["apps.example"], valid()).unwrap();
    let client = client_config(roots(first.cert_pem()).unwrap());
    assert_eq!(handshake(client, &server, "apps.example"), Ok(()));
    let read = Identity::from_pem(server.chain_pem(), server.key_pem()).unwrap();
    assert_eq!(read.pin(), server.pin());
}

#[test]
fn errors_name_the_invalid_part() {
    let authority = authority();
    let a = authority.issue(&["a.example"], valid()).unwrap();
    let b = authority.issue(&["b.example"], valid()).unwrap();
    let damaged = a.chain_pem().replacen("MII", "§§§", 1);
    for (chain, key, want) in [
        (a.chain_pem(), b.key_pem(), "the private key does not belong to the certificate"),
        (
            "",
            a.key_pem(),
            "no certificate found: expected PEM with a line -----BEGIN CERTIFICATE-----",
        ),
        (
            a.chain_pem(),
            "",
            "no private key found: expected PEM with a line -----BEGIN PRIVATE KEY-----",
        ),
        (&damaged, a.key_pem(), "certificate is not valid PEM"),
    ] {
        assert_eq!(Identity::from_pem(chain, key).unwrap_err().to_string(), want);
    }
    for name in ["", "a b", "*.*.x", "x..y", "*"] {
        let error = authority.issue(&[name], valid()).unwrap_err();
        assert!(matches!(error, TlsError::Name { .. }), "{name}: {error}");
    }
    assert!(!format!("{a:?} {authority:?}").contains("PRIVATE"), "debug output contains no keys");
}

#[test]
fn a_chain_is_read_in_all_usual_forms() {
    let authority = authority();
    let server = authority.issue(&["apps.example"], valid()).unwrap();
    let (leaf, key) = (server.chain_pem().replace(authority.cert_pem(), ""), server.key_pem());
    let root = authority.cert_pem();
    let joined = format!("{}{}", leaf.trim(), root.trim());
    let in_one_line = joined.replace('\n', " ");
    for (how, chain, key) in [
        ("as issued", server.chain_pem().to_owned(), key.to_owned()),
        ("no line break between", joined.clone(), key.to_owned()),
        ("Windows' line ends", server.chain_pem().replace('\n', "\r\n"), key.replace('\n', "\r\n")),
        ("the authority first", format!("{root}{leaf}"), key.to_owned()),
        ("twice", format!("{leaf}{root}{leaf}{root}"), key.to_owned()),
        ("all in one line", in_one_line, key.replace('\n', " ")),
        ("escaped", joined.replace('\n', "\\n"), key.replace('\n', "\\n")),
        ("indented", server.chain_pem().replace('\n', "\n    "), key.to_owned()),
        ("with its key", format!("{key}{leaf}{root}"), key.to_owned()),
    ] {
        let read = Identity::from_pem(&chain, &key).unwrap_or_else(|e| panic!("{how}: {e}"));
        assert_eq!(read.certified_key().cert, server.certified_key().cert, "{how}");
        assert!(!read.chain_pem().contains("PRIVATE"), "{how}: the chain contains no key");
        let again = Identity::from_pem(read.chain_pem(), &key).unwrap();
        assert_eq!(again.chain_pem(), read.chain_pem(), "{how}");
        let client = client_config(roots(root).unwrap());
        assert_eq!(handshake(client, &read, "apps.example"), Ok(()), "{how}");
    }
}

#[test]
fn an_encrypted_key_has_its_own_error() {
    let server = authority().issue(&["apps.example"], valid()).unwrap();
    for key in [
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIB\n-----END ENCRYPTED PRIVATE KEY-----\n",
        "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nMIIB\n\
         -----END RSA PRIVATE KEY-----\n",
    ] {
        let error = Identity::from_pem(server.chain_pem(), key).unwrap_err();
        assert!(matches!(error, TlsError::EncryptedKey), "{error}");
    }
}

#[test]
fn names_and_dates_of_a_certificate_are_read() {
    let validity = Validity::starting(Wall::from_epoch(YEAR), YEAR);
    let names = ["shop.example", "*.shop.example", "192.0.2.7"];
    let server = authority().issue(&names, validity).unwrap();
    let leaf = Leaf::from_pem(server.chain_pem()).unwrap();
    assert_eq!(leaf.names, names);
    assert_eq!(leaf.not_after, Wall::from_epoch(YEAR * 2));
    for (domain, covered) in [
        ("shop.example", true),
        ("Shop.example", true),
        ("www.shop.example", true),
        ("*.shop.example", true),
        ("a.b.shop.example", false),
        ("*.example", false),
        ("other.example", false),
        ("192.0.2.7", true),
        ("*", true),
    ] {
        assert_eq!(leaf.covers(domain), covered, "{domain}");
    }
}

#[test]
fn a_long_lived_certificate_is_exempt_from_apples_limit() {
    const JULY_2019: Duration = Duration::from_secs(1_561_939_200);
    let (now, name) = (now(), "dashboard.a.test");
    let validity = Validity::long_lived(now, YEAR * 5);
    let authority = Authority::generate("test cluster", validity).unwrap();
    let identity = authority.issue(&["*.a.test"], validity).unwrap();
    let leaf = Leaf::from_pem(identity.chain_pem()).unwrap();
    assert!(leaf.not_before.since_epoch() < JULY_2019);
    assert_eq!(leaf.not_after.since_epoch().as_secs(), (now.since_epoch() + YEAR * 5).as_secs());
    handshake(client_config(roots(authority.cert_pem()).unwrap()), &identity, name).unwrap();
    handshake(client_config_pinned(identity.pin()), &identity, name).unwrap();
}
