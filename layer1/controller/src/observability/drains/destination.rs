//! Reads and checks the body of a request for a new drain or sink. Its errors repeat no secrets.

use controller_api::{DRAIN_FORMATS, NewDrain};
use host_api::PrefixTemplate;
use kit_egress::{Headers, Tls, Url};
use serde_json::{Value, json};

use crate::apps::egress::refusal;
use crate::error::{Error, Result};
use crate::request::check::{self, Body};
use crate::store::drains::Destination;

/// The size of a drain's settings as JSON.
const MAX_SIZE: usize = 16 << 10;
const SYSLOG: &str = "syslog";

pub(super) fn of_drain(new: NewDrain) -> Result<Destination> {
    check_size(&json!(new))?;
    let NewDrain { url, format, headers, ca } = new;
    let format = format.filter(|format| !format.is_empty());
    if format.as_deref().is_some_and(|format| !DRAIN_FORMATS.contains(&format)) {
        return Err(Error::field("format", format!("must be one of {}", DRAIN_FORMATS.join(", "))));
    }
    let url = parse_url(&url)?;
    let is_syslog = url.scheme().starts_with(SYSLOG);
    let default = match url.path_and_query().path() {
        _ if is_syslog => SYSLOG,
        // Loki would reject every batch of another format, and the lines would be dropped.
        path if path.trim_end_matches('/').ends_with("/loki/api/v1/push") => "loki",
        _ => "logplex",
    };
    let format = format.unwrap_or_else(|| default.to_owned());
    if is_syslog != (format == SYSLOG) {
        let schemes = if is_syslog { "https or http" } else { "syslog or syslog+tls" };
        return Err(Error::field("format", format!("{format} needs a URL with scheme {schemes}")));
    }
    if is_syslog && !headers.is_empty() {
        return Err(Error::field("headers", "need a URL with scheme https or http"));
    }
    let parsed = kit_egress::parse_headers(&headers).map_err(|error| header_error(&error))?;
    if url.credentials().is_some() && parsed.contains_key(http::header::AUTHORIZATION) {
        return Err(Error::field(
            "headers",
            "cannot have Authorization if the URL has credentials",
        ));
    }
    if let Some(ca) = &ca {
        if !matches!(url.scheme(), "https" | "syslog+tls") {
            return Err(Error::field("ca", "needs a URL with scheme https or syslog+tls"));
        }
        if ca.contains("PRIVATE KEY") {
            return Err(Error::field("ca", "contains a private key: give only the certificate"));
        }
        Tls::new(Some(ca)).map_err(|error| refusal("ca", &error))?;
    }
    Ok(Destination { format, url, headers, ca: ca.unwrap_or_default(), sink: None })
}

/// From the `config` of a sink.
pub(super) fn of_sink(config: Value) -> Result<Destination> {
    if !config.is_object() {
        return Err(Error::field("config", "must be an object with a url"));
    }
    let fields = ["url", "template", "use_ids", "insecure", "structured_data", "format"];
    let config = known_fields(config, &fields)?;
    check::one_of(&config, "format", &["rfc6587", "newline", "prefixed_newline"])?;
    let config = Value::Object(config);
    let drain = host_api::Drain::from_sink("", &config).map_err(|_| {
        Error::field("config", "must have a url, and each field must have the documented type")
    })?;
    let url = parse_url(&drain.url)?;
    if !url.scheme().starts_with(SYSLOG) {
        return Err(Error::field("url", "must have the scheme syslog or syslog+tls"));
    }
    let template = drain.sink.unwrap_or_default().template.parse::<PrefixTemplate>();
    template.map_err(|error| Error::invalid(error.to_string()))?;
    let (format, headers) = (SYSLOG.to_owned(), Headers::new());
    Ok(Destination { format, url, headers, ca: String::new(), sink: Some(config) })
}

fn header_error(error: &kit_egress::Error) -> Error {
    Error::field("headers", format!("are refused: {error}"))
}

fn check_size(body: &Value) -> Result<()> {
    if body.to_string().len() > MAX_SIZE {
        return Err(Error::invalid(format!("a drain's settings are limited to {MAX_SIZE} bytes")));
    }
    Ok(())
}

/// A misspelled field would be ignored, and lines sent without it.
fn known_fields(body: Value, fields: &[&str]) -> Result<Body> {
    check_size(&body)?;
    let mut body = check::object(body)?;
    body.retain(|_, value| !value.is_null());
    match body.keys().find(|field| !fields.contains(&field.as_str())) {
        Some(field) => {
            Err(Error::invalid(format!("unknown field {field:?}: expected {}", fields.join(", "))))
        }
        None => Ok(body),
    }
}

fn parse_url(text: &str) -> Result<Url> {
    let url: Url = text.parse().map_err(|error| refusal("url", &error))?;
    let has_more = url.credentials().is_some() || url.path_and_query().as_str() != "/";
    match url.scheme() {
        "syslog" | "syslog+tls" if has_more => {
            Err(Error::field("url", "of a syslog server cannot have credentials or a path"))
        }
        "syslog" | "syslog+tls" | "https" | "http" => Ok(url),
        _ => Err(Error::field("url", "must have the scheme https, http, syslog+tls or syslog")),
    }
}
