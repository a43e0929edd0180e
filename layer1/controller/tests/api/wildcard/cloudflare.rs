//! A mock of Cloudflare's API, whose records BIND serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode, Uri};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::servers::Bind;

pub(super) const TOKEN: &str = "SECRET-token";
const RECORDS: &str = "/client/v4/zones/023e105f/dns_records";

#[derive(Default)]
pub(super) struct Account {
    /// The TXT records of its only zone, by ID.
    pub(super) records: BTreeMap<String, Value>,
    pub(super) is_read_only: bool,
    created: u32,
}

/// Returns the API's URL.
pub(super) async fn start(tasks: &Tasks, bind: Arc<Bind>, account: Arc<Mutex<Account>>) -> String {
    let handle = move |method: Method, uri: Uri, headers: HeaderMap, body: String| async move {
        let (status, body) = match account.lock().respond(&bind, &method, &uri, &headers, &body) {
            Ok(result) => (200, json!({ "success": true, "errors": [], "result": result })),
            Err((status, code, message)) => {
                let errors = json!([{ "code": code, "message": message }]);
                (status, json!({ "success": false, "errors": errors, "result": null }))
            }
        };
        (StatusCode::from_u16(status).unwrap(), body.to_string())
    };
    let router = axum::Router::new().route("/{*path}", axum::routing::any(handle));
    let address = crate::support::serve(tasks, router).await;
    format!("http://{address}/client/v4")
}

impl Account {
    fn respond(
        &mut self,
        bind: &Bind,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        body: &str,
    ) -> Result<Value, (u16, u32, &'static str)> {
        if headers[AUTHORIZATION] != format!("Bearer {TOKEN}") {
            return Err((403, 9109, "Invalid access token"));
        }
        if self.is_read_only && *method != Method::GET {
            return Err((403, 10000, "Authentication error"));
        }
        let text = |record: &Value, key: &str| record[key].as_str().unwrap().to_owned();
        match (method.as_str(), uri.path(), uri.query().unwrap_or_default()) {
            ("GET", "/client/v4/zones", "name=flynn.test") => {
                Ok(json!([{ "id": "023e105f", "name": "flynn.test" }]))
            }
            ("GET", RECORDS, query) => {
                let name = query.strip_prefix("type=TXT&name.exact=").unwrap();
                Ok(self.records.values().filter(|it| it["name"] == name).cloned().collect())
            }
            ("POST", RECORDS, "") => {
                let mut record: Value = serde_json::from_str(body).unwrap();
                let (name, content) = (text(&record, "name"), text(&record, "content"));
                bind.update(&format!(
                    "add {name} {} {} {content}",
                    record["ttl"],
                    text(&record, "type")
                ));
                self.created += 1;
                record["id"] = self.created.to_string().into();
                self.records.insert(self.created.to_string(), record.clone());
                Ok(record)
            }
            ("DELETE", path, "") => {
                let id = path.strip_prefix(RECORDS).unwrap().trim_start_matches('/');
                let record =
                    self.records.remove(id).ok_or((404, 81044, "Record does not exist."))?;
                let (name, content) = (text(&record, "name"), text(&record, "content"));
                bind.update(&format!("delete {name} TXT {content}"));
                Ok(json!({ "id": id }))
            }
            _ => Err((404, 7003, "No route for that URI")),
        }
    }
}
