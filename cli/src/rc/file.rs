//! Reads and writes the config file. Keys are case-insensitive, and the layout is the original's.
//! It contains secrets, so it is written atomically with mode 0600.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use super::{Cluster, Rc, RcError};

impl Rc {
    /// The file's content; a missing file is an empty one.
    pub fn load(path: &Path) -> Result<Self, RcError> {
        match std::fs::read_to_string(path) {
            Ok(text) => Self::parse(&text)
                .map_err(|message| RcError::Syntax { path: path.to_owned(), message }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(source) => Err(RcError::Read { path: path.to_owned(), source }),
        }
    }

    pub fn save(&self, path: &Path) -> Result<(), RcError> {
        // The file may be a symbolic link.
        let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        replace(&target, self.to_text().as_bytes())
            .map_err(|source| RcError::Write { path: target, source })
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let table: toml::Table =
            text.parse().map_err(|error: toml::de::Error| error.message().to_owned())?;
        let blocks = match get(&table, "cluster") {
            Some(toml::Value::Array(blocks)) => blocks.as_slice(),
            Some(_) => return Err("`cluster` must be an array of tables".to_owned()),
            None => &[],
        };
        let clusters = blocks.iter().filter_map(toml::Value::as_table).map(parse_cluster).collect();
        Ok(Self { default: get_string(&table, "default"), clusters })
    }

    pub fn to_text(&self) -> String {
        let mut text = String::new();
        if self.clusters.is_empty() {
            return text;
        }
        if !self.default.is_empty() {
            let _ = writeln!(text, "default = {}\n", quoted(&self.default));
        }
        for cluster in &self.clusters {
            text.push_str("[[cluster]]\n");
            for (key, value, always) in fields(cluster) {
                if always || !value.is_empty() {
                    let _ = writeln!(text, "  {key} = {}", quoted(value));
                }
            }
            text.push('\n');
        }
        text
    }
}

/// A block's keys in the order of the file, and whether an empty value is written.
fn fields(cluster: &Cluster) -> [(&'static str, &str, bool); 8] {
    [
        ("Name", &cluster.name, true),
        ("OAuthURL", &cluster.oauth_url, false),
        ("Key", &cluster.key, cluster.oauth_url.is_empty()),
        ("TLSPin", &cluster.tls_pin, false),
        ("ControllerURL", &cluster.controller_url, true),
        ("GitURL", &cluster.git_url, true),
        ("ImageURL", &cluster.image_url, true),
        ("DockerPushURL", &cluster.docker_push_url, false),
    ]
}

fn parse_cluster(table: &toml::Table) -> Cluster {
    Cluster {
        name: get_string(table, "name"),
        key: get_string(table, "key"),
        tls_pin: get_string(table, "tlspin"),
        controller_url: get_string(table, "controllerurl"),
        git_url: get_string(table, "giturl"),
        image_url: get_string(table, "imageurl"),
        docker_push_url: get_string(table, "dockerpushurl"),
        oauth_url: get_string(table, "oauthurl"),
    }
}

fn get<'a>(table: &'a toml::Table, key: &str) -> Option<&'a toml::Value> {
    table.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value)
}

fn get_string(table: &toml::Table, key: &str) -> String {
    get(table, key).and_then(toml::Value::as_str).unwrap_or_default().to_owned()
}

/// A TOML basic string.
fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            c if c.is_control() => {
                let _ = write!(quoted, "\\u{:04X}", u32::from(c));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

/// Replaces the file atomically, with mode 0600.
pub(crate) fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    kit_atomic_file::replace_with(path, 0o600, |file| {
        #[cfg(unix)]
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        file.write_all(content)
    })
}
