//! Computes a caller's role on an object from the owner's grants and the token's limit.

use kit_ids::AppId;

use crate::Role;

/// The objects that a grant applies to. A team includes its apps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    Cluster,
    Team(String),
    App(AppId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub scope: Scope,
    pub role: Role,
}

/// The facts about an app that decide access to it.
#[derive(Clone, Copy, Debug)]
pub struct AppRef<'a> {
    pub id: &'a AppId,
    pub team: &'a str,
    pub is_system: bool,
}

/// The role on an object is that of the strongest grant that covers it, reduced to the limit. A token therefore never
/// has more rights than its owner has at the time of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The grants of the credential's owner.
    pub grants: Vec<Grant>,
    /// The scope and role that a token is restricted to.
    pub limit: Option<Grant>,
}

impl Rights {
    /// The rights of the cluster key.
    pub fn all() -> Self {
        Self {
            grants: vec![Grant { scope: Scope::Cluster, role: Role::ClusterAdmin }],
            limit: None,
        }
    }

    pub fn none() -> Self {
        Self { grants: Vec::new(), limit: None }
    }

    pub fn is_cluster_admin(&self) -> bool {
        self.role_on_cluster() == Some(Role::ClusterAdmin)
    }

    pub fn role_on_cluster(&self) -> Option<Role> {
        self.role(|_| false)
    }

    pub fn role_on_team(&self, team: &str) -> Option<Role> {
        self.role(|scope| matches!(scope, Scope::Team(name) if name == team))
    }

    /// System apps contain the platform's credentials, so only cluster admins have a role on them.
    pub fn role_on_app(&self, app: AppRef<'_>) -> Option<Role> {
        let role = self.role(|scope| match scope {
            Scope::Cluster => true,
            Scope::Team(name) => name == app.team,
            Scope::App(id) => id == app.id,
        });
        role.filter(|role| !app.is_system || *role == Role::ClusterAdmin)
    }

    /// Whether these rights still contain every grant of `earlier`, with the same limit.
    pub fn includes(&self, earlier: &Self) -> bool {
        let is_kept = |old: &Grant| {
            let covers = |new: &Grant| new.scope == old.scope || new.scope == Scope::Cluster;
            self.grants.iter().any(|new| covers(new) && new.role >= old.role)
        };
        self.limit == earlier.limit && earlier.grants.iter().all(is_kept)
    }

    fn role(&self, covers: impl Fn(&Scope) -> bool) -> Option<Role> {
        // The role cluster-admin exists only for the whole cluster.
        let applied = |grant: &Grant| match &grant.scope {
            Scope::Cluster => Some(grant.role),
            scope @ (Scope::Team(_) | Scope::App(_)) => {
                covers(scope).then(|| grant.role.min(Role::Admin))
            }
        };
        let granted = self.grants.iter().filter_map(applied).max();
        self.limit.as_ref().map_or(granted, |limit| granted.min(applied(limit)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const TEAMS: [&str; 2] = ["shop", "blog"];

    fn id(number: usize) -> AppId {
        format!("0f0e0d0c-1111-4222-8333-{number:012}").parse().unwrap()
    }

    fn on_app(rights: &Rights, number: usize, is_system: bool) -> Option<Role> {
        rights.role_on_app(AppRef { id: &id(number), team: TEAMS[number % 2], is_system })
    }

    fn grant() -> impl Strategy<Value = Grant> {
        let scope = prop_oneof![
            Just(Scope::Cluster),
            (0..2usize).prop_map(|team| Scope::Team(TEAMS[team].to_owned())),
            (0..4usize).prop_map(|number| Scope::App(id(number))),
        ];
        (scope, 0..4usize).prop_map(|(scope, role)| Grant { scope, role: Role::ALL[role] })
    }

    #[test]
    fn the_strongest_covering_grant_applies() {
        let team = Grant { scope: Scope::Team("shop".to_owned()), role: Role::Viewer };
        let app = Grant { scope: Scope::App(id(0)), role: Role::Admin };
        let rights = Rights { grants: vec![team, app], limit: None };
        let roles = [0, 1, 2].map(|number| on_app(&rights, number, false));
        assert_eq!(roles, [Some(Role::Admin), None, Some(Role::Viewer)]);
        assert_eq!(rights.role_on_team("shop"), Some(Role::Viewer));
        assert_eq!((rights.role_on_team("blog"), rights.role_on_cluster()), (None, None));
    }

    #[test]
    fn a_token_for_one_app_has_no_role_on_its_team() {
        let limit = Some(Grant { scope: Scope::App(id(0)), role: Role::ClusterAdmin });
        let rights = Rights { limit, ..Rights::all() };
        assert_eq!(on_app(&rights, 0, false), Some(Role::Admin));
        assert_eq!((on_app(&rights, 2, false), rights.role_on_team("shop")), (None, None));
        assert!(!rights.is_cluster_admin());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(32), ..ProptestConfig::default() })]

        #[test]
        fn limits_and_lost_grants_never_add_rights(
            grants in prop::collection::vec(grant(), 0..4),
            limit in grant(),
            other in prop::collection::vec(grant(), 0..4),
            number in 0..4usize,
        ) {
            let owner = Rights { grants: grants.clone(), limit: None };
            let token = Rights { grants, limit: Some(limit.clone()) };
            prop_assert!(on_app(&token, number, false) <= on_app(&owner, number, false).min(Some(limit.role)));
            prop_assert!(token.role_on_team("shop") <= owner.role_on_team("shop"));
            prop_assert_eq!(on_app(&token, number, true).is_some(), token.is_cluster_admin());
            let later = Rights { grants: other, limit: None };
            if later.includes(&owner) {
                prop_assert!(on_app(&later, number, false) >= on_app(&owner, number, false));
            }
        }
    }
}
