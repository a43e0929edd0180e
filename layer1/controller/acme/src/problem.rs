//! Why an order failed, in words for the owner of the domain.

use std::time::Duration;

use instant_acme::{Error, Problem};

/// What the next attempt depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The domain has no address. Nothing was ordered.
    NoAddress,
    /// The authority did not answer, or not as expected.
    Unreachable,
    /// The authority found that the domain does not lead here. Such failures are limited.
    Validation,
    /// The authority issues no certificate for this domain or account.
    Refused,
    /// The authority accepts no further orders for now.
    RateLimited,
    /// Previews have used their weekly share of new certificates. Nothing was requested.
    OverBudget,
}

impl Cause {
    /// The name in the database.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoAddress => "no address",
            Self::Unreachable => "unreachable",
            Self::Validation => "validation",
            Self::Refused => "refused",
            Self::RateLimited => "rate limited",
            Self::OverBudget => "over budget",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let all = [
            Self::NoAddress,
            Self::Unreachable,
            Self::Validation,
            Self::Refused,
            Self::RateLimited,
            Self::OverBudget,
        ];
        all.into_iter().find(|cause| cause.as_str() == name)
    }
}

/// A failed order, with the cause that decides about the next one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct OrderError {
    pub cause: Cause,
    /// The reason, and what to do if it is known.
    pub text: String,
    /// How long the authority asks to wait.
    pub retry_after: Option<Duration>,
    /// The authority does not know the account any more: the next order needs a new one.
    pub is_account_unknown: bool,
}

/// The longest text of an authority that is repeated.
const MAX_DETAIL: usize = 300;

impl OrderError {
    pub fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self { cause, text: text.into(), retry_after: None, is_account_unknown: false }
    }

    pub fn no_address(domain: &str) -> Self {
        let text = format!(
            "DNS has no address for {domain}: add an A or AAAA record with the address of a host"
        );
        Self::new(Cause::NoAddress, text)
    }

    /// The order took longer than its caller waits.
    pub fn late() -> Self {
        Self::new(Cause::Unreachable, "timed out waiting for the certificate authority")
    }

    pub(crate) fn of(domain: &str, error: &Error, retry_after: Option<Duration>) -> Self {
        let error = if let Error::Api(problem) = error {
            Self::reported(domain, problem)
        } else if let Error::Timeout(_) = error {
            Self::late()
        } else {
            let causes = kit_diagnostics::with_causes(error);
            let text = format!("the request to the certificate authority failed: {causes}");
            Self::new(Cause::Unreachable, text)
        };
        Self { retry_after, ..error }
    }

    /// Like [`Self::reported`] for a DNS challenge, where the domain's address does not matter.
    pub(crate) fn reported_for_dns(domain: &str, problem: &Problem) -> Self {
        if !problem.r#type.as_deref().is_some_and(|kind| kind.ends_with(":unauthorized")) {
            return Self::reported(domain, problem);
        }
        let text = format!(
            "the certificate authority did not find the TXT record for {domain}: check that the zone's public name \
             servers receive changes: {}",
            detail(problem)
        );
        Self::new(Cause::Validation, text)
    }

    /// What the authority reports (RFC 8555, 6.7).
    pub(crate) fn reported(domain: &str, problem: &Problem) -> Self {
        let kind = problem.r#type.as_deref().unwrap_or_default();
        let kind = kind.strip_prefix("urn:ietf:params:acme:error:").unwrap_or(kind);
        let detail = detail(problem);
        let (cause, text) = match kind {
            "dns" => (
                Cause::Validation,
                format!("the certificate authority cannot resolve {domain}: {detail}"),
            ),
            "connection" => (
                Cause::Validation,
                format!(
                    "the certificate authority cannot connect to {domain}: its DNS records must point to the hosts, and ports 80 and 443 must be open: {detail}"
                ),
            ),
            "unauthorized" | "incorrectResponse" | "tls" => {
                (Cause::Validation, format!("{domain} resolves to another server: {detail}"))
            }
            "caa" => (
                Cause::Refused,
                format!(
                    "a CAA record of {domain} does not allow this certificate authority: {detail}"
                ),
            ),
            "externalAccountRequired" => (
                Cause::Refused,
                format!(
                    "the certificate authority requires an external account: set ACME_EAB_KID and ACME_EAB_HMAC_KEY on the controller: {detail}"
                ),
            ),
            "rateLimited" => (
                Cause::RateLimited,
                format!("the certificate authority's rate limit was exceeded: {detail}"),
            ),
            "rejectedIdentifier"
            | "unsupportedIdentifier"
            | "invalidContact"
            | "unsupportedContact"
            | "userActionRequired"
            | "accountDoesNotExist" => (
                Cause::Refused,
                format!("the certificate authority rejected the request: {detail}"),
            ),
            _ => (
                Cause::Unreachable,
                format!("the certificate authority returned an error: {detail}"),
            ),
        };
        let is_account_unknown = kind == "accountDoesNotExist";
        Self { is_account_unknown, ..Self::new(cause, text) }
    }
}

/// The authority's own words, in one line.
fn detail(problem: &Problem) -> String {
    let own = problem.detail.iter();
    let of_names = problem.subproblems.iter().filter_map(|problem| problem.detail.as_ref());
    let all: Vec<&str> = own.chain(of_names).map(String::as_str).collect();
    let text = match all.as_slice() {
        [] => problem.r#type.clone().unwrap_or_else(|| "no reason".to_owned()),
        all => all.join("; "),
    };
    one_line(&text)
}

/// Another server's text, fit for a message.
pub(crate) fn one_line(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().filter(|character| !character.is_control()).take(MAX_DETAIL).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(kind: &str, detail: &str) -> Problem {
        let kind = format!("urn:ietf:params:acme:error:{kind}");
        serde_json::from_value(serde_json::json!({ "type": kind, "detail": detail })).unwrap()
    }

    #[test]
    fn reports_of_authorities_become_causes_with_a_next_step() {
        for (kind, cause, text) in [
            ("dns", Cause::Validation, "cannot resolve a.io: why"),
            ("connection", Cause::Validation, "ports 80 and 443 must be open: why"),
            ("unauthorized", Cause::Validation, "a.io resolves to another server: why"),
            ("caa", Cause::Refused, "a CAA record of a.io"),
            ("rateLimited", Cause::RateLimited, "rate limit was exceeded: why"),
            ("rejectedIdentifier", Cause::Refused, "rejected the request: why"),
            ("serverInternal", Cause::Unreachable, "returned an error: why"),
        ] {
            let error = OrderError::reported("a.io", &problem(kind, "why\n"));
            assert!(error.text.ends_with(text) || error.text.contains(text), "{kind}: {error}");
            assert_eq!((error.cause, error.is_account_unknown), (cause, false), "{kind}");
        }
        assert!(
            OrderError::reported("a.io", &problem("accountDoesNotExist", "")).is_account_unknown
        );
    }

    #[test]
    fn long_reports_are_cut_to_one_line() {
        let error = OrderError::reported("a.io", &problem("dns", &"x\n\u{1b}[2J".repeat(500)));
        assert!(error.text.len() < 500 && !error.text.contains(['\n', '\u{1b}']), "{error}");
    }
}
