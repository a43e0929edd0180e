//! Names of kernel objects, validated before they are used in firewall rules and paths.

use std::fmt;
use std::str::FromStr;

/// Why a text is not a name the kernel takes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid {what} name {text:?}: expected 1 to {max} characters of a-z, 0-9, '_', starting with a letter"
)]
pub struct NameError {
    what: &'static str,
    max: usize,
    text: String,
}

/// Defines a newtype for a validated name.
macro_rules! names {
    ($($(#[$doc:meta])* $name:ident($what:literal, $max:literal),)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name(String);

        impl $name {
            /// The name as the kernel knows it.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = NameError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                if is_name(text, $max) {
                    Ok(Self(text.to_owned()))
                } else {
                    Err(NameError { what: $what, max: $max, text: text.to_owned() })
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    )*};
}

names! {
    /// The bridge of a host's jobs. Names of links have at most 15 characters.
    BridgeName("bridge", 15),
    /// The WireGuard device of a host.
    DeviceName("WireGuard device", 15),
    /// The nftables table of a host (one of family inet, one of family netdev, same name).
    TableName("nftables table", 32),
    /// The prefix of a host's veth links; eight hexadecimal digits of the address follow.
    VethPrefix("veth prefix", 7),
}

/// Allows only characters that have no special meaning for nft and in paths.
fn is_name(text: &str, max: usize) -> bool {
    let word = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    text.len() <= max
        && text.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase())
        && text.bytes().all(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_contain_rules_or_paths() {
        assert_eq!("flynnbr0".parse::<BridgeName>().unwrap().as_str(), "flynnbr0");
        let long = "a".repeat(16);
        for bad in ["", "0a", "a b", "a;drop", "../a", "a\"", "A", "a-b", long.as_str()] {
            assert!(bad.parse::<BridgeName>().is_err(), "{bad}");
        }
    }
}
