//! Parses the routes, volumes and files of `app.json`. They are Flynn's own keys, so an unknown key in them is
//! an error.

use serde::Deserialize;

/// An entry of `routes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a route, such as {\"domain\": \"example.com\"}")]
pub struct RouteEntry {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub domain: String,
    pub path: String,
    /// The public port of a TCP or UDP route.
    pub port: u16,
    pub process: Option<String>,
    pub process_port: Option<u16>,
}

/// A value of `volumes`, whose keys are `TYPE:PATH`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a volume, such as {\"size\": \"5GB\"} or {}")]
pub struct VolumeEntry {
    pub size: Option<String>,
    /// The name of a shared volume.
    pub name: String,
    /// The app that owns the shared volume.
    pub app: String,
    pub read_only: bool,
    /// Each job gets its own volume.
    pub per_job: bool,
}

/// A value of `files`, whose keys are paths in the job.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a file, such as {\"source\": \"config/app.conf\"}")]
pub struct FileEntry {
    /// The path in the repository, relative to `app.json`.
    pub source: String,
    /// The permissions as octal digits.
    pub mode: Option<String>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    #[serde(default)]
    pub writable: bool,
}
