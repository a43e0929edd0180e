//! Turns a person whom the identity provider has confirmed into a session. `integrations::oidc` speaks the protocol.
//!
//! An identity is an issuer and a subject. An email address never selects an account, because neither Flynn nor every
//! provider verifies it: linking an existing account requires that account's password.

use access::{Mapping, Profile};
use chrono::{TimeDelta, Utc};
use controller_api::{
    IssuedToken, LoginMethods, REASON_SSO_REQUIRED, SsoCallback, SsoLink, SsoLogin, SsoSettings,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

use super::verification::{Attempt, require_unchanged};
use super::{ClientAddress, begin, input, sessions};
use crate::error::{Error, Result};
use crate::identity::{audit, auth};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::sso::{Identity, Person};
use crate::store::tokens::Source;
use crate::store::users::Account;

/// The time for logging in at the provider, and then for linking an account.
pub(crate) const STEP_TIMEOUT: TimeDelta = TimeDelta::minutes(10);
/// Shorter than with a password, because changes at the provider are noticed only at a login.
const SESSION_LIFETIME: TimeDelta = TimeDelta::days(7);
const MAX_IDENTITIES: i64 = 10_000;

/// The email address that the provider reports.
#[derive(Debug)]
pub struct Email {
    pub(crate) address: String,
    pub(crate) is_verified: bool,
}

/// `GET /login/methods`
pub(crate) async fn methods(controller: Controller) -> Result<Json<LoginMethods>> {
    if !controller.is_ready() {
        return Err(auth::not_ready().into());
    }
    let settings = store::sso::settings(&controller.client().await?).await?;
    let issuer = settings.as_ref().and_then(|it| it.issuer.parse::<kit_egress::Url>().ok());
    Ok(Json(LoginMethods {
        sso: issuer.map(|url| url.host().to_owned()),
        sso_required: settings.is_some_and(|settings| settings.required),
    }))
}

pub(crate) async fn configured(db: &impl GenericClient) -> Result<SsoSettings> {
    let text = "single sign-on is not configured: log in with a password";
    store::sso::settings(db).await?.ok_or_else(|| ApiError::conflict(text).into())
}

/// Fails if the cluster requires single sign-on.
pub(super) async fn require_passwords_allowed(db: &impl GenericClient) -> Result<()> {
    if store::sso::settings(db).await?.is_none_or(|settings| !settings.required) {
        return Ok(());
    }
    let text = "this cluster requires single sign-on: use the dashboard or `flynn login --browser`. \
         To accept an invitation, log in to the dashboard and open the link";
    Err(ApiError::forbidden(text).with_reason(REASON_SSO_REQUIRED).into())
}

/// The error for a login that cannot be continued.
pub(crate) fn stale_login() -> Error {
    let text = "this login has expired, was already used or began in another browser: log in again";
    ApiError::forbidden(text).into()
}

/// Logs the person in, creates their account, or leaves the login waiting for [`link`].
pub(crate) async fn log_in(
    controller: &Controller,
    callback: &SsoCallback,
    (person, email): (&Person, &Email),
    address: &ClientAddress,
) -> Result<SsoLogin> {
    let (name, digest) =
        (sessions::name(callback.name.as_deref())?, auth::digest(&callback.secret));
    let mut client = controller.client().await?;
    let change = begin(&mut client, None).await?;
    let settings = configured(change.tx()).await?;
    if settings.issuer != person.issuer || store::sso::is_login_used(change.tx(), &digest).await? {
        return Err(stale_login());
    }
    audit::note("subject", &person.subject);
    audit::note("groups", &person.profile.groups);
    let mut account = linked_account(change.tx(), person).await?;
    if !is_admitted(&settings, &person.profile) {
        // An entry needs an actor, and the address may be unverified.
        audit::set_actor("single sign-on");
        audit::note("email", email.address.replace(char::is_control, ""));
        audit::note("email_verified", email.is_verified);
        if let Some(account) = &account {
            audit::set_actor(&account.email);
            audit::set_failed();
            update(&change, &settings, person, &account.id).await?;
            change.commit().await?;
        }
        return Err(not_admitted());
    }
    if account.is_none() && !callback.link {
        account = create_account(&change, email).await?;
    }
    let expires_at = Utc::now() + STEP_TIMEOUT;
    store::sso::add_login(&change, &digest, person, account.is_none(), expires_at).await?;
    let Some(account) = account else {
        change.commit().await?;
        return Ok(SsoLogin { session: None, email: email.address.clone() });
    };
    if callback.link {
        let text = format!("this identity is already linked to {}: log in with it", account.email);
        return Err(ApiError::conflict(text).into());
    }
    update(&change, &settings, person, &account.id).await?;
    let session = start_session(change, &account, name, address).await?.0;
    Ok(SsoLogin { session: Some(session), email: account.email })
}

/// `POST /sso/link`
pub(crate) async fn link(
    controller: Controller,
    address: ClientAddress,
    JsonBody(SsoLink { secret, login }): JsonBody<SsoLink>,
) -> Result<Json<IssuedToken>> {
    let (email, name) = (&input::email(&login.email)?, sessions::name(login.name.as_deref())?);
    let digest = auth::digest(&secret);
    // Checked before the password too, which only a confirmed person may try.
    store::sso::pending_login(&controller.client().await?, &digest)
        .await?
        .ok_or_else(stale_login)?;
    let (password, totp) = (&login.password, login.totp.as_deref());
    let wrong_password = ApiError::unauthorized(
        "wrong email address or password. If the account has no password, ask a cluster admin for a reset link",
    );
    let attempt = Attempt { email, password, totp, address: &address };
    let account = attempt.verify(&controller, wrong_password).await?;

    let mut client = controller.client().await?;
    let change = begin(&mut client, None).await?;
    require_unchanged(&change, &account).await?;
    let person = store::sso::pending_login(change.tx(), &digest).await?.ok_or_else(stale_login)?;
    let settings = configured(change.tx()).await?;
    if settings.issuer != person.issuer
        || !is_admitted(&settings, &person.profile)
        || linked_account(change.tx(), &person).await?.is_some()
    {
        return Err(stale_login());
    }
    audit::note("subject", &person.subject);
    store::sso::complete_login(&change, &digest).await?;
    update(&change, &settings, &person, &account.id).await?;
    start_session(change, &account, name, &address).await
}

/// Fails if the person's account was removed.
async fn linked_account(db: &impl GenericClient, person: &Person) -> Result<Option<Account>> {
    match store::sso::identity(db, person).await? {
        None => Ok(None),
        Some(Identity { user_id: Some(_), email, .. }) => {
            store::users::with_email(db, &email).await
        }
        Some(Identity { user_id: None, email, .. }) => {
            let text =
                format!("the account {email} was removed: ask a cluster admin to unblock it");
            Err(ApiError::forbidden(text).into())
        }
    }
}

/// `None` if an account has the address.
async fn create_account(change: &Change<'_>, email: &Email) -> Result<Option<Account>> {
    let Ok(address) = input::email(&email.address) else {
        let text = "the identity provider sent no valid email address: ask its admin to add the claim `email`, \
             or a cluster admin to choose another claim with `flynn sso set --email-claim`";
        return Err(ApiError::forbidden(text).into());
    };
    if store::sso::count_identities(change.tx()).await? >= MAX_IDENTITIES {
        let text = format!(
            "single sign-on has {MAX_IDENTITIES} identities, which is the limit: ask a cluster admin to unlink some"
        );
        return Err(ApiError::conflict(text).into());
    }
    store::users::create_without_password(change, &address, email.is_verified).await
}

/// Stores the person's current profile with the user, and applies it.
async fn update(
    change: &Change<'_>,
    settings: &SsoSettings,
    person: &Person,
    user: &str,
) -> Result<()> {
    store::sso::link(change, person, user).await?;
    let held = store::sso::roles(change.tx(), user).await?;
    let changes = person.profile.changes(&mappings(settings), &held, true);
    let mut noted = Vec::new();
    let mut apps = Vec::new();
    for (team, sources) in changes {
        store::sso::set_role(change, user, team.as_deref(), sources).await?;
        if let Some(team) = team.as_deref().filter(|_| sources.role().is_none()) {
            apps.extend(store::grants::leave_team(change, user, team).await?);
        }
        noted.push(serde_json::json!({ "team": team, "role": sources.role() }));
    }
    audit::note("roles", Some(noted).filter(|noted| !noted.is_empty()));
    audit::note("apps", Some(apps).filter(|apps| !apps.is_empty()));
    Ok(())
}

async fn start_session(
    change: Change<'_>,
    account: &Account,
    name: &str,
    address: &ClientAddress,
) -> Result<Json<IssuedToken>> {
    let source = Source { is_sso: true, ..Source::default() };
    sessions::start_from(change, account, name, address, source, Utc::now() + SESSION_LIFETIME)
        .await
}

pub(super) fn mappings(settings: &SsoSettings) -> Vec<Mapping<'_>> {
    let mappings = settings.mappings.iter();
    mappings
        .map(|it| Mapping { group: &it.group, team: it.team.as_deref(), role: it.role })
        .collect()
}

pub(super) fn is_admitted(settings: &SsoSettings, profile: &Profile) -> bool {
    profile.is_admitted(&mappings(settings), &settings.domains)
}

fn not_admitted() -> Error {
    let text = "you have no access to this cluster: the identity provider reports neither a mapped group nor a \
         verified address in an allowed domain. Ask a cluster admin, who sees what it reported in the audit log";
    ApiError::forbidden(text).into()
}
