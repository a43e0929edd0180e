//! Names the commands that add the databases which a Rails app's `config/database.yml` lists and the app lacks.
//!
//! Rails gives `DATABASE_URL` only to the database `primary`. Each other one reads `NAME_DATABASE_URL`, or else connects
//! with the file's settings, which in a generated file name a database and a user that do not exist.

use serde_norway::Value;

use super::Project;
use crate::receiver::app_json::printable;

const FILE: &str = "config/database.yml";
const PRIMARY: &str = "primary";
/// How many merge keys are followed in a row.
const MAX_MERGES: usize = 8;

pub(super) fn warning(project: &Project<'_>, app: &str) -> Vec<String> {
    let is_set = |name: &str| project.env.contains_key(name);
    // The app has its own server, which may have all of these databases.
    if is_set("DB_HOST") || is_set("PGHOST") && !is_set("FLYNN_POSTGRES") {
        return Vec::new();
    }
    let mut lines = Vec::new();
    for (name, config) in without_url(project) {
        let Some(provider) = provider(&config) else { continue };
        let prefix = variable_prefix(&name);
        let option = if name == PRIMARY { String::new() } else { format!(" --as {prefix}") };
        lines.push(format!("         flynn -a {app} resource add {provider}{option}"));
    }
    if !lines.is_empty() {
        lines.insert(0, format!("-----> WARN: {FILE} lists databases without a URL. To add them:"));
    }
    lines
}

/// The names and settings of the databases for which the app has no variable with a URL.
fn without_url(project: &Project<'_>) -> Vec<(String, Value)> {
    let is_set = |name: &str| project.env.contains_key(name);
    let file = serde_norway::from_str::<Value>(&without_erb(&project.read(FILE)));
    let file = file.unwrap_or_default();
    let section = &file[project.environment("RAILS_ENV")];
    let mut databases: Vec<(&str, &Value)> = match section.as_mapping() {
        Some(entries) if setting(section, "adapter").is_none() => {
            entries.iter().filter_map(|(name, config)| Some((name.as_str()?, config))).collect()
        }
        _ => vec![(PRIMARY, section)],
    };
    databases.retain(|(name, _)| {
        let has_url = is_set(&format!("{}_URL", variable_prefix(name)))
            || (*name == PRIMARY && is_set("DATABASE_URL"));
        !has_url
    });
    databases.into_iter().map(|(name, config)| (name.to_owned(), config.clone())).collect()
}

fn variable_prefix(name: &str) -> String {
    format!("{}_DATABASE", printable(name).to_uppercase())
}

/// The provider of a database that needs a server, and whose settings do not locate one.
fn provider(config: &Value) -> Option<&'static str> {
    let is_local = |host: &Value| matches!(host.as_str(), Some("localhost" | "127.0.0.1"));
    let is_located = setting(config, "url").is_some()
        || setting(config, "host").is_some_and(|host| !is_local(host));
    let is_replica = setting(config, "replica").and_then(Value::as_bool) == Some(true);
    if is_located || is_replica || setting(config, "database").is_none() {
        return None;
    }
    match setting(config, "adapter")?.as_str()? {
        "postgresql" | "postgis" => Some("postgres"),
        "mysql2" | "trilogy" => Some("mysql"),
        _ => None,
    }
}

/// Follows nested merge keys, which [`Value::apply_merge`] does not.
fn setting<'a>(config: &'a Value, name: &str) -> Option<&'a Value> {
    let merged = std::iter::successors(Some(config), |config| config.get("<<"));
    merged.take(MAX_MERGES).find_map(|config| config.get(name)).filter(|value| !value.is_null())
}

/// Removes ERB's statements, and replaces each expression with a word.
fn without_erb(text: &str) -> String {
    let mut parts = text.split("<%");
    let mut yaml = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (code, rest) = part.split_once("%>").unwrap_or((part, ""));
        if code.starts_with('=') {
            // The generated file for MySQL falls back to the loopback address.
            yaml.push_str(if code.contains("\"DB_HOST\") {") { "localhost" } else { "erb" });
        }
        yaml.push_str(rest);
    }
    yaml
}
