//! The credentials with which every request is sent.

use std::time::{Duration, SystemTime};

use controller_api::Role;
use kit_auth::{BuildScope, Keys};

use super::world::{Objects, World, bearer};
use crate::support::KEY;
use crate::users::{On, User};

/// The password of `person@example.com`.
pub(super) const PASSWORD: &str = "SECRET-password";

pub(super) struct Caller<'a> {
    pub(super) name: String,
    pub(super) authorization: String,
    /// The role on `shopapp`.
    pub(super) role: Option<Role>,
    /// Whether it has this role on the whole team.
    pub(super) is_in_team: bool,
    /// Whether it is a token with less than its owner's rights.
    pub(super) is_limited: bool,
    /// The objects that it must not learn of.
    pub(super) hidden: Vec<&'a Objects>,
}

pub(super) struct Callers<'a> {
    pub(super) anonymous: Caller<'a>,
    pub(super) build: Caller<'a>,
    /// Credentials that are never valid.
    pub(super) invalid: Vec<Caller<'a>>,
    /// An admin of other teams, including that of the system apps.
    pub(super) stranger: Caller<'a>,
    /// Each role on `shopapp`, obtained in each way, and a cluster admin.
    pub(super) members: Vec<Caller<'a>>,
    /// A user with a password.
    pub(super) person: Caller<'a>,
}

impl<'a> Callers<'a> {
    pub(super) async fn create(world: &'a World) -> Self {
        let World { server, own, sibling, foreign, system, root, .. } = world;
        let outsider = |name: &str, authorization: String| Caller {
            name: name.to_owned(),
            authorization,
            role: None,
            is_in_team: false,
            is_limited: false,
            hidden: vec![own, sibling, foreign, system],
        };
        let member = |name: &str, user: &User, role: Role, on: On<'_>| {
            let hidden = match on {
                On::Cluster => Vec::new(),
                On::Team(_) => vec![foreign, system],
                On::App(_) => vec![sibling, foreign, system],
            };
            let (role, is_in_team) = (Some(role), !matches!(on, On::App(_)));
            Caller { role, is_in_team, hidden, ..outsider(name, bearer(&user.token)) }
        };
        let (team, app) = (On::Team(&own["team"]), On::App(&own["app"]));
        let mut members = vec![member("cluster admin", root, Role::ClusterAdmin, On::Cluster)];
        for (role, limit) in [(Role::Viewer, app), (Role::Deployer, team), (Role::Admin, app)] {
            for (scope, on) in [("team", team), ("app", app)] {
                let name = format!("{scope}-{role}");
                members.push(member(&name, &server.user(&name, role.as_str(), on).await, role, on));
            }
            let token = server.limited_token(root, role.as_str(), limit).await;
            let limited = member(&format!("token-{role}"), &token, role, limit);
            members.push(Caller { is_limited: true, ..limited });
        }
        for team in ["spare", "empty"] {
            server.team(team).await;
        }
        server.grant("team-admin@example.com", "admin", On::Team("spare")).await;
        let stranger = server.user("stranger", "admin", On::Team(&foreign["team"])).await;
        server.grant(&stranger.email, "admin", On::Team("default")).await;
        let mut invalid = vec![outsider("wrong key", bearer("wrong"))];
        for (name, sql) in
            [("expired", "UPDATE tokens SET expires_at = now()"), ("revoked", "DELETE FROM tokens")]
        {
            let token = server.limited_token(root, "cluster-admin", On::Cluster).await;
            assert_eq!(token.get("/apps").await.status, 200);
            server.sql(&format!("{sql} WHERE digest = sha256('{}')", token.token)).await;
            invalid.push(outsider(name, bearer(&token.token)));
        }
        let person = log_in(world).await;
        Self {
            // Its requests contain the code of an invitation to `shopapp`.
            anonymous: Caller {
                hidden: vec![sibling, foreign, system],
                ..outsider("anonymous", String::new())
            },
            build: outsider("build", bearer(&build_token(own))),
            invalid,
            stranger: Caller {
                hidden: vec![own, sibling, system],
                ..outsider("stranger", bearer(&stranger.token))
            },
            members,
            person: outsider("person", bearer(&person)),
        }
    }

    pub(super) fn member(&self, name: &str) -> &Caller<'a> {
        self.members.iter().find(|caller| caller.name == name).unwrap()
    }
}

fn build_token(objects: &Objects) -> String {
    let expires = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(3600);
    let scope = BuildScope {
        app: objects["app_id"].parse().unwrap(),
        artifact: kit_ids::ArtifactId::random(),
        expires: kit_clock::Wall::from_epoch(expires),
    };
    Keys::parse(KEY).mint(&scope).unwrap()
}

/// Creates a cluster admin with a password, and returns the session.
async fn log_in(world: &World) -> String {
    let invitation = r#"{"email": "person@example.com", "role": "cluster-admin"}"#;
    let code = world.root.post("/invitations", invitation).await.field("code");
    let request =
        format!("POST /invite/accept\n{}", serde_json::json!({"code": code, "password": PASSWORD}));
    world.send("", &request, &[], None).await.answer.field("secret")
}
