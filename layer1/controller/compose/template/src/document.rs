//! Reads a `template.toml`, without expanding it.

use std::collections::BTreeMap;

use toml::{Table, Value};

use crate::{Domain, Error, MAX_BYTES};

#[derive(Default)]
pub(crate) struct Document {
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) domains: Vec<Domain>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) notes: Vec<String>,
}

pub(crate) struct Mount {
    pub(crate) path: String,
    pub(crate) content: String,
}

impl Document {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        if text.len() > MAX_BYTES {
            return Err(Error::TooLarge);
        }
        let mut document = Self::default();
        let mut root = parse_toml(text)?;
        for (name, value) in table(root.remove("variables"), "variables")? {
            let value = scalar(value, &format!("variables.{name}"))?;
            document.variables.insert(name, value);
        }
        let mut config = table(root.remove("config"), "config")?;
        if let Some(env) = config.remove("env") {
            document.read_env(env)?;
        }
        for domain in array(config.remove("domains"), "config.domains")? {
            document.read_domain(table(Some(domain), "config.domains")?)?;
        }
        for mount in array(config.remove("mounts"), "config.mounts")? {
            document.read_mount(table(Some(mount), "config.mounts")?)?;
        }
        document.note_unused("", &root);
        document.note_unused("config.", &config);
        Ok(document)
    }

    /// Accepts a table, or an array of tables and `NAME=VALUE` lines.
    fn read_env(&mut self, env: Value) -> Result<(), Error> {
        let items = if let Value::Array(items) = env { items } else { vec![env] };
        for item in items {
            if let Value::String(line) = &item {
                let line = line.trim();
                match line.split_once('=') {
                    _ if line.is_empty() || line.starts_with('#') => {}
                    Some((name, value)) => self.add_env(name.trim(), value)?,
                    None => self.note(format!("config.env: {line:?} has no value and no effect")),
                }
                continue;
            }
            for (name, value) in table(Some(item), "config.env")? {
                let key = format!("config.env.{name}");
                if value.is_array() || value.is_table() {
                    self.note(format!("{key} has no effect"));
                } else {
                    self.add_env(&name, &scalar(value, &key)?)?;
                }
            }
        }
        Ok(())
    }

    fn add_env(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if name.is_empty() || !name.chars().all(is_allowed) {
            let key = format!("name {name:?} in config.env");
            return Err(Error::invalid(key, "letters, digits and the characters _ . -"));
        }
        self.env.insert(name.to_owned(), unquote(value).to_owned());
        Ok(())
    }

    fn read_domain(&mut self, mut entry: Table) -> Result<(), Error> {
        let mut take = |key| {
            entry.remove(key).map(|it| scalar(it, &format!("config.domains.{key}"))).transpose()
        };
        let service = take("serviceName")?
            .ok_or_else(|| Error::invalid("config.domains", "a serviceName in each entry"))?;
        let port = take("port")?.and_then(|port| port.parse().ok()).filter(|port| *port != 0);
        let port =
            port.ok_or_else(|| Error::invalid("config.domains.port", "a number from 1 to 65535"))?;
        let host = take("host")?.filter(|it| !it.is_empty()).unwrap_or_else(|| "${domain}".into());
        let path = take("path")?.filter(|path| !matches!(path.as_str(), "" | "/"));
        let strip_path = take("stripPath")?.is_some_and(|it| it == "true");
        self.domains.push(Domain { service, port, host, path, strip_path });
        self.note_unused("config.domains.", &entry);
        Ok(())
    }

    fn read_mount(&mut self, mut entry: Table) -> Result<(), Error> {
        let Some(path) = entry.remove("filePath") else {
            self.note("an entry of config.mounts has no filePath and no effect".to_owned());
            return Ok(());
        };
        let path = scalar(path, "config.mounts.filePath")?;
        let content = entry.remove("content").map(|it| scalar(it, "config.mounts.content"));
        self.mounts.push(Mount { path, content: content.transpose()?.unwrap_or_default() });
        self.note_unused("config.mounts.", &entry);
        Ok(())
    }

    fn note_unused(&mut self, prefix: &str, rest: &Table) {
        for key in rest.keys() {
            self.note(format!("{prefix}{key} has no effect"));
        }
    }

    fn note(&mut self, note: String) {
        const MAX_NOTES: usize = 100;
        if self.notes.len() < MAX_NOTES && !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

/// Dokploy's parser also accepts `[[config.mounts]]` after `mounts = []`, and templates rely on that.
fn parse_toml(text: &str) -> Result<Table, Error> {
    text.parse().or_else(|error: toml::de::Error| {
        text.replacen("\nmounts = []", "\n", 1).parse().map_err(|_| {
            let start = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
            Error::Syntax { line, message: error.message().to_owned() }
        })
    })
}

/// Dokploy writes values into a `.env` file as they are, so templates use its quotes and comments.
fn unquote(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\''].into_iter().find_map(|it| value.strip_prefix(it)?.strip_suffix(it));
    quoted.unwrap_or_else(|| value.split_once(" #").map_or(value, |(value, _)| value.trim_end()))
}

fn table(value: Option<Value>, key: &str) -> Result<Table, Error> {
    match value {
        None => Ok(Table::new()),
        Some(Value::Table(table)) => Ok(table),
        Some(_) => Err(Error::invalid(key, "a table")),
    }
}

fn array(value: Option<Value>, key: &str) -> Result<Vec<Value>, Error> {
    match value {
        None => Ok(Vec::new()),
        Some(Value::Array(items)) => Ok(items),
        Some(_) => Err(Error::invalid(key, "an array")),
    }
}

fn scalar(value: Value, key: &str) -> Result<String, Error> {
    match value {
        Value::String(text) => Ok(text),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(flag) => Ok(flag.to_string()),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => {
            Err(Error::invalid(key, "a string, number or boolean"))
        }
    }
}
