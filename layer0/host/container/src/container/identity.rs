//! Who a job's program runs as: numbers of its description, or a name that the image's own accounts
//! know.

use kit_oci::{Accounts, MAX_ID, User};

use super::InRoot;
use crate::error::SetupError;
use crate::protocol::JobSpec;

/// Numbers inside the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    /// The value of HOME, where the job's environment has none.
    pub(crate) home: Option<String>,
}

impl Identity {
    /// Reads the image's accounts only if the description names a user.
    pub(crate) fn resolve(spec: &JobSpec, root: &InRoot<'_>) -> Result<Self, SetupError> {
        if spec.user.is_empty() {
            let id = spec.uid.max(spec.gid);
            if spec.user_namespace.is_some() && id > MAX_ID {
                let reason = format!("invalid user or group ID {id}: expected at most {MAX_ID}");
                return Err(SetupError::because("finding the user", &reason));
            }
            return Ok(Self { uid: spec.uid, gid: spec.gid, groups: Vec::new(), home: None });
        }
        let (passwd, group) = (root.read_text("etc/passwd")?, root.read_text("etc/group")?);
        let accounts = Accounts { passwd: &passwd, group: &group };
        let found = accounts
            .resolve(&User::parse(&spec.user))
            .map_err(|error| SetupError::because("finding the user", &error.to_string()))?;
        let has_home = spec.env.iter().any(|(key, _)| key == "HOME");
        let home = Some(found.home).filter(|_| !has_home);
        Ok(Self { uid: found.uid, gid: found.gid, groups: found.groups, home })
    }
}
