//! Which connections jobs may open to each other: the one table that both the firewall's rules and
//! the programs of the fast path are generated from. Pure.

use crate::job::Partition;

/// The connections that jobs of one partition may open to jobs of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    All,
    /// Those between jobs of one [group](crate::groups).
    SameGroup,
    /// Those to the TCP ports of databases.
    Databases,
    Nothing,
}

/// The packets of a job that may take the fast path. Connection tracking does not see them, so these
/// are the packets of flows that the firewall accepts whoever opened the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FastPackets {
    All,
    /// Those between jobs of one group.
    SameGroup,
    /// Those between jobs of the default team, which need no look-up of the other host's job.
    DefaultTeam,
    /// Those from the port of a database.
    FromDatabases,
    /// Those to the port of a database.
    ToDatabases,
    None,
}

/// The settings of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Whether jobs reach those of other apps through the router only.
    pub(crate) isolate_apps: bool,
}

impl Policy {
    /// The connections that jobs of partition `from` may open to those of partition `to`.
    pub(crate) fn access(self, from: Partition, to: Partition) -> Access {
        use Partition::{Background, System, User};
        match (from, to) {
            (System, _) => Access::All,
            (User | Background, System) => Access::Databases,
            (User | Background, User) => Access::SameGroup,
            (User | Background, Background) => Access::Nothing,
        }
    }

    /// The packets between two jobs of this host that may take the fast path.
    pub(crate) fn fast_between(self, from: Partition, to: Partition) -> FastPackets {
        match (self.access(from, to), self.access(to, from)) {
            (Access::All, Access::All) => FastPackets::All,
            (Access::SameGroup, Access::SameGroup) => FastPackets::SameGroup,
            (Access::All, Access::Databases) => FastPackets::FromDatabases,
            (Access::Databases, Access::All) => FastPackets::ToDatabases,
            (Access::All | Access::SameGroup | Access::Databases | Access::Nothing, _) => {
                FastPackets::None
            }
        }
    }

    /// The packets that a job of this host may receive by the fast path from any job of another
    /// host. Those that it sends there are the same with the ports exchanged: the other host decides
    /// about them.
    pub(crate) fn fast_from_other_hosts(self, to: Partition) -> FastPackets {
        let accesses = Partition::ALL.map(|from| self.access(from, to));
        let is_at_least = |least| accesses.iter().all(|a| *a == Access::All || *a == least);
        if is_at_least(Access::SameGroup) && !self.isolate_apps {
            FastPackets::DefaultTeam
        } else if is_at_least(Access::Databases) {
            FastPackets::ToDatabases
        } else {
            FastPackets::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Partition::{Background, System, User};

    #[test]
    fn the_fast_path_takes_whole_flows_only() {
        for isolate_apps in [false, true] {
            let policy = Policy { isolate_apps };
            for (from, to, want) in [
                (User, User, FastPackets::SameGroup),
                (System, System, FastPackets::All),
                (User, System, FastPackets::ToDatabases),
                (Background, System, FastPackets::ToDatabases),
                (System, User, FastPackets::FromDatabases),
                (System, Background, FastPackets::FromDatabases),
                (User, Background, FastPackets::None),
                (Background, User, FastPackets::None),
                (Background, Background, FastPackets::None),
            ] {
                assert_eq!(policy.fast_between(from, to), want, "{from} {to} {isolate_apps}");
            }
            let received = if isolate_apps { FastPackets::None } else { FastPackets::DefaultTeam };
            assert_eq!(policy.fast_from_other_hosts(User), received);
            assert_eq!(policy.fast_from_other_hosts(System), FastPackets::ToDatabases);
            assert_eq!(policy.fast_from_other_hosts(Background), FastPackets::None);
        }
    }

    /// The firewall has one chain for both.
    #[test]
    fn apps_and_builds_reach_the_same_jobs() {
        for isolate_apps in [false, true] {
            let policy = Policy { isolate_apps };
            for to in Partition::ALL {
                assert_eq!(policy.access(User, to), policy.access(Background, to));
                assert_eq!(policy.access(System, to), Access::All);
            }
        }
    }
}
