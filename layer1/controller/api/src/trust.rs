//! Trust rules, by which a CI job exchanges its OpenID Connect token for a deploy token.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::accounts::opaque_debug;

opaque_debug!(TokenExchange);

/// Which CI jobs may deploy an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTrustRule {
    /// Unique within the app: lowercase letters, digits and dashes.
    pub name: String,
    /// An HTTPS URL, for example `https://token.actions.githubusercontent.com`.
    pub issuer: String,
    pub audience: String,
    /// The claim `sub`. It may end with `*` after the repository, as in `repo:acme/shop:*`.
    pub subject: String,
    /// Further claims that must have these values. A value may end with `*`.
    #[serde(default)]
    pub claims: BTreeMap<String, String>,
    /// The PEM certificate of the issuer's private CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// A stored trust rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrustRule {
    pub name: String,
    pub issuer: String,
    pub audience: String,
    pub subject: String,
    pub claims: BTreeMap<String, String>,
    /// The address of its creator. The rule works while that user is an admin of the app. A rule that was created with
    /// the cluster key has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub created_at: Timestamp,
}

/// A CI job's request for a deploy token.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenExchange {
    /// The app's name or ID.
    pub app: String,
    /// The job's OpenID Connect token.
    pub token: String,
}
