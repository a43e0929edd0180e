//! Recognizes the level of a log line in the common formats: JSON, logfmt, a word in capitals, and exceptions.

use serde::Serialize;
use serde_json::Value;

/// Loggers put the level before the message, after at most a time and some IDs.
const MAX_WORDS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Error,
    Warning,
    Info,
}

impl Level {
    /// `Info` unless the line says otherwise. Many programs write everything to stderr, so the stream says nothing.
    pub fn of_line(text: &str) -> Self {
        let level = match serde_json::from_str(text) {
            Ok(Value::Object(members)) => ["level", "severity", "levelname", "lvl", "s"]
                .into_iter()
                .find_map(|key| Self::of_value(members.get(key)?)),
            _ => text.split_whitespace().take(MAX_WORDS).enumerate().find_map(Self::of_word),
        };
        level.unwrap_or(Self::Info)
    }

    fn of_value(value: &Value) -> Option<Self> {
        // The numbers are those of pino and Bunyan.
        match (value.as_u64(), value.as_str()) {
            (Some(50..=60), _) | (_, Some("E" | "F")) => Some(Self::Error),
            (Some(40), _) | (_, Some("W")) => Some(Self::Warning),
            (_, name) => Self::of_name(name?),
        }
    }

    fn of_word((index, word): (usize, &str)) -> Option<Self> {
        let value = ["level=", "lvl=", "at="].into_iter().find_map(|key| word.strip_prefix(key));
        let name = value.unwrap_or(word).trim_matches(|c: char| !c.is_alphanumeric());
        let is_label = word.ends_with(':');
        let is_exception = is_label && (name.ends_with("Error") || name.ends_with("Exception"));
        if is_exception || (index == 0 && name == "Traceback") {
            return Some(Self::Error);
        }
        // Python's default format is `ERROR:root:text`, and Laravel's is `production.ERROR: text`.
        let mut parts = name.split([':', '.']).filter(|part| !part.contains(char::is_lowercase));
        let is_marked = index == 0 || is_label || value.is_some() || word.starts_with('[');
        let marked = Self::of_name(name).filter(|_| is_marked);
        marked.or_else(|| parts.find_map(Self::of_name).filter(|_| !word.contains('/')))
    }

    fn of_name(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "error" | "err" | "fatal" | "panic" | "crit" | "critical" | "severe" | "emerg" => {
                Some(Self::Error)
            }
            "warn" | "warning" => Some(Self::Warning),
            "info" | "notice" | "debug" | "trace" => Some(Self::Info),
            _ => None,
        }
    }
}
