//! Detects a public CA's certificate without its intermediate. Browsers download a missing intermediate, so such a site
//! seems to work, but curl and most libraries refuse it.

use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS;
use x509_parser::pem::Pem;
use x509_parser::prelude::X509Certificate;

/// The policies of the CA/Browser Forum, one of which every publicly trusted server certificate must name.
const PUBLIC_POLICIES: [&str; 4] =
    ["2.23.140.1.1", "2.23.140.1.2.1", "2.23.140.1.2.2", "2.23.140.1.2.3"];

/// What a chain in order lacks, and how to add it. Public CAs never sign with their roots, so the leaf's issuer must be
/// in the chain. The clients of other CAs may have the issuer already.
pub(crate) fn problem(chain_pem: &str) -> Option<String> {
    let sections =
        Vec::from_iter(Pem::iter_from_buffer(chain_pem.as_bytes()).map_while(Result::ok));
    let chain = Vec::from_iter(sections.iter().filter_map(|section| section.parse_x509().ok()));
    let leaf = chain.first().filter(|leaf| is_public(leaf))?;
    if chain.iter().any(|other| other.subject().as_raw() == leaf.issuer().as_raw()) {
        return None;
    }

    let issuer = leaf.issuer().to_string();
    let source = issuer_url(leaf).map(|url| format!(", which your CA publishes at {url:?}"));
    Some(format!(
        "the chain lacks the intermediate certificate {issuer:?}{}. Append it in PEM format, or use your CA's full \
         chain, such as fullchain.pem",
        source.unwrap_or_default()
    ))
}

fn is_public(leaf: &X509Certificate<'_>) -> bool {
    leaf.extensions().iter().any(|extension| {
        let ParsedExtension::CertificatePolicies(policies) = extension.parsed_extension() else {
            return false;
        };
        policies
            .iter()
            .any(|policy| PUBLIC_POLICIES.contains(&policy.policy_id.to_id_string().as_str()))
    })
}

fn issuer_url(leaf: &X509Certificate<'_>) -> Option<String> {
    leaf.extensions().iter().find_map(|extension| {
        let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() else {
            return None;
        };
        let mut entries = access.accessdescs.iter();
        let issuers =
            entries.find(|entry| entry.access_method == OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS)?;
        let GeneralName::URI(url) = &issuers.access_location else { return None };
        Some((*url).to_owned())
    })
}
