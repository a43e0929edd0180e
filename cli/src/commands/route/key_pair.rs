//! The certificate and key of a route, from files or both from stdin.

use controller_api::Certificate;

use crate::context::Context;
use crate::error::Error;

/// `-c` and `-k`: both or none.
#[derive(Debug, clap::Args)]
pub(super) struct Files {
    /// PEM file with the certificate and its chain; `-` for stdin
    #[arg(short = 'c', long)]
    tls_cert: Option<String>,
    /// PEM file with the private key; `-` for stdin
    #[arg(short = 'k', long)]
    tls_key: Option<String>,
}

impl Files {
    pub(super) fn read(&self, context: &mut Context<'_>) -> Result<Option<Certificate>, Error> {
        let (certificate, key) = match (self.tls_cert.as_deref(), self.tls_key.as_deref()) {
            (None, None) => return Ok(None),
            (Some(certificate), Some(key)) => (certificate, key),
            (Some(_), None) | (None, Some(_)) => {
                return Err(Error::verbatim(
                    "Both the TLS certificate AND private key need to be specified",
                ));
            }
        };
        let mut stdin = String::new();
        if certificate == "-" || key == "-" {
            let read = std::io::Read::read_to_string(&mut context.streams.input, &mut stdin);
            read.map_err(Error::io("could not read the certificate and key"))?;
        }
        let mut read = |file: &str, label: &str| {
            if file == "-" { Ok(sections(&stdin, label)) } else { context.read_text(file) }
        };
        let (certificate, key) = (read(certificate, "CERTIFICATE")?, read(key, "PRIVATE KEY")?);
        Ok(Some(Certificate::new(&certificate, &key)))
    }
}

/// The PEM sections whose label ends with `label`.
pub fn sections(text: &str, label: &str) -> String {
    let (mut found, mut inside) = (String::new(), false);
    for line in text.lines() {
        inside |= line.starts_with("-----BEGIN ") && line.ends_with(&format!("{label}-----"));
        if inside {
            found.push_str(line);
            found.push('\n');
        }
        inside &= !line.starts_with("-----END ");
    }
    found
}
