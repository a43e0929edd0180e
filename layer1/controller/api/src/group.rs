//! Groups: apps of one team that reach each other by short names.

use kit_ids::{AppId, GroupId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::absent;
use crate::{App, Timestamp};

/// The most apps in one group.
pub const MAX_GROUP_MEMBERS: usize = 100;
/// The most short names of one app.
pub const MAX_SHORT_NAMES: usize = 16;
const MAX_LABEL_LENGTH: usize = 63;
const MAX_NAME_LENGTH: usize = 253;

/// Apps of one team that reach each other by short names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Group {
    pub id: GroupId,
    /// Unique among the cluster's groups.
    pub name: String,
    /// The team of the group and of all its apps.
    pub team: String,
    /// The apps that the caller can see, sorted by name.
    pub members: Vec<GroupMember>,
    /// When it was created.
    pub created_at: Timestamp,
}

/// An app in a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupMember {
    /// The ID of the app.
    pub app: AppId,
    pub app_name: String,
    /// The short names that resolve to the app's jobs.
    pub names: Vec<String>,
}

/// A request to create a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGroup {
    /// Lower-case letters, digits and dashes.
    pub name: String,
    /// The default is the same as for a new app.
    #[serde(default, skip_serializing_if = "absent")]
    pub team: String,
}

/// The group of an app, and the app's short names in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Membership {
    /// The ID of the group.
    pub id: GroupId,
    /// The name of the group.
    pub name: String,
    /// The short names that resolve to the app's jobs.
    pub names: Vec<String>,
    /// The short names of all members that contain a dot. The app's jobs never send them to public DNS.
    #[serde(default, skip_serializing_if = "absent")]
    pub dotted_names: Vec<String>,
}

/// A request to add an app to a group, or to replace its short names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MembershipUpdate {
    /// The group's name or ID.
    pub group: String,
    /// The app's short names. Without any, a member keeps its names, and another app gets its own name without the
    /// prefix `GROUP-`.
    #[serde(default, skip_serializing_if = "absent")]
    pub names: Vec<String>,
}

/// An app after it has joined or left a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MembershipChange {
    pub app: App,
    /// What the caller still has to do, such as a restart.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Why a text cannot be a short name or a host alias.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidShortName {
    #[error(
        "invalid short name {0:?}: expected letters, digits, '-' and '_', in parts of 1 to \
         {MAX_LABEL_LENGTH} characters that are separated by dots, and at most {MAX_NAME_LENGTH} in total"
    )]
    Syntax(String),
    #[error("invalid short name {0:?}: it would be read as an IP address")]
    Address(String),
    #[error("invalid short name {0:?}: localhost, discoverd and the names below them are reserved")]
    Reserved(String),
}

/// Validates a short name or host alias, and returns it in lower case.
pub fn short_name(text: &str) -> Result<String, InvalidShortName> {
    let name = text.to_ascii_lowercase();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| {
        (1..=MAX_LABEL_LENGTH).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    if name.len() > MAX_NAME_LENGTH || !name.split('.').all(is_label) {
        Err(InvalidShortName::Syntax(text.chars().take(MAX_NAME_LENGTH).collect()))
    } else if name.parse::<std::net::Ipv4Addr>().is_ok() {
        Err(InvalidShortName::Address(name))
    } else if matches!(name.rsplit('.').next(), Some("localhost" | "discoverd")) {
        Err(InvalidShortName::Reserved(name))
    } else {
        Ok(name)
    }
}
