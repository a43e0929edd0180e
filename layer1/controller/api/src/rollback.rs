//! What a rollback would change, and the record of one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Variable;
use crate::names::text_enum;
use crate::wire::absent;

/// Marks a deployment as the return to an earlier release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rollback {
    /// The number of the release that was requested.
    pub target: i64,
    /// Who requested it, as in a release.
    #[serde(skip_serializing_if = "absent")]
    pub author: String,
}

/// How the app would change if one of its releases were deployed now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RollbackPreview {
    /// The number of the current release; 0 if there is none.
    pub current: i64,
    /// The number of the requested release.
    pub target: i64,
    /// Absent if both releases have the same build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<CodeChange>,
    /// Variables that are equal in both releases are not listed.
    pub variables: Vec<VariableChange>,
    /// The changes of process types, limits and files, such as `Remove process type worker`.
    pub settings: Vec<String>,
    /// Present if every deployment of the requested release has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Send it as `preview` with the deployment, which is then refused if it would have another result. Viewers get none.
    #[serde(skip_serializing_if = "absent")]
    pub token: String,
}

/// Two builds, each named by its commit or image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CodeChange {
    pub before: String,
    pub after: String,
}

/// What a rollback does with one variable.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VariableChange {
    pub name: String,
    /// Empty for a variable of the whole app.
    #[serde(default, skip_serializing_if = "absent")]
    pub process_type: String,
    pub effect: VariableEffect,
    /// The current value, if it changes. Viewers get no values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// The value afterwards, if it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

impl VariableChange {
    pub fn variable(&self) -> Variable {
        Variable::new(&self.process_type, &self.name)
    }
}

/// Leaves out the values, which may be secrets.
impl std::fmt::Debug for VariableChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.effect, self.variable())
    }
}

text_enum! {
    /// The effect of a rollback on a variable.
    VariableEffect {
        Added = "added",
        Changed = "changed",
        Removed = "removed",
        /// It belongs to a database, and keeps its current value.
        Kept = "kept",
        /// It does not return, because the app no longer uses its database.
        Omitted = "omitted",
    }
}
