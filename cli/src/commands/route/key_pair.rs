//! The certificate and key of a route, from files or both from stdin.

use controller_api::Certificate;

use crate::context::Context;
use crate::error::Error;
use crate::pem_file;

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
            (Some(file), None) | (None, Some(file)) => {
                // A PFX file contains both, so its user has no second file.
                if file != "-"
                    && let Ok(bytes) = context.read_bytes(file)
                {
                    pem_file::refuse_other_format(file, &bytes)?;
                }
                return Err(Error::msg(
                    "both the TLS certificate and its private key are required",
                ));
            }
        };
        let uses_stdin = certificate == "-" || key == "-";
        let stdin = if uses_stdin { pem_file::read("-", context)? } else { String::new() };
        let mut read = |file: &str, label: &str| {
            if file == "-" { Ok(sections(&stdin, label)) } else { pem_file::read(file, context) }
        };
        let certificate = read(certificate, "CERTIFICATE")?;
        let key = read(key, "PRIVATE KEY")?;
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
