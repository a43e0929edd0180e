//! How far the move of a database is.

use std::fmt;

use kit_units::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a move's running copy. It is updated every second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MoveProgress {
    /// What the servers are doing, for people, such as `copying the data`.
    pub stage: String,
    /// How much was transferred. The total differs from the database's size on disk.
    pub bytes: u64,
    /// For how long the database has been unavailable. Null during the rehearsal.
    pub paused_seconds: Option<u64>,
}

impl fmt::Display for MoveProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.paused_seconds {
            Some(seconds) => write!(f, "Paused for {seconds} s")?,
            None => f.write_str("Rehearsal")?,
        }
        write!(f, ": {}, {} transferred", self.stage, Bytes(self.bytes).rounded())
    }
}
