//! Variables of a team, which its apps refer to.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::wire::absent;

/// A variable of a team, with the apps that refer to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedVariable {
    pub name: String,
    /// Absent if the variable is write-only, and for viewers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    pub write_only: bool,
    pub updated_at: Timestamp,
    pub uses: Vec<SharedVariableUse>,
}

/// A variable of an app that refers to a shared variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedVariableUse {
    /// The name of the app.
    pub app: String,
    /// The name of the app's variable.
    pub name: String,
    /// The name of the shared variable.
    pub shared: String,
    /// Whether the app's current release lacks the current value. To deploy it, refer to the variable again.
    pub outdated: bool,
}

/// A change of a team's variables. It deploys no app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SharedEnvChange {
    /// Values by name. A write-only variable stays write-only.
    #[serde(skip_serializing_if = "absent")]
    pub set: BTreeMap<String, String>,
    /// Values by name that the API never returns.
    #[serde(skip_serializing_if = "absent")]
    pub write_only: BTreeMap<String, String>,
    /// The names of the variables to remove. No app may refer to them.
    #[serde(skip_serializing_if = "absent")]
    pub unset: Vec<String>,
}
