//! TXT records through Cloudflare's API, with an API token.

use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{Method, StatusCode};
use kit_http::{Client, Request};
use serde::Deserialize;
use serde_json::{Value, json};

use super::lookup::parse;
use super::{DnsNetwork, RecordName, Result, TTL, failed};
use crate::OrderError;
use crate::problem::one_line;

const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RESPONSE: usize = 1 << 20;
const PERMISSIONS: &str =
    "use an API token with the permissions Zone:Read and DNS:Edit for the zone";

pub(super) struct Cloudflare {
    http: Client,
    url: String,
    authorization: String,
}

/// A zone or a record.
#[derive(Deserialize)]
struct Object {
    id: String,
    name: String,
    #[serde(default)]
    content: String,
}

impl Cloudflare {
    pub(super) fn new(token: &str, network: &DnsNetwork) -> Result<Self> {
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(failed(
                "invalid Cloudflare API token: expected only the token, on one line",
            ));
        }
        let url = network.endpoints.cloudflare_api.clone();
        let mut http = Client::builder(&url)
            .proxy(network.proxy.clone())
            .request_timeout(TIMEOUT)
            .max_body(MAX_RESPONSE);
        if url.starts_with("https:") {
            http = http.tls(kit_tls::client_config(kit_tls::system_roots(None).map_err(broken)?));
        }
        let http = http.build().map_err(broken)?;
        Ok(Self { http, url, authorization: format!("Bearer {token}") })
    }

    pub(super) async fn add(&self, at: &RecordName, value: &str) -> Result<()> {
        let (path, existing) = self.find(at, value).await?;
        // Cloudflare refuses a second record with the same content.
        if existing.is_empty() {
            let content = format!("\"{value}\"");
            let record = json!({ "type": "TXT", "name": at.name, "content": content, "ttl": TTL });
            self.call(Method::POST, &path, Some(record)).await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&self, at: &RecordName, value: &str) -> Result<()> {
        let (path, existing) = self.find(at, value).await?;
        for record in existing {
            self.call(Method::DELETE, &format!("{path}/{}", record.id), None).await?;
        }
        Ok(())
    }

    /// The path of the zone's records, and those that have the name and the value.
    async fn find(&self, at: &RecordName, value: &str) -> Result<(String, Vec<Object>)> {
        let RecordName { name, zone } = at;
        // A valid name needs no escaping in a URL.
        parse(name)?;
        let zones = self.list(&format!("/zones?name={zone}"), zone).await?;
        let found = zones.first().ok_or_else(|| {
            failed(format!("Cloudflare has no zone {zone} for this token: {PERMISSIONS}"))
        })?;
        let path = format!("/zones/{}/dns_records", found.id);
        let mut records = self.list(&format!("{path}?type=TXT&name.exact={name}"), name).await?;
        records.retain(|record| record.content.trim_matches('"') == value);
        Ok((path, records))
    }

    async fn list(&self, path: &str, name: &str) -> Result<Vec<Object>> {
        let result = self.call(Method::GET, path, None).await?;
        let mut objects: Vec<Object> = serde_json::from_value(result).map_err(broken)?;
        objects.retain(|object| object.name.eq_ignore_ascii_case(name));
        Ok(objects)
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value> {
        let mut request = Request::new(method, &format!("{}{path}", self.url));
        if let Some(body) = &body {
            request = request.json(body).map_err(broken)?;
        }
        let request = request.header(AUTHORIZATION, &self.authorization).map_err(broken)?;
        let response = self.http.send_raw(request).await.map_err(broken)?;
        let status = response.status();
        let body = response.bytes().await.map_err(broken)?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_success() && body["success"] != false {
            return Ok(body["result"].clone());
        }
        let error = &body["errors"][0];
        let reason = match error["message"].as_str() {
            Some(message) => one_line(&format!("{message} (code {})", error["code"])),
            None => status.to_string(),
        };
        let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        let next_step = if is_temporary { "try again later" } else { PERMISSIONS };
        Err(failed(format!("Cloudflare refused the request: {reason}: {next_step}")))
    }
}

fn broken(error: impl std::error::Error + 'static) -> OrderError {
    failed(format!("the request to Cloudflare failed: {}", kit_diagnostics::with_causes(&error)))
}
