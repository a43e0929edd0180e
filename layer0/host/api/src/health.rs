//! The current state of a host's machine: the answer of `GET /host/health`, an extension.

use std::net::Ipv4Addr;

use kit_http::null_as_default;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The state of a machine, for the diagnosis of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostHealth {
    /// The time of its clock when it answered.
    pub now: Timestamp,
    /// Directory of state, layers, volumes and scratch disks.
    pub data_dir: String,
    /// The file system of that folder.
    pub disk: Space,
    /// Memory; free is what programs can get without swapping.
    pub memory: Space,
    /// Addresses of the members it knows.
    #[serde(deserialize_with = "null_as_default")]
    pub members: Vec<Ipv4Addr>,
}

/// Total and free bytes. A total of zero means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Space {
    pub total: u64,
    /// Bytes that are not used.
    pub free: u64,
}
