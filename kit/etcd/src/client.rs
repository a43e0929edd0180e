//! Transactions, leases and watches. The gateway encodes bytes in base64 and numbers as strings, and omits fields
//! that are false, zero or empty.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::gateway::Gateway;
use crate::{EtcdError, Settings};

/// A client for the keys below one prefix. Clones share connections and the token.
#[derive(Clone, Debug)]
pub struct Client {
    gateway: Arc<Gateway>,
    /// Without the final slash.
    prefix: String,
}

/// A key and the value that it must have; `None` if it must not exist.
pub type Condition<'a> = (&'a str, Option<&'a [u8]>);

/// A part of a transaction. Ranges exclude their end.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    Get(&'a str),
    List { from: &'a str, to: &'a str, limit: usize },
    Put { key: &'a str, value: &'a [u8], lease: Option<Lease> },
    Delete(&'a str),
    DeleteRange { from: &'a str, to: &'a str },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// Relative to the prefix of the settings.
    pub key: String,
    pub value: Vec<u8>,
}

/// The ID of a lease. Keys that have a lease are deleted when it expires or is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease(pub u64);

impl<'a> Operation<'a> {
    pub fn put(key: &'a str, value: &'a [u8]) -> Self {
        Self::Put { key, value, lease: None }
    }
}

impl Client {
    pub fn new(settings: Settings) -> Result<Self, EtcdError> {
        let prefix = settings.prefix.clone();
        Ok(Self { gateway: Arc::new(Gateway::new(settings)?), prefix })
    }

    /// Executes the operations atomically and linearizably if all conditions hold, and returns the keys that each has
    /// read. Returns `None` if a condition does not hold.
    pub async fn transact(
        &self,
        conditions: &[Condition<'_>],
        operations: &[Operation<'_>],
    ) -> Result<Option<Vec<Vec<KeyValue>>>, EtcdError> {
        let compare: Vec<_> = conditions.iter().map(|it| self.condition(*it)).collect();
        let success: Vec<_> = operations.iter().map(|it| self.operation(*it)).collect();
        let request = json!({ "compare": compare, "success": success });
        let response = self.gateway.call("kv/txn", &request).await?;
        if response["succeeded"] != true {
            return Ok(None);
        }
        let keys = |at: usize| {
            let found = response["responses"].get(at)?["response_range"]["kvs"].as_array();
            found.into_iter().flatten().map(|pair| self.key_value(pair)).collect::<Option<_>>()
        };
        (0..operations.len()).map(keys).collect::<Option<_>>().map(Some).ok_or_else(malformed)
    }

    /// A transaction without conditions.
    pub async fn execute<const N: usize>(
        &self,
        operations: [Operation<'_>; N],
    ) -> Result<[Vec<KeyValue>; N], EtcdError> {
        let results = self.transact(&[], &operations).await?;
        results.and_then(|results| results.try_into().ok()).ok_or_else(malformed)
    }

    pub async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, EtcdError> {
        let [mut found] = self.execute([Operation::Get(key)]).await?;
        Ok(found.pop().map(|pair| pair.value))
    }

    /// Whether no key has the prefix.
    pub async fn is_empty(&self) -> Result<bool, EtcdError> {
        // The character after the slash is the zero.
        let end = STANDARD.encode(format!("{}0", self.prefix));
        let request =
            json!({ "key": self.key(""), "range_end": end, "limit": 1, "keys_only": true });
        Ok(self.gateway.call("kv/range", &request).await?["kvs"].get(0).is_none())
    }

    /// Creates a lease. etcd may extend `ttl` to its own minimum.
    pub async fn grant(&self, ttl: Duration) -> Result<Lease, EtcdError> {
        // The client chooses the ID, so that a repeated request creates no second lease.
        let lease = Lease(rand::random_range(1..1_u64 << 63));
        let request = json!({ "ID": lease.0.to_string(), "TTL": ttl.as_secs() });
        match self.gateway.call("lease/grant", &request).await {
            Err(error) if !error.is("lease already exists") => Err(error),
            Ok(_) | Err(_) => Ok(lease),
        }
    }

    /// Renews a lease, and returns whether it still exists.
    pub async fn renew(&self, lease: Lease) -> Result<bool, EtcdError> {
        let request = json!({ "ID": lease.0.to_string() });
        let response = self.gateway.call("lease/keepalive", &request).await?;
        Ok(response["TTL"]
            .as_str()
            .and_then(|ttl| ttl.parse::<i64>().ok())
            .is_some_and(|ttl| ttl > 0))
    }

    pub async fn revoke(&self, lease: Lease) -> Result<(), EtcdError> {
        match self.gateway.call("lease/revoke", &json!({ "ID": lease.0.to_string() })).await {
            Err(error) if !error.is("requested lease not found") => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Calls `notify` when the watch has started, and whenever a key from `first` to `last` changes. It can end at any
    /// time. It uses the endpoint and the token that other calls have found.
    pub async fn watch(&self, first: &str, last: &str, notify: impl Fn()) -> Result<(), EtcdError> {
        let range = json!({ "key": self.key(first), "range_end": self.key(&format!("{last}\0")) });
        let receive = move |message: Value| {
            notify();
            message["canceled"] != true
        };
        self.gateway.stream("watch", &json!({ "create_request": range }), receive).await
    }

    fn key(&self, key: &str) -> String {
        STANDARD.encode(format!("{}/{key}", self.prefix))
    }

    fn condition(&self, (key, value): Condition<'_>) -> Value {
        let key = self.key(key);
        match value {
            Some(value) => {
                json!({ "key": key, "target": "VALUE", "value": STANDARD.encode(value) })
            }
            None => json!({ "key": key, "target": "CREATE", "create_revision": 0 }),
        }
    }

    fn operation(&self, operation: Operation<'_>) -> Value {
        match operation {
            Operation::Get(key) => json!({ "request_range": { "key": self.key(key) } }),
            Operation::List { from, to, limit } => {
                let (key, end) = (self.key(from), self.key(to));
                json!({ "request_range": { "key": key, "range_end": end, "limit": limit } })
            }
            Operation::Put { key, value, lease } => {
                let (value, lease) =
                    (STANDARD.encode(value), lease.map_or(0, |it| it.0).to_string());
                json!({ "request_put": { "key": self.key(key), "value": value, "lease": lease } })
            }
            Operation::Delete(key) => json!({ "request_delete_range": { "key": self.key(key) } }),
            Operation::DeleteRange { from, to } => {
                let (key, end) = (self.key(from), self.key(to));
                json!({ "request_delete_range": { "key": key, "range_end": end } })
            }
        }
    }

    fn key_value(&self, pair: &Value) -> Option<KeyValue> {
        let decode = |field: &str| STANDARD.decode(pair[field].as_str().unwrap_or_default()).ok();
        let key =
            String::from_utf8_lossy(decode("key")?.get(self.prefix.len() + 1..)?).into_owned();
        Some(KeyValue { key, value: decode("value")? })
    }
}

fn malformed() -> EtcdError {
    EtcdError::Unavailable("malformed response to a transaction".to_owned())
}
