//! The operations of a database that took over 100 ms. They come from the last 1,024 lines of the log, which the server
//! keeps in memory. Its profiler would write to the app's database instead.

use std::collections::BTreeMap;

use appliance_provider::{DatabaseSession, Provisioned, Result, SlowQuery};
use serde_json::{Value, json};

use super::MongoDb;
use crate::extjson::{items, text};
use crate::wire::APPLICATION;

/// The ID of the log message "Slow query".
const SLOW_QUERY: u64 = 51803;

impl MongoDb {
    pub(super) async fn list_slow_queries(&self, resource: &Provisioned) -> Result<Vec<SlowQuery>> {
        let (mut admin, database) = self.open(resource).await?;
        let log = admin.admin(json!({"getLog": "global"})).await?;
        let mut by_query = BTreeMap::new();
        for (query, ms) in
            items(&log["log"]).iter().filter_map(|it| parse(text(it), &database.name))
        {
            let sum = by_query
                .entry(query.clone())
                .or_insert(SlowQuery { query, ..SlowQuery::default() });
            sum.calls += 1;
            sum.total_ms += ms;
            sum.max_ms = sum.max_ms.max(ms);
        }
        let mut queries: Vec<_> = by_query.into_values().collect();
        queries.sort_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
        queries.truncate(SlowQuery::MAX_LISTED);
        Ok(queries)
    }
}

/// The text and the milliseconds of a slow operation on one of the database's collections.
fn parse(line: &str, database: &str) -> Option<(String, f64)> {
    let entry: Value = serde_json::from_str(line).ok()?;
    let operation = &entry["attr"];
    let (name, collection) = text(&operation["ns"]).split_once('.')?;
    // `$cmd` has the commands that manage users, and batches of writes, whose statements are also logged singly.
    if entry["id"] != SLOW_QUERY || name != database || collection == "$cmd" {
        return None;
    }
    if operation["appName"] == APPLICATION {
        return None;
    }
    let mut command = operation.get("originatingCommand").unwrap_or(&operation["command"]).clone();
    command.as_object_mut()?.retain(|key, _| !key.starts_with('$') && key != "lsid");
    mask_constants(&mut command);
    let query =
        format!("{collection} {command}").chars().take(DatabaseSession::MAX_QUERY).collect();
    Some((query, operation["durationMillis"].as_f64()?))
}

fn mask_constants(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(mask_constants),
        Value::Array(items) => {
            items.iter_mut().for_each(mask_constants);
            items.dedup();
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => *value = json!("?"),
    }
}
