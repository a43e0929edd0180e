//! Typed identifiers: a function with an argument of type [`AppId`] does not accept a
//! [`ReleaseId`].
//!
//! The controller's objects have UUIDs in lower case. A job's id is `<host id>-<uuid>`, and a
//! host's id is chosen by the operator.
#![forbid(unsafe_code)]

use std::fmt;
use std::str::FromStr;

/// Why a text is not an id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseIdError {
    /// The text is no UUID in lower case.
    #[error("{0:?} is not a valid id")]
    NotAUuid(String),
    /// A host id that is empty, too long, or has characters other than letters, digits, `_` and
    /// `.`.
    #[error(
        "host id {0:?} must be 1 to 63 letters, digits, '_' or '.': dashes separate it from the job"
    )]
    HostId(String),
    /// A job id without a host part or a unique part.
    #[error("invalid job id {0:?}: it must be HOST-UUID")]
    JobId(String),
}

/// Whether `text` is a UUID with 36 characters in lower case.
pub fn is_uuid(text: &str) -> bool {
    text.len() == 36
        && text.bytes().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte),
        })
}

/// Defines a type for the text of a UUID.
macro_rules! uuid_ids {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }

            #[cfg(feature = "random")]
            pub fn random() -> Self {
                Self(uuid::Uuid::new_v4().to_string())
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                if is_uuid(text) { Ok(Self(text.to_owned())) } else { Err(ParseIdError::NotAUuid(text.to_owned())) }
            }
        }

        text_form!($name, "uuid");
    )*};
}

/// Implements `Display` and, with the feature `serde`, encoding, decoding and a JSON Schema.
macro_rules! text_form {
    ($name:ident $(, $format:literal)?) => {
        #[cfg(feature = "serde")]
        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({"type": "string" $(, "format": $format)?})
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        #[cfg(feature = "serde")]
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        #[cfg(feature = "serde")]
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

uuid_ids! {
    AppId,
    /// Id of an artifact: an image or a slug.
    ArtifactId,
    DeploymentId,
    /// Id of a group of apps.
    GroupId,
    /// Id of an operation of several steps, such as the rotation of a password.
    OperationId,
    /// Id of a provider of resources, such as the PostgreSQL appliance.
    ProviderId,
    ReleaseId,
    /// Id of a resource, such as a database.
    ResourceId,
    RouteId,
    /// Id of a request to scale a formation.
    ScaleRequestId,
    VolumeId,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(String);

impl HostId {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The default id of a host: its hostname without dashes, because a job's id has a dash after
    /// the host's id.
    pub fn from_hostname(hostname: &str) -> Result<Self, ParseIdError> {
        hostname.replace('-', "").parse()
    }
}

impl FromStr for HostId {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
        if text.is_empty() || text.len() > 63 || !text.chars().all(allowed) {
            return Err(ParseIdError::HostId(text.to_owned()));
        }
        Ok(Self(text.to_owned()))
    }
}

text_form!(HostId);

/// Id of a job: `<host id>-<unique part>`.
///
/// The unique part of Flynn's own ids is a UUID. Other clients may use letters, digits, `-`, `_`
/// and `.`, because files and cgroups have the id as their name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(String);

impl JobId {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Creates an id for a job on `host`.
    #[cfg(feature = "random")]
    pub fn random(host: &HostId) -> Self {
        Self(format!("{host}-{}", uuid::Uuid::new_v4()))
    }

    /// The text before the first dash.
    pub fn host_part(&self) -> &str {
        self.0.split_once('-').map_or("", |(host, _)| host)
    }

    /// The text after the first dash, which is also the hostname in the job's container.
    pub fn unique_part(&self) -> &str {
        self.0.split_once('-').map_or(&self.0, |(_, unique)| unique)
    }
}

impl FromStr for JobId {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || ParseIdError::JobId(text.to_owned());
        let (host, unique) = text.split_once('-').ok_or_else(wrong)?;
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if host.parse::<HostId>().is_err()
            || unique.is_empty()
            || text.len() > 128
            || !unique.chars().all(allowed)
        {
            return Err(wrong());
        }
        Ok(Self(text.to_owned()))
    }
}

text_form!(JobId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_are_lower_case_and_complete() {
        let good = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        assert_eq!(good.parse::<AppId>().unwrap().as_str(), good);
        for bad in
            ["", "x", "0F0E0D0C-1111-4222-8333-ABCDEFABCDEF", "0f0e0d0c11114222-8333-abcdefabcdef"]
        {
            assert!(bad.parse::<AppId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_job_id_splits_at_the_first_dash() {
        let id: JobId = "host1-0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().unwrap();
        assert_eq!(id.host_part(), "host1");
        assert_eq!(id.unique_part(), "0f0e0d0c-1111-4222-8333-abcdefabcdef");
        for bad in ["", "host1", "-x", "host1-", "host1-../../etc", "host1-a b"] {
            assert!(bad.parse::<JobId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_host_id_is_the_host_name_without_dashes() {
        assert_eq!(HostId::from_hostname("web-1-eu").unwrap().as_str(), "web1eu");
        assert!("a-b".parse::<HostId>().is_err());
    }
}
