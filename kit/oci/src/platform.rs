//! Image platforms, with Go's names for architectures and operating systems.

use kit_artifact::Architecture;
use serde::{Deserialize, Serialize};

use crate::wire::null_as_default;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// Such as `amd64` or `arm64`.
    #[serde(deserialize_with = "null_as_default")]
    pub architecture: String,
    /// Such as `linux`.
    #[serde(deserialize_with = "null_as_default")]
    pub os: String,
    /// Such as `v8`, where an architecture has several.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

impl Platform {
    /// Linux on the CPU architecture of this build.
    pub fn host() -> Self {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            "x86" => "386",
            other => other,
        };
        Self {
            architecture: architecture.to_owned(),
            os: "linux".to_owned(),
            variant: String::new(),
        }
    }

    /// Whether images for `self` run on `host`. Variants are ignored.
    pub fn runs_on(&self, host: &Self) -> bool {
        self.normalized_architecture() == host.normalized_architecture() && self.os == host.os
    }

    /// Like Docker, reads `x86_64` as `amd64` and `aarch64` as `arm64`.
    fn normalized_architecture(&self) -> &str {
        match self.architecture.parse::<Architecture>() {
            Ok(known) => known.as_str(),
            Err(_) => &self.architecture,
        }
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if self.variant.is_empty() { Ok(()) } else { write!(f, "/{}", self.variant) }
    }
}
