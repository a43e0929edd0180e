//! Parses `healthchecks` of `app.json`, in Dokku's format: a list of checks for each process type.

use std::collections::BTreeMap;

use serde_json::Value;

/// Keys of a check that only describe it.
const INFORMATION: [&str; 2] = ["name", "description"];
/// The controller's limits. A value beyond them is reported as ignored, so that it fails no push.
const MAX_TIMEOUT: u64 = 600;
const MAX_HEADERS: usize = 16;
const MAX_HEADER_BYTES: usize = 4096;

/// An HTTP health check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpCheck {
    pub path: String,
    /// The Host header; empty for the default.
    pub host: String,
    /// Text that the response must contain.
    pub content: String,
    /// The headers other than Host.
    pub headers: BTreeMap<String, String>,
    /// In seconds; 0 for the default.
    pub timeout: u64,
    /// It applies only until its first success.
    pub startup_only: bool,
}

/// The first check with a path of each process type, a startup check only if there is no other. Everything else is
/// added to `ignored`.
pub(crate) fn parse(section: &Value, ignored: &mut Vec<String>) -> BTreeMap<String, HttpCheck> {
    if !section.is_null() && !section.is_object() {
        ignored.push("healthchecks".to_owned());
    }
    let mut checks = BTreeMap::new();
    for (name, list) in section.as_object().into_iter().flatten() {
        let entries = list.as_array().map_or(std::slice::from_ref(list), Vec::as_slice);
        // A check for another port would fail on the process type's own.
        let usable = entries.iter().enumerate();
        let usable = usable.filter(|(_, it)| it["path"].is_string() && it["port"].is_null());
        let chosen = usable.min_by_key(|(_, it)| it["type"] == "startup").map(|(index, _)| index);
        for (index, entry) in entries.iter().enumerate() {
            let position = format!("healthchecks.{name}[{index}]");
            if chosen == Some(index) {
                checks.insert(name.clone(), parse_check(entry, &position, ignored));
            } else {
                ignored.push(position);
            }
        }
    }
    checks
}

fn parse_check(entry: &Value, position: &str, ignored: &mut Vec<String>) -> HttpCheck {
    let mut check = HttpCheck::default();
    for (key, value) in entry.as_object().into_iter().flatten() {
        match (key.as_str(), value) {
            ("path", Value::String(path)) => check.path.clone_from(path),
            ("content", Value::String(text)) => check.content.clone_from(text),
            ("type", Value::String(kind)) => check.startup_only = kind == "startup",
            ("timeout", seconds) if seconds.as_u64().is_some_and(|it| it <= MAX_TIMEOUT) => {
                check.timeout = seconds.as_u64().unwrap_or_default();
            }
            ("httpHeaders", Value::Array(headers)) => {
                for (index, header) in headers.iter().enumerate() {
                    match (header["name"].as_str(), header["value"].as_str()) {
                        (Some(name), Some(host)) if name.eq_ignore_ascii_case("host") => {
                            host.clone_into(&mut check.host);
                        }
                        (Some(name), Some(value))
                            if check.headers.len() < MAX_HEADERS
                                && is_valid_header(name, value) =>
                        {
                            check.headers.insert(name.to_owned(), value.to_owned());
                        }
                        _ => ignored.push(format!("{position}.httpHeaders[{index}]")),
                    }
                }
            }
            (key, _) if INFORMATION.contains(&key) => {}
            _ => ignored.push(format!("{position}.{key}")),
        }
    }
    check
}

fn is_valid_header(name: &str, value: &str) -> bool {
    !name.is_empty()
        && name.len() + value.len() <= MAX_HEADER_BYTES
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        && value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
        && !["content-length", "transfer-encoding"].contains(&name.to_ascii_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_that_the_controller_would_refuse_are_ignored() {
        let headers = [("A b", "c"), ("A", "b\n"), ("Content-Length", "1")];
        let headers = headers.map(|(name, value)| json!({"name": name, "value": value}));
        let section = json!({"web": [{"path": "/", "timeout": 5000, "httpHeaders": headers}]});
        let mut ignored = Vec::new();
        let checks = parse(&section, &mut ignored);
        assert_eq!(checks["web"], HttpCheck { path: "/".into(), ..HttpCheck::default() });
        assert_eq!(ignored.len(), 4);
    }

    #[test]
    fn the_first_http_check_is_used_and_the_rest_is_reported() {
        let headers =
            json!([{"name": "Host", "value": "shop.test"}, {"name": "A", "value": "b"}, 7]);
        let section = json!({
            "web": [
                {"type": "startup", "path": "/metrics", "port": 9090},
                {"type": "startup", "path": "/started"},
                {"type": "readiness", "name": "up", "path": "/up", "content": "ok", "attempts": 3, "timeout": 30,
                    "httpHeaders": headers},
                {"path": "/other"},
            ],
            "admin-web": {"type": "startup", "path": "/admin"},
            "worker": 7,
        });
        let mut ignored = Vec::new();
        let checks = parse(&section, &mut ignored);
        let web = HttpCheck {
            path: "/up".into(),
            host: "shop.test".into(),
            content: "ok".into(),
            headers: [("A".into(), "b".into())].into(),
            timeout: 30,
            startup_only: false,
        };
        assert_eq!((checks.len(), &checks["web"], &*checks["admin-web"].path), (2, &web, "/admin"));
        assert!(checks["admin-web"].startup_only);
        ignored.sort();
        let want =
            ["web[0]", "web[1]", "web[2].attempts", "web[2].httpHeaders[2]", "web[3]", "worker[0]"];
        assert_eq!(ignored, want.map(|key| format!("healthchecks.{key}")));
    }
}
