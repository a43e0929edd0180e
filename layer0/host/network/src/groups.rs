//! The groups of jobs that may connect to each other, and their numbers in rules and maps. Pure.
//!
//! Here, a group is a team. If apps are isolated, it is one app, or one of the users' groups of apps, which this
//! crate calls an *app group*. Each host numbers the groups itself, and no number leaves the host or outlives the
//! daemon, so two groups never have the same number.

use std::collections::{BTreeMap, BTreeSet};

use host_api::JobOwner;

use crate::policy::Policy;

/// The number of the default team if apps are not isolated. If they are, it is that of jobs without an app,
/// which reach no other job.
pub(crate) const NO_GROUP: u32 = 0;

/// The numbers that are in use.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    numbers: BTreeMap<JobOwner, u32>,
    last: u32,
}

impl Groups {
    /// The number of the group of a job outside partition `system`.
    pub(crate) fn number(&mut self, policy: Policy, owner: JobOwner) -> u32 {
        let group = match (policy.isolate_apps, &owner.team, &owner.app) {
            (true, _, None) | (false, None, _) => return NO_GROUP,
            (true, _, Some(_)) if owner.app_group.is_some() => JobOwner { app: None, ..owner },
            (true, _, Some(_)) => owner,
            (false, Some(_), _) => JobOwner { team: owner.team, ..JobOwner::default() },
        };
        *self.numbers.entry(group).or_insert_with(|| {
            self.last += 1;
            self.last
        })
    }

    /// Forgets all other groups. Their numbers are not used again.
    pub(crate) fn retain(&mut self, used: &BTreeSet<u32>) {
        self.numbers.retain(|_, number| used.contains(number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(team: Option<&str>, app: Option<u8>) -> JobOwner {
        let app =
            app.map(|n| format!("00000000-0000-4000-8000-0000000000{n:02x}").parse().unwrap());
        JobOwner { team: team.map(str::to_owned), app, app_group: None }
    }

    #[test]
    fn isolated_apps_of_one_app_group_share_a_number() {
        let member = |team, app, group: u8| JobOwner {
            app_group: format!("00000000-0000-4000-8000-0000000001{group:02x}").parse().ok(),
            ..owner(team, Some(app))
        };
        let owners = [
            member(None, 1, 1),
            member(None, 2, 1),
            member(None, 3, 2),
            owner(None, Some(4)),
            member(Some("shop"), 5, 1),
            owner(Some("shop"), Some(6)),
        ];
        for (isolate_apps, want) in [(false, [0, 0, 0, 0, 1, 1]), (true, [1, 1, 2, 3, 4, 5])] {
            let (policy, mut groups) = (Policy { isolate_apps }, Groups::default());
            assert_eq!(owners.clone().map(|owner| groups.number(policy, owner)), want);
        }
    }

    #[test]
    fn a_group_is_a_team_or_one_of_its_apps() {
        let owners = [
            owner(None, None),
            owner(None, Some(1)),
            owner(None, Some(2)),
            owner(Some("shop"), Some(3)),
            owner(Some("shop"), Some(4)),
            owner(Some("shop"), None),
            // The same app after a move to another team.
            owner(Some("blog"), Some(3)),
            owner(Some("shop"), Some(3)),
        ];
        for (isolate_apps, want) in
            [(false, [0, 0, 0, 1, 1, 1, 2, 1]), (true, [0, 1, 2, 3, 4, 0, 5, 3])]
        {
            let (policy, mut groups) = (Policy { isolate_apps }, Groups::default());
            assert_eq!(owners.clone().map(|owner| groups.number(policy, owner)), want);
        }
    }

    #[test]
    fn numbers_of_forgotten_groups_are_not_reused() {
        let mut groups = Groups::default();
        let numbers = |groups: &mut Groups, teams: [&str; 2]| {
            teams.map(|team| groups.number(Policy::default(), owner(Some(team), None)))
        };
        assert_eq!(numbers(&mut groups, ["a", "b"]), [1, 2]);
        groups.retain(&[1].into());
        assert_eq!(groups.numbers.len(), 1);
        assert_eq!(numbers(&mut groups, ["c", "a"]), [3, 1]);
    }
}
