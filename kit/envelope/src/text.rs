//! The stored form of texts and bytes: `$flynn-encrypted$KEY_ID$DATA`. A plain value that starts with the prefix gets
//! it a second time, so that it is never taken for a ciphertext.

use crate::Ciphertext;
use crate::keys::ID_LENGTH;

pub const PREFIX: &str = "$flynn-encrypted$";

/// The meaning of stored bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum Stored<'a> {
    Plain(&'a [u8]),
    Encrypted(Ciphertext),
}

/// The stored form of an encrypted value.
pub fn format(ciphertext: &Ciphertext) -> String {
    format!("{PREFIX}{}${}", ciphertext.key_id, ciphertext.data)
}

/// The stored form of a plain value.
pub fn escape(plain: &[u8]) -> Vec<u8> {
    let escape = if plain.starts_with(PREFIX.as_bytes()) { PREFIX } else { "" };
    [escape.as_bytes(), plain].concat()
}

pub fn parse(stored: &[u8]) -> Stored<'_> {
    let Some(rest) = stored.strip_prefix(PREFIX.as_bytes()) else { return Stored::Plain(stored) };
    if rest.starts_with(PREFIX.as_bytes()) {
        return Stored::Plain(rest);
    }
    match std::str::from_utf8(rest).ok().and_then(|rest| rest.split_once('$')) {
        Some((id, data)) if id.len() == ID_LENGTH => {
            Stored::Encrypted(Ciphertext { key_id: id.to_owned(), data: data.to_owned() })
        }
        Some(_) | None => Stored::Plain(stored),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DataKey;

    #[test]
    fn a_pasted_ciphertext_stays_text() {
        let ciphertext = DataKey::generate().unwrap().encrypt("", b"secret").unwrap();
        let stored = format(&ciphertext);
        assert_eq!(parse(stored.as_bytes()), Stored::Encrypted(ciphertext));
        for text in ["", "text", PREFIX, &PREFIX.repeat(2), &stored] {
            assert_eq!(parse(&escape(text.as_bytes())), Stored::Plain(text.as_bytes()));
        }
    }
}
