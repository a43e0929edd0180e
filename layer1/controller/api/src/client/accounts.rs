//! Requests for users, teams, grants, invitations and tokens. A user is identified by email address or ID.

use http::Method;
use kit_http::{ClientError, Ignored, Request};

use super::{Client, path};
use crate::{
    AppAccess, AppMove, Dashboard, ExposedDatabase, FirstAdmin, Grant, GrantUpdate, Invitation,
    InvitationAcceptance, InvitationCode, InvitationDetails, IssuedInvitation, IssuedToken, Login,
    MovedApp, NewInvitation, NewTeam, NewToken, OtherCredentials, PasswordChange, PasswordProof,
    RecoveryCodes, RemovedRole, SetupLink, Team, Token, TotpCode, TotpEnrollment, User, Whoami,
};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    /// Creates a session. Needs no credential.
    pub async fn login(&self, login: &Login) -> Result<IssuedToken> {
        self.http.post_json("/login", login).await
    }

    /// Ends the session that this client uses.
    pub async fn logout(&self) -> Result<()> {
        self.post_empty("/logout").await
    }

    pub async fn whoami(&self) -> Result<Whoami> {
        self.http.get_json("/whoami").await
    }

    /// Changes the caller's password and ends their other sessions.
    pub async fn change_password(&self, change: &PasswordChange) -> Result<()> {
        self.change_password_and_list(change).await.map(drop)
    }

    /// Like [`change_password`](Self::change_password), and returns what still gives access.
    pub async fn change_password_and_list(
        &self,
        change: &PasswordChange,
    ) -> Result<OtherCredentials> {
        self.http.put_json("/account/password", change).await
    }

    pub async fn other_credentials(&self) -> Result<OtherCredentials> {
        self.http.get_json("/account/credentials").await
    }

    /// Revokes all of [`other_credentials`](Self::other_credentials) in one transaction, and returns them.
    pub async fn revoke_other_credentials(&self) -> Result<OtherCredentials> {
        self.http.call(Request::new(Method::DELETE, "/account/credentials")).await
    }

    pub async fn enroll_totp(&self, proof: &PasswordProof) -> Result<TotpEnrollment> {
        self.http.post_json("/account/totp", proof).await
    }

    pub async fn confirm_totp(&self, code: &str) -> Result<()> {
        self.enable_totp(code).await.map(drop)
    }

    /// Like [`confirm_totp`](Self::confirm_totp), and returns the recovery codes.
    pub async fn enable_totp(&self, code: &str) -> Result<RecoveryCodes> {
        self.http.post_json("/account/totp/confirm", &TotpCode { totp: code.to_owned() }).await
    }

    /// Creates recovery codes in place of the earlier ones.
    pub async fn replace_recovery_codes(&self, proof: &PasswordProof) -> Result<RecoveryCodes> {
        self.http.post_json("/account/totp/recovery-codes", proof).await
    }

    pub async fn disable_totp(&self, proof: &PasswordProof) -> Result<()> {
        self.http.post_json::<_, Ignored>("/account/totp/disable", proof).await.map(drop)
    }

    pub async fn users(&self) -> Result<Vec<User>> {
        self.http.get_json("/users").await
    }

    pub async fn user(&self, user: &str) -> Result<User> {
        self.http.get_json(&path(&["users", user])).await
    }

    /// Removes a user with their grants, tokens and invitations.
    pub async fn delete_user(&self, user: &str) -> Result<()> {
        self.http.delete(&path(&["users", user])).await
    }

    /// Creates a link that sets the user's password, disables TOTP and revokes all their tokens.
    pub async fn reset_user(&self, user: &str) -> Result<IssuedInvitation> {
        self.http.call(Request::new(Method::POST, &path(&["users", user, "reset"]))).await
    }

    pub async fn invitations(&self) -> Result<Vec<Invitation>> {
        self.http.get_json("/invitations").await
    }

    pub async fn create_invitation(&self, invitation: &NewInvitation) -> Result<IssuedInvitation> {
        self.http.post_json("/invitations", invitation).await
    }

    pub async fn delete_invitation(&self, id: &str) -> Result<()> {
        self.http.delete(&path(&["invitations", id])).await
    }

    /// Describes the invitation with this code. Needs no credential.
    pub async fn inspect_invitation(&self, code: &str) -> Result<InvitationDetails> {
        self.http.post_json("/invite/inspect", &InvitationCode { code: code.to_owned() }).await
    }

    /// Accepts an invitation and creates a session. Needs no credential.
    pub async fn accept_invitation(&self, body: &InvitationAcceptance) -> Result<IssuedToken> {
        self.http.post_json("/invite/accept", body).await
    }

    pub async fn dashboard(&self) -> Result<Dashboard> {
        self.http.get_json("/dashboard").await
    }

    /// Creates the link for the first cluster admin, in place of an earlier one.
    pub async fn create_setup_link(&self) -> Result<SetupLink> {
        self.http.call(Request::new(Method::POST, "/setup/link")).await
    }

    /// Succeeds if the setup link with this code can be used. Needs no credential.
    pub async fn inspect_setup_link(&self, code: &str) -> Result<()> {
        let body = InvitationCode { code: code.to_owned() };
        self.http.post_json::<_, Ignored>("/setup/inspect", &body).await.map(drop)
    }

    /// Uses a setup link and creates a session. Needs no credential.
    pub async fn create_first_admin(&self, body: &FirstAdmin) -> Result<IssuedToken> {
        self.http.post_json("/setup/accept", body).await
    }

    pub async fn teams(&self) -> Result<Vec<Team>> {
        self.http.get_json("/teams").await
    }

    pub async fn team(&self, team: &str) -> Result<Team> {
        self.http.get_json(&path(&["teams", team])).await
    }

    pub async fn create_team(&self, name: &str) -> Result<Team> {
        self.http.post_json("/teams", &NewTeam { name: name.to_owned() }).await
    }

    /// Deletes a team that has no apps and no members.
    pub async fn delete_team(&self, team: &str) -> Result<()> {
        self.http.delete(&path(&["teams", team])).await
    }

    /// Like [`Self::delete_team`], even if that destroys removed databases of other teams' apps.
    pub async fn delete_team_confirmed(&self, team: &str) -> Result<()> {
        self.http.delete(&format!("{}?confirm=true", path(&["teams", team]))).await
    }

    pub async fn set_team_member(
        &self,
        team: &str,
        user: &str,
        update: &GrantUpdate,
    ) -> Result<Grant> {
        self.http.put_json(&path(&["teams", team, "members", user]), update).await
    }

    pub async fn remove_team_member(&self, team: &str, user: &str) -> Result<()> {
        self.http.delete(&path(&["teams", team, "members", user])).await
    }

    /// Removes a role on a team, or without one the role cluster-admin.
    pub async fn remove_role(&self, team: Option<&str>, user: &str) -> Result<RemovedRole> {
        let url = match team {
            Some(team) => path(&["teams", team, "members", user]),
            None => path(&["cluster-admins", user]),
        };
        self.http.call(Request::new(Method::DELETE, &url)).await
    }

    pub async fn app_access(&self, app: &str) -> Result<AppAccess> {
        self.http.get_json(&path(&["apps", app, "access"])).await
    }

    pub async fn set_app_access(
        &self,
        app: &str,
        user: &str,
        update: &GrantUpdate,
    ) -> Result<Grant> {
        self.http.put_json(&path(&["apps", app, "access", user]), update).await
    }

    pub async fn remove_app_access(&self, app: &str, user: &str) -> Result<RemovedRole> {
        self.http.call(Request::new(Method::DELETE, &path(&["apps", app, "access", user]))).await
    }

    pub async fn cluster_admins(&self) -> Result<Vec<Grant>> {
        self.http.get_json("/cluster-admins").await
    }

    /// The role in `update` must be `cluster-admin`.
    pub async fn add_cluster_admin(&self, user: &str, update: &GrantUpdate) -> Result<Grant> {
        self.http.put_json(&path(&["cluster-admins", user]), update).await
    }

    pub async fn remove_cluster_admin(&self, user: &str) -> Result<()> {
        self.http.delete(&path(&["cluster-admins", user])).await
    }

    /// Moves an app to another team, and starts to move its databases and rotate their passwords, also if the app is
    /// already in the team.
    pub async fn move_app(&self, app: &str, team: &str) -> Result<MovedApp> {
        let request =
            AppMove { team: team.to_owned(), move_databases: true, rotate_passwords: true };
        self.http.put_json(&path(&["apps", app, "team"]), &request).await
    }

    /// The databases of all apps to which a former team still has access.
    pub async fn exposed_databases(&self) -> Result<Vec<ExposedDatabase>> {
        self.http.get_json("/exposed-databases").await
    }

    /// The tokens and sessions that the caller may revoke.
    pub async fn tokens(&self) -> Result<Vec<Token>> {
        self.http.get_json("/tokens").await
    }

    pub async fn create_token(&self, token: &NewToken) -> Result<IssuedToken> {
        self.http.post_json("/tokens", token).await
    }

    pub async fn delete_token(&self, id: &str) -> Result<()> {
        self.http.delete(&path(&["tokens", id])).await
    }
}
