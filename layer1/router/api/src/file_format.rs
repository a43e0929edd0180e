//! Recognizes certificate and key files that are not PEM, so that errors can say how to convert them.

use std::fmt;

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const OBJECT_ID: u8 = 0x06;
/// The object ID of PKCS #7 signed data, as it appears from the ninth character of such a file in base64.
const SIGNED_DATA: &str = "KoZIhvcNAQcC";

/// A format that CAs and other servers export, and that routes do not accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsupportedFormat {
    Pkcs12,
    Pkcs7Pem,
    Pkcs7Der,
    DerCertificate,
    DerKey,
}

impl UnsupportedFormat {
    /// The format of a file, by its content: extensions such as `.cer` stand for several formats.
    pub fn detect(file: &[u8]) -> Option<Self> {
        Self::detect_binary(file).or_else(|| is_pkcs7_text(file).then_some(Self::Pkcs7Pem))
    }

    /// Each of these is an ASN.1 sequence, and differs from the others in its first element.
    fn detect_binary(file: &[u8]) -> Option<Self> {
        match sequence_content(file)? {
            [INTEGER, 1, 3, ..] => Some(Self::Pkcs12),
            [INTEGER, 1, 0 | 1, ..] => Some(Self::DerKey),
            [OBJECT_ID, ..] => Some(Self::Pkcs7Der),
            first => match sequence_content(first)? {
                // The encryption algorithm of a key.
                [OBJECT_ID, ..] => Some(Self::DerKey),
                // A certificate's version, or else its serial number.
                [0xA0 | INTEGER, ..] => Some(Self::DerCertificate),
                _ => None,
            },
        }
    }

    /// The command that converts `file` to PEM. It must be quoted for a shell.
    pub fn conversion(self, file: &str) -> String {
        match self {
            Self::Pkcs12 => format!("openssl pkcs12 -in {file} -nodes -out chain-and-key.pem"),
            Self::Pkcs7Pem => format!("openssl pkcs7 -in {file} -print_certs -out chain.pem"),
            Self::Pkcs7Der => {
                format!("openssl pkcs7 -inform DER -in {file} -print_certs -out chain.pem")
            }
            Self::DerCertificate => format!("openssl x509 -inform DER -in {file} -out cert.pem"),
            Self::DerKey => format!("openssl pkey -inform DER -in {file} -out key.pem"),
        }
    }
}

impl fmt::Display for UnsupportedFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pkcs12 => "a PKCS #12 (PFX) archive",
            Self::Pkcs7Pem | Self::Pkcs7Der => "a PKCS #7 (.p7b) bundle",
            Self::DerCertificate => "a certificate in DER format",
            Self::DerKey => "a private key in DER format",
        })
    }
}

/// What follows the tag and the length of an ASN.1 sequence. The length has at most four more bytes: in a pasted file, its
/// first byte has become a replacement character, which would otherwise skip into the random bytes of a key.
fn sequence_content(bytes: &[u8]) -> Option<&[u8]> {
    let [SEQUENCE, length @ ..=0x84, rest @ ..] = bytes else { return None };
    rest.get(usize::from(length.saturating_sub(0x80))..)
}

/// The label does not decide, because Windows gives such bundles the label `CERTIFICATE`.
fn is_pkcs7_text(file: &[u8]) -> bool {
    let text = String::from_utf8_lossy(file);
    let body = text.split_once("-----BEGIN ").and_then(|(_, rest)| rest.split_once("-----"));
    let content = body.and_then(|(_, body)| body.trim_start().get(8..));
    content.is_some_and(|content| content.starts_with(SIGNED_DATA))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_file_that_was_converted_to_text_has_no_format() {
        // A certificate's header, followed by bytes that resemble a PKCS #7 bundle at any offset.
        let file =
            [&[SEQUENCE, 0x82, 1, 0, SEQUENCE, 0x81, 0xB0, 0xA0][..], &[OBJECT_ID; 252]].concat();
        assert_eq!(UnsupportedFormat::detect(&file), Some(UnsupportedFormat::DerCertificate));
        assert_eq!(UnsupportedFormat::detect(String::from_utf8_lossy(&file).as_bytes()), None);
    }
}
