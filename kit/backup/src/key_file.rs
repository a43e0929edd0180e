//! The copy of a repository's password that is stored in the repository's directory.

use std::io::{self, Write as _};

use crate::age::{self, Encryptor, Identity, Recipient};

/// The password in plain text, for a schedule without encryption.
pub const KEY_FILE: &str = "flynn-key";
/// The password, encrypted to the schedule's recipients.
pub const ENCRYPTED_KEY_FILE: &str = "flynn-key.age";

/// The name and the content of the key file. Its plaintext is valid for `restic --password-file`.
pub fn key_file(password: &str, recipients: &[Recipient]) -> io::Result<(&'static str, Vec<u8>)> {
    let line = format!("{password}\n").into_bytes();
    if recipients.is_empty() {
        return Ok((KEY_FILE, line));
    }
    let mut encryptor = Encryptor::new(recipients, Vec::new())?;
    encryptor.write_all(&line)?;
    Ok((ENCRYPTED_KEY_FILE, encryptor.finish()?))
}

/// The password in either key file. The error is of the kind `InvalidData` if no identity opens it.
pub fn parse_key_file(content: &[u8], identities: &[Identity]) -> io::Result<String> {
    let mut plain = Vec::new();
    if content.starts_with(age::MAGIC) {
        age::decrypt(identities, content, &mut plain)?;
    } else {
        plain.extend_from_slice(content);
    }
    let password = std::str::from_utf8(&plain).ok().map(str::trim).filter(|it| !it.is_empty());
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the key file is damaged");
    password.map(str::to_owned).ok_or_else(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recipient_reads_an_encrypted_key_file() {
        let password = kit_repository::generate_password();
        let identities = [Identity::generate(), Identity::generate()];
        let (name, content) = key_file(&password, &[identities[0].recipient()]).unwrap();
        assert_eq!(name, "flynn-key.age");
        assert_eq!(parse_key_file(&content, &identities).unwrap(), password);
        let refused = parse_key_file(&content, &identities[1..]).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData);

        let (name, content) = key_file(&password, &[]).unwrap();
        assert_eq!(name, "flynn-key");
        assert_eq!(parse_key_file(&content, &[]).unwrap(), password);
    }
}
