//! Keys and tokens that clients send without TLS.

use controller_api::PlainHttpClient;

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    report.platform.plain_http_clients.iter().map(finding).collect()
}

fn finding(PlainHttpClient { name, token, address, last_used_at }: &PlainHttpClient) -> Finding {
    let at = last_used_at.0.format("%Y-%m-%d %H:%M UTC");
    let replace = match token {
        Some(id) => format!("flynn token remove {id}"),
        None => "flynn cluster key rotate".to_owned(),
    };
    Finding::warning(
        "plain-http",
        format!("{name} authenticated over plain HTTP from {address} at {at}"),
    )
    .why("anyone on the network path can read the credential and use it")
    .next(format!("{replace}   # after the client uses https://"))
    .or_if(
        "a proxy at that address terminates TLS",
        "flynn -a router env set TRUSTED_PROXIES=ADDRESSES",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::doctor::finding::Severity;
    use crate::doctor::report::ClusterReport;

    #[test]
    fn findings_name_the_credential_the_address_and_the_time() {
        let (address, at) = ("192.0.2.7", "2030-01-02T03:04:05Z");
        let clients = json!([
            {"name": "cluster key", "address": address, "last_used_at": at},
            {"name": "token ci", "token": "t1", "address": address, "last_used_at": at},
        ]);
        let mut report = ClusterReport::default();
        report.platform.plain_http_clients = serde_json::from_value(clients).unwrap();
        let mut found = super::super::diagnose(&report);
        found.retain(|it| it.code == "plain-http" && it.severity == Severity::Warning);
        assert_eq!(
            found[0].seen,
            "cluster key authenticated over plain HTTP from 192.0.2.7 at 2030-01-02 03:04 UTC"
        );
        assert!(found[0].next[0].command.starts_with("flynn cluster key rotate "));
        assert!(found[1].next[0].command.starts_with("flynn token remove t1 "));
    }
}
