//! The update of a host by a package that another host has sent.

use serde::{Deserialize, Serialize};

/// The answer of `GET /host/package`: what became of the package that the host received last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackageStatus {
    pub state: PackageState,
    /// The end of what the update has printed.
    pub output: String,
}

/// How far the update of a host is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PackageState {
    /// The host has never received a package.
    None,
    Installing,
    Installed,
    /// The update has failed or was interrupted.
    Failed,
}
