//! The cluster's certificate: provided by the operator, or issued by a newly generated CA.

use std::time::Duration;

use kit_clock::{Clock as _, SystemClock};
use kit_tls::{Authority, Identity, Validity};
use serde::{Deserialize, Serialize};

use super::{ActionError, Context};
use crate::steps::CertificateSpec;

/// Renewal is an operator's decision, because clients pin the certificate.
const VALID_FOR: Duration = Duration::from_secs(5 * 365 * 24 * 3600);

/// The result that later steps read. The key is a secret.
#[derive(Serialize, Deserialize)]
struct Certificate {
    #[serde(rename = "CACert")]
    ca_cert: String,
    #[serde(rename = "Cert")]
    cert: String,
    #[serde(rename = "PrivateKey")]
    private_key: String,
    #[serde(rename = "Pin")]
    pin: String,
}

/// Creates a certificate unless an interrupted run already did, and returns its pin.
pub(super) fn generate(
    spec: &CertificateSpec,
    context: &mut Context<'_>,
) -> Result<String, ActionError> {
    let certificate = match context.record.data::<Certificate>(context.step)? {
        Some(certificate) => certificate,
        None => {
            let certificate = given_or_new(spec, context)?;
            context.record.store(context.step, &certificate)?;
            certificate
        }
    };
    Ok(format!("pin: {}", certificate.pin))
}

fn given_or_new(spec: &CertificateSpec, context: &Context<'_>) -> Result<Certificate, ActionError> {
    let ca_cert = context.resolve(&spec.ca_cert)?;
    let (cert, key) = (context.resolve(&spec.cert)?, context.resolve(&spec.key)?);
    if [&ca_cert, &cert, &key].iter().all(|text| !text.is_empty()) {
        return Ok(to_record(ca_cert, &Identity::from_pem(&cert, &key)?));
    }
    let validity = Validity::long_lived(SystemClock::start().wall(), VALID_FOR);
    let authority = Authority::generate("Flynn", validity)?;
    let hosts: Vec<_> =
        spec.hosts.iter().map(|host| context.resolve(host)).collect::<Result<_, _>>()?;
    let names: Vec<_> = hosts.iter().map(String::as_str).collect();
    let identity = authority.issue(&names, validity)?;
    Ok(to_record(authority.cert_pem().to_owned(), &identity))
}

fn to_record(ca_cert: String, identity: &Identity) -> Certificate {
    Certificate {
        ca_cert,
        cert: identity.chain_pem().to_owned(),
        private_key: identity.key_pem().to_owned(),
        pin: identity.pin().to_string(),
    }
}
