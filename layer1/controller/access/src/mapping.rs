//! Decides who may log in through an identity provider, and which roles their groups give them.

use std::collections::BTreeMap;

use crate::Role;

/// A role for the members of a group. Without a team, its scope is the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Mapping<'a> {
    pub group: &'a str,
    pub team: Option<&'a str>,
    pub role: Role,
}

/// What the provider says about a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub groups: Vec<String>,
    /// The domain of the email address in lower case, if the provider has verified it.
    pub domain: Option<String>,
}

/// The two sources of a user's role on one scope. They are kept apart, so that leaving a group takes away only what
/// the group gave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoleSources {
    pub manual: Option<Role>,
    pub mapped: Option<Role>,
}

/// A user's roles by team. `None` is the cluster.
pub type TeamRoles = BTreeMap<Option<String>, RoleSources>;

impl RoleSources {
    pub fn role(self) -> Option<Role> {
        self.manual.max(self.mapped)
    }
}

impl Profile {
    pub fn is_admitted(&self, mappings: &[Mapping<'_>], domains: &[String]) -> bool {
        self.domain.as_ref().is_some_and(|domain| domains.contains(domain))
            || mappings.iter().any(|mapping| self.is_member(mapping))
    }

    /// The entries of `held` that must change or be added. A profile that is not `is_current` only takes roles away,
    /// because the user may have left its groups since.
    pub fn changes(
        &self,
        mappings: &[Mapping<'_>],
        held: &TeamRoles,
        is_current: bool,
    ) -> TeamRoles {
        let mut wanted = held.clone();
        wanted.values_mut().for_each(|sources| sources.mapped = None);
        for mapping in mappings.iter().filter(|mapping| self.is_member(mapping)) {
            let sources = wanted.entry(mapping.team.map(str::to_owned)).or_default();
            sources.mapped = sources.mapped.max(Some(mapping.role));
        }
        wanted.retain(|team, sources| {
            let old = held.get(team).copied().unwrap_or_default();
            if !is_current {
                sources.mapped = sources.mapped.min(old.mapped);
            }
            *sources != old
        });
        wanted
    }

    fn is_member(&self, mapping: &Mapping<'_>) -> bool {
        self.groups.iter().any(|group| group == mapping.group)
    }
}

#[cfg(test)]
mod tests {
    use super::Role::{Admin, Deployer, Viewer};
    use super::*;

    const MAPPINGS: [Mapping<'static>; 2] = [
        Mapping { group: "leads", team: Some("shop"), role: Admin },
        Mapping { group: "devs", team: Some("shop"), role: Deployer },
    ];

    fn member(groups: &str) -> Profile {
        Profile { groups: groups.split(' ').map(str::to_owned).collect(), domain: None }
    }

    #[test]
    fn admission_needs_a_mapped_group_or_a_verified_domain() {
        let domains = ["example.com".to_owned()];
        let from = |domain: &str| Profile { domain: Some(domain.to_owned()), groups: Vec::new() };
        assert!(member("devs").is_admitted(&MAPPINGS, &[]));
        assert!(from("example.com").is_admitted(&[], &domains));
        for profile in [member("Devs"), from("sub.example.com"), Profile::default()] {
            assert!(!profile.is_admitted(&MAPPINGS, &domains), "{profile:?}");
        }
    }

    #[test]
    fn groups_change_only_the_mapped_role() {
        for (groups, manual, mapped, is_current, expected) in [
            ("devs leads", None, None, true, Some(Admin)),
            ("devs", Some(Admin), None, true, Some(Admin)),
            ("other", Some(Viewer), Some(Admin), true, Some(Viewer)),
            ("other", None, Some(Admin), true, None),
            ("leads", None, Some(Viewer), false, Some(Viewer)),
            ("devs", None, Some(Admin), false, Some(Deployer)),
        ] {
            let shop = Some("shop".to_owned());
            let mut held = TeamRoles::from([(shop.clone(), RoleSources { manual, mapped })]);
            held.extend(member(groups).changes(&MAPPINGS, &held, is_current));
            assert_eq!((held[&shop].role(), held[&shop].manual), (expected, manual), "{groups}");
        }
    }
}
