//! Users, teams, grants, invitations and tokens.
//!
//! A scope is written as the members `team` and `app`, of which at most one is present. With neither, it is the
//! cluster. Responses name an app by its name; requests accept its ID too.

use kit_ids::ResourceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{DatabaseEngine, Operation, Role, SshKey, Timestamp};

/// The minimum length of a password in characters.
pub const MIN_PASSWORD_LENGTH: usize = 12;
/// The reason of a 401: the password is correct, and the request must be repeated with a one-time code.
pub const REASON_TOTP_REQUIRED: &str = "totp_required";
/// The reason of a 409: the grant must be repeated with [`GrantUpdate::confirm`].
pub const REASON_UNVERIFIED_USER: &str = "unverified_user";
/// The reason of a 409: deleting the team or server would destroy removed databases that apps of other teams can restore.
pub const REASON_RESTORABLE_DATABASES: &str = "restorable_databases";

/// Implements `Debug` without the fields, for types that contain a secret.
macro_rules! opaque_debug {
    ($($name:ident),*) => {$(
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}
pub(crate) use opaque_debug;
opaque_debug!(Login, PasswordChange, PasswordProof, TotpEnrollment, TotpCode, IssuedToken);
opaque_debug!(IssuedInvitation, InvitationCode, InvitationAcceptance, RecoveryCodes);

/// A user's role on a team or an app. With neither, its scope is the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    /// The user's email address.
    pub user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The name of the app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    pub role: Role,
    pub created_at: Timestamp,
}

/// The result of removing a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemovedRole {
    /// How the user can get a role back, such as through a group of the identity provider.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The apps on which the user's own roles were removed with the role on their team.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<String>,
    /// The user's tokens, trust rules, deploy hooks and repository connections that have lost their access.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<Credential>,
}

impl RemovedRole {
    /// Sentences about what was removed besides the role.
    pub fn effects(&self) -> Vec<String> {
        let mut effects = Vec::new();
        if !self.apps.is_empty() {
            effects.push(format!("Also removed their roles on {}.", self.apps.join(", ")));
        }
        if !self.credentials.is_empty() {
            let labels = Vec::from_iter(self.credentials.iter().map(Credential::label));
            effects.push(format!(
                "Replace these where CI uses them, because they have lost their access: {}.",
                labels.join(", ")
            ));
        }
        effects
    }
}

/// A role for a user whom the caller can see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GrantUpdate {
    pub role: Role,
    /// The caller has checked that an unverified account belongs to the intended person. It overrides a 409 with the
    /// reason `unverified_user`.
    #[serde(default)]
    pub confirm: bool,
}

/// The account of a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    pub email: String,
    /// Whether a cluster admin issued the link that set the password. Flynn sends no email, so the address of any
    /// other account is only its inviter's claim.
    pub verified: bool,
    /// Who issued that link.
    pub invited_by: String,
    /// Whether logging in requires a one-time code. Only the user and cluster admins see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<bool>,
    /// The number of unused ones, if `totp` is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_codes: Option<u32>,
    /// Whether the account has a password. One that single sign-on created has none. Visible like `totp`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_password: Option<bool>,
    /// Whether an identity for single sign-on is linked. Visible like `totp`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sso: Option<bool>,
    /// The user's grants that the caller may see.
    pub grants: Vec<Grant>,
    pub created_at: Timestamp,
}

/// A group of apps and users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Team {
    pub name: String,
    /// The caller's role on the team.
    pub role: Role,
    /// The names of its apps.
    pub apps: Vec<String>,
    pub members: Vec<Grant>,
    pub created_at: Timestamp,
}

/// A request for a team.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTeam {
    pub name: String,
}

/// An app's new team.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AppMove {
    pub team: String,
    /// Move the databases that are on another team's server. The default is true.
    #[serde(default = "enabled")]
    pub move_databases: bool,
    /// Rotate the database passwords that a former team knows, after any move. The default is true.
    #[serde(default = "enabled")]
    pub rotate_passwords: bool,
}

fn enabled() -> bool {
    true
}

/// The result of moving an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MovedApp {
    pub app: crate::App,
    pub old_team: String,
    /// What the move has not changed.
    pub warnings: Vec<String>,
    /// The app's databases that stay exposed after `operations`.
    #[serde(default)]
    pub exposed: Vec<ExposedDatabase>,
    /// The moves and rotations that were started, in the order in which they run for each database.
    #[serde(default)]
    pub operations: Vec<Operation>,
    /// The restart that takes the app's jobs out of the former team's network. `operations` wait for it. Absent if no job
    /// was running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<crate::Deployment>,
}

/// A database to which a former team of its app still has access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExposedDatabase {
    /// The name of its app.
    pub app: String,
    /// The app's current team.
    pub team: String,
    /// The name of its provider.
    pub provider: String,
    pub resource: ResourceId,
    /// The other team whose server it is on.
    pub server_team: Option<String>,
    /// The former teams that have had its current password.
    pub password_teams: Vec<String>,
}

impl ExposedDatabase {
    /// Whether it is on another team's server, and its engine supports moves.
    pub fn can_move(&self) -> bool {
        let engine = DatabaseEngine::find(&self.provider);
        self.server_team.is_some() && engine.is_some_and(|engine| engine.service.is_some())
    }

    /// Its name in messages.
    pub fn label(&self) -> String {
        format!("{} database {:.8}", self.provider, self.resource.as_str())
    }
}

/// Who can reach an app, besides the holders of the cluster key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppAccess {
    /// The grants on the app, on its team and on the cluster.
    pub grants: Vec<Grant>,
    /// The tokens that are scoped to the app, and those without an owner that cover it.
    pub tokens: Vec<Token>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline, description = "")]
pub enum CallerKind {
    ClusterKey,
    Component,
    Build,
    Session,
    Token,
}

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Whoami {
    pub kind: CallerKind,
    /// The caller's name in the audit log.
    pub name: String,
    pub cluster_admin: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<User>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Token>,
}

/// The credentials with which a user logs in.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    pub email: String,
    pub password: String,
    /// A one-time code or a recovery code, if the account has TOTP enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
    /// The session's name in the list of tokens, for example the client's host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The current credentials and a new password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    pub password: String,
    /// A one-time code or a recovery code, if the account has TOTP enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
    pub new_password: String,
}

/// What gives access to an account or on its behalf, besides the password and the caller's own credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OtherCredentials {
    /// The tokens and sessions that have not expired.
    pub tokens: Vec<Token>,
    pub ssh_keys: Vec<SshKey>,
    /// The pending invitations and password resets that the user has issued.
    pub invitations: Vec<Invitation>,
    /// Those of all other kinds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Credential>,
}

/// Something that gives access on a user's behalf.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Credential {
    /// Such as `trust_rule`, `deploy_hook` or `repository_connection`. Later versions may add kinds.
    pub kind: String,
    /// Empty if its kind has no names.
    pub name: String,
    /// The name of the app that it gives access to.
    pub app: Option<String>,
    pub created_at: Timestamp,
    pub last_used_at: Option<Timestamp>,
}

impl Credential {
    fn label(&self) -> String {
        let mut label = self.title();
        if !self.name.is_empty() {
            label = format!("{label} {:?}", self.name);
        }
        match &self.app {
            Some(app) => format!("{label} of {app}"),
            None => label,
        }
    }

    /// The kind in words.
    pub fn title(&self) -> String {
        self.kind.replace('_', " ")
    }
}

impl OtherCredentials {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The current credentials, for requests that change the second factor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordProof {
    pub password: String,
    /// A one-time code or a recovery code, if the account has TOTP enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
}

/// A new TOTP secret. It takes effect when a code confirms it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TotpEnrollment {
    /// The secret in Base32.
    pub secret: String,
    /// An `otpauth://` URL for authenticator apps.
    pub url: String,
}

/// A one-time code for the new secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TotpCode {
    pub totp: String,
}

/// New single-use replacements for one-time codes. No other response contains them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecoveryCodes {
    /// They cannot be retrieved again.
    pub recovery_codes: Vec<String>,
}

/// A token or a login session, without its secret. Without `team` and `app`, its scope is the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    pub name: String,
    /// The owner's email address. A token that was created with the cluster key has no owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub session: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The name of the app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Its highest role. Without one, it has all rights of its owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    pub created_at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<Timestamp>,
}

/// A request for a token of a team, an app or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// An app's name or ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Required with a team or an app, and for a token without an owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// The lifetime in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
}

/// A new token or session. No other response contains the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuedToken {
    pub token: Token,
    /// It cannot be retrieved again.
    pub secret: String,
}

/// A pending invitation or password reset, without its code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    pub email: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The name of the app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The role that it grants. A password reset has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    pub invited_by: String,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
}

/// A request for an invitation. Without `team` and `app`, the role must be `cluster-admin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewInvitation {
    pub email: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// An app's name or ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    pub role: Role,
    /// The lifetime in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
}

/// A new invitation or password reset. No other response contains the code.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuedInvitation {
    pub invitation: Invitation,
    /// It cannot be retrieved again.
    pub code: String,
    /// `DASHBOARD_URL/invite#CODE`. Without a dashboard, it is the controller's URL, if the cluster has a domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// The secret of a link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InvitationCode {
    /// The fragment of the link, up to any `&`.
    pub code: String,
}

/// What accepting a link does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InvitationDetails {
    pub invitation: Invitation,
    /// Whether accepting sets a new password. Otherwise it requires the existing account's password.
    pub sets_password: bool,
}

/// A link's secret, with a new password or an existing account's credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InvitationAcceptance {
    /// The fragment of the link, up to any `&`.
    pub code: String,
    pub password: String,
    /// A one-time or recovery code, if the existing account has TOTP enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
    /// The name of the new session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}
