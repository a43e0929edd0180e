//! Needed for the update from 0.6.0, whose controller accepts credentials over plain HTTP, and records them. Stops an
//! update before the new controller would lock out those clients. New daemons alone do not affect them.

use controller_api::{ClusterKeyStatus, PlainHttpClient};

use super::super::{ActionError, Context, call};
use super::client;

/// Fails if a credential that still works was sent without TLS in the last 24 hours.
pub(crate) async fn require_tls_clients(context: &Context<'_>) -> Result<(), ActionError> {
    let client = client(context).await?;
    let recorded = match client.plain_http_clients().await {
        Err(error) if error.is_not_found() => return Ok(()),
        recorded => recorded.map_err(call("listing the clients that use plain HTTP"))?,
    };
    if recorded.is_empty() {
        return Ok(());
    }
    let keys = client.cluster_key().await.map_err(call("querying the cluster key"))?;
    let lines = Vec::from_iter(recorded.iter().filter_map(|used| describe(used, &keys)));
    if lines.is_empty() { Ok(()) } else { Err(ActionError::PlainHttpClients(lines)) }
}

/// `None` if the credential has been replaced. The controller deletes a token's record with the token.
fn describe(used: &PlainHttpClient, status: &ClusterKeyStatus) -> Option<String> {
    let PlainHttpClient { name, token, address, last_used_at } = used;
    let mut current = status.keys.iter().filter(|key| status.enabled && key.expires_at.is_none());
    let is_key_exposed =
        current.any(|key| key.created_at.is_none_or(|created| created.0 <= last_used_at.0));
    let command = match token {
        Some(id) => format!("token remove {id}"),
        None if is_key_exposed => "cluster key rotate".to_owned(),
        None => return None,
    };
    let time = last_used_at.0.format("%Y-%m-%d %H:%M UTC");
    Some(format!("{name}, from {address} at {time}: flynn-host cli {command}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn line(token: Option<&str>, key_created_at: &Value) -> Option<String> {
        let used = json!({"name": "ci", "token": token, "address": "192.0.2.7", "last_used_at": "2030-01-02T03:04:05Z"});
        let keys = json!({"enabled": true, "keys": [
            {"fingerprint": "a", "created_at": key_created_at},
            {"fingerprint": "b", "expires_at": "2030-01-03T00:00:00Z"},
        ]});
        describe(&serde_json::from_value(used).unwrap(), &serde_json::from_value(keys).unwrap())
    }

    #[test]
    fn a_client_blocks_the_update_until_its_credential_is_replaced() {
        let rotated = json!("2030-01-02T04:00:00Z");
        assert_eq!(
            line(Some("t1"), &rotated).unwrap(),
            "ci, from 192.0.2.7 at 2030-01-02 03:04 UTC: flynn-host cli token remove t1"
        );
        for created_at in [Value::Null, json!("2030-01-01T00:00:00Z")] {
            assert!(line(None, &created_at).unwrap().ends_with("cluster key rotate"));
        }
        assert_eq!(line(None, &rotated), None);
    }
}
