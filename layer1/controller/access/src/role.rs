//! The roles, from the weakest to the strongest.

use std::fmt;
use std::str::FromStr;

/// A role includes all weaker ones, which are listed before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Role {
    /// Reads state and logs, but no secrets.
    Viewer,
    /// Runs code in an app, and can therefore read its secrets.
    Deployer,
    /// Manages an app's domains, databases and access. On a team, also creates apps and manages members.
    Admin,
    /// Equivalent to root on every host.
    ClusterAdmin,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Deployer, Self::Admin, Self::ClusterAdmin];

    /// The name in the API and in the database.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Admin => "admin",
            Self::ClusterAdmin => "cluster-admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid role {0:?}: expected viewer, deployer, admin or cluster-admin")]
pub struct UnknownRole(String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(name: &str) -> Result<Self, UnknownRole> {
        let role = Self::ALL.into_iter().find(|role| role.as_str() == name);
        role.ok_or_else(|| UnknownRole(name.to_owned()))
    }
}

/// Why an action is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The caller has no role on the object, and must not learn that it exists.
    Hidden,
    /// The caller's role is too weak.
    Needs { needed: Role, has: Role },
}

/// Checks the caller's role on an object against the one that an action requires.
pub fn require(has: Option<Role>, needed: Role) -> Result<(), Denied> {
    match has {
        None => Err(Denied::Hidden),
        Some(has) if has < needed => Err(Denied::Needs { needed, has }),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for role in Role::ALL {
            assert_eq!(role.to_string().parse(), Ok(role));
        }
        assert!("owner".parse::<Role>().is_err());
    }

    #[test]
    fn a_role_includes_the_weaker_ones() {
        assert_eq!(require(Some(Role::Admin), Role::Deployer), Ok(()));
        let (needed, has) = (Role::Deployer, Role::Viewer);
        assert_eq!(require(Some(has), needed), Err(Denied::Needs { needed, has }));
        assert_eq!(require(None, Role::Viewer), Err(Denied::Hidden));
    }
}
