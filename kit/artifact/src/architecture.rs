//! The CPU architectures that Flynn's hosts can have, and the names that other software uses for them.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The CPU architecture of a host, and so of its cluster.
///
/// The default is amd64, because data without an architecture dates from when there was no other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Architecture {
    #[default]
    Amd64,
    Arm64,
}

impl Architecture {
    /// The architecture that this program was built for. A client's says nothing about its cluster's.
    pub const NATIVE: Self = if cfg!(target_arch = "aarch64") { Self::Arm64 } else { Self::Amd64 };

    /// The name in Debian packages, OCI images, Go and Flynn's own APIs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// The name in `uname -m`, and in GNU and Rust target triples.
    pub const fn machine(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The file name of a Debian package, such as `flynn_1.0.0_arm64.deb`.
    pub fn package_file(self, package: &str, version: &str) -> String {
        format!("{package}_{version}_{self}.deb")
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A name that is not that of a supported architecture.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unsupported architecture {0:?}: expected amd64 or arm64")]
pub struct UnsupportedArchitecture(pub String);

impl FromStr for Architecture {
    type Err = UnsupportedArchitecture;

    /// Accepts the names of both [`Self::as_str`] and [`Self::machine`].
    fn from_str(name: &str) -> Result<Self, Self::Err> {
        [Self::Amd64, Self::Arm64]
            .into_iter()
            .find(|known| name == known.as_str() || name == known.machine())
            .ok_or_else(|| UnsupportedArchitecture(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn architecture_names_round_trip() {
        for architecture in [Architecture::Amd64, Architecture::Arm64] {
            assert_eq!(architecture.as_str().parse(), Ok(architecture));
            assert_eq!(architecture.machine().parse(), Ok(architecture));
            assert_eq!(serde_json::to_value(architecture).unwrap(), architecture.as_str());
        }
        assert_eq!(Architecture::NATIVE.machine(), std::env::consts::ARCH);
        assert_eq!(Architecture::Arm64.package_file("flynn", "1.0"), "flynn_1.0_arm64.deb");
        for name in ["", "armhf", "armv7l", "AMD64"] {
            assert_eq!(name.parse::<Architecture>(), Err(UnsupportedArchitecture(name.to_owned())));
        }
    }
}
