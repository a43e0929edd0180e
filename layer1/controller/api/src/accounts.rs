//! Users, teams, grants, invitations and tokens.
//!
//! A scope is written as the members `team` and `app`, of which at most one is present. With neither, it is the
//! cluster. Responses name an app by its name; requests accept its ID too.

use serde::{Deserialize, Serialize};

use crate::{Role, SshKey, Timestamp};

/// The minimum length of a password in characters.
pub const MIN_PASSWORD_LENGTH: usize = 12;
/// The reason of a 401: the password is correct, and the request must be repeated with a one-time code.
pub const REASON_TOTP_REQUIRED: &str = "totp_required";
/// The reason of a 409: the grant must be repeated with [`GrantUpdate::confirm`].
pub const REASON_UNVERIFIED_USER: &str = "unverified_user";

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

/// A user's role on a team, an app or the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The user's email address.
    pub user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    pub role: Role,
    pub created_at: Timestamp,
}

/// The body of a request that gives a user a role, or changes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantUpdate {
    pub role: Role,
    /// The caller has checked that an account that is not [`User::verified`] belongs to the intended person.
    #[serde(default)]
    pub confirm: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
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
    /// The number of unused recovery codes, if [`totp`](Self::totp) is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_codes: Option<u32>,
    /// The user's grants that the caller may see.
    pub grants: Vec<Grant>,
    pub created_at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Team {
    pub name: String,
    /// The caller's role on the team.
    pub role: Role,
    /// The names of its apps.
    pub apps: Vec<String>,
    pub members: Vec<Grant>,
    pub created_at: Timestamp,
}

/// The body of `POST /teams`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTeam {
    pub name: String,
}

/// The body of `PUT /apps/APP/team`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AppMove {
    pub team: String,
}

/// The response of `PUT /apps/APP/team`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedApp {
    pub app: crate::App,
    pub old_team: String,
    /// What the move has not changed.
    pub warnings: Vec<String>,
}

/// Who can reach an app, besides the holders of the cluster key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppAccess {
    /// The grants on the app, on its team and on the cluster.
    pub grants: Vec<Grant>,
    /// The tokens that are scoped to the app, and those without an owner that cover it.
    pub tokens: Vec<Token>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallerKind {
    ClusterKey,
    Component,
    Build,
    Session,
    Token,
}

/// The response of `GET /whoami`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// The body of `POST /login`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Login {
    pub email: String,
    pub password: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
    /// The session's name in the list of tokens, for example the client's host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The body of `PUT /account/password`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    pub password: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
    pub new_password: String,
}

/// What gives access to an account or on its behalf, besides the password and the caller's own credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherCredentials {
    /// The tokens and sessions that have not expired.
    pub tokens: Vec<Token>,
    pub ssh_keys: Vec<SshKey>,
    /// The pending invitations and password resets that the user has issued.
    pub invitations: Vec<Invitation>,
}

impl OtherCredentials {
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.ssh_keys.is_empty() && self.invitations.is_empty()
    }
}

/// The body of requests that change the second factor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PasswordProof {
    pub password: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
}

/// A new TOTP secret. It takes effect when a code confirms it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpEnrollment {
    /// The secret in Base32.
    pub secret: String,
    /// An `otpauth://` URL for authenticator apps.
    pub url: String,
}

/// The body of `POST /account/totp/confirm`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TotpCode {
    pub totp: String,
}

/// New single-use replacements for one-time codes. No other response contains them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryCodes {
    /// Empty if an older controller has enabled TOTP.
    pub recovery_codes: Vec<String>,
}

/// A token or a login session, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: String,
    pub name: String,
    /// The owner's email address. A token that was created with the cluster key has no owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub session: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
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

/// The body of `POST /tokens`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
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
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedToken {
    pub token: Token,
    pub secret: String,
}

/// A pending invitation or password reset, without its code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub id: String,
    pub email: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The role that it grants. A password reset has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    pub invited_by: String,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
}

/// The body of `POST /invitations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewInvitation {
    pub email: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    pub role: Role,
    /// The lifetime in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
}

/// A new invitation or password reset. No other response contains the code.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedInvitation {
    pub invitation: Invitation,
    pub code: String,
    /// `DASHBOARD_URL/invite#CODE`. Without a dashboard, it is the controller's URL, if the cluster has a domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// The body of `POST /invite/inspect`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InvitationCode {
    pub code: String,
}

/// The response of `POST /invite/inspect`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationDetails {
    pub invitation: Invitation,
    /// Whether accepting sets a new password. Otherwise it requires the existing account's password.
    pub sets_password: bool,
}

/// The body of `POST /invite/accept`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InvitationAcceptance {
    pub code: String,
    pub password: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub totp: Option<String>,
    /// The name of the new session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}
