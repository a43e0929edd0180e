//! Validates and stores the settings of single sign-on, and refuses changes that would lock their author out.

use access::{Mapping, Profile, Scope};
use axum::extract::Path;
use controller_api::{SSO_CALLBACK_PATH, SsoIdentity, SsoSettings, SsoStatus};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;
use serde_json::Value;

use super::{begin, done, input, not_found, require_unlimited, scope, sso};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

const MAX_MAPPINGS: usize = 200;
const MAX_DOMAINS: usize = 20;
const MAX_SCOPES: usize = 20;
const ACTION: &str = "change single sign-on";

/// `GET /sso`
pub(crate) async fn get(controller: Controller) -> Result<Json<SsoStatus>> {
    status(&controller.client().await?).await.map(Json)
}

async fn status(db: &impl GenericClient) -> Result<SsoStatus> {
    let identities = store::sso::identities(db).await?.into_iter().map(|it| SsoIdentity {
        email: it.email,
        issuer: it.person.issuer,
        subject: it.person.subject,
        blocked: it.user_id.is_none(),
    });
    let identities = identities.collect();
    let (mut settings, redirect_uri) = (store::sso::settings(db).await?, redirect_uri(db).await?);
    // The status has this setting in a field of its own.
    let email = settings.as_mut().and_then(|it| it.email.take()).unwrap_or_default();
    Ok(SsoStatus { settings, email, redirect_uri, identities })
}

pub(crate) async fn redirect_uri(db: &impl GenericClient) -> Result<Option<String>> {
    Ok(store::dashboard::url(db).await?.map(|url| format!("{url}{SSO_CALLBACK_PATH}")))
}

/// Checks what needs neither the provider nor the database, and normalizes the domains.
pub(crate) fn validate(caller: &Caller, settings: &mut SsoSettings) -> Result<()> {
    require_unlimited(caller, ACTION)?;
    input::issuer(&settings.issuer, settings.ca.as_deref())?;
    input::line("client_id", &settings.client_id)?;
    if let Some(secret) = settings.client_secret.as_ref().filter(|secret| !secret.is_empty()) {
        input::line("client_secret", secret)?;
    }
    if let Some(claim) = &settings.groups_claim {
        input::line("groups_claim", claim)?;
    }
    if let Some(claim) = settings.email.as_ref().and_then(|email| email.claim.as_ref()) {
        input::line("email.claim", claim)?;
    }
    input::at_most("scopes", settings.scopes.len(), MAX_SCOPES)?;
    input::at_most("domains", settings.domains.len(), MAX_DOMAINS)?;
    input::at_most("mappings", settings.mappings.len(), MAX_MAPPINGS)?;
    for scope in &settings.scopes {
        input::line("scopes", scope)?;
    }
    for domain in &mut settings.domains {
        domain.make_ascii_lowercase();
        let invalid = |_| Error::field("domains", "must be domain names such as example.com");
        input::email(&format!("a@{domain}")).map_err(invalid)?;
    }
    for mapping in &settings.mappings {
        input::line("group", &mapping.group)?;
        scope::check_role(mapping.team.is_none(), mapping.role)?;
    }
    if settings.domains.is_empty() && settings.mappings.is_empty() {
        return Err(Error::invalid("nobody could log in: allow an email domain or map a group"));
    }
    Ok(())
}

/// Stores validated settings whose issuer has the provider's spelling.
pub(crate) async fn save(
    controller: &Controller,
    caller: &Caller,
    new: &SsoSettings,
) -> Result<SsoStatus> {
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(caller)).await?;
    let old = store::sso::settings(change.tx()).await?.unwrap_or_default();
    // The mapping of a team that was deleted since must not block other changes, such as allowing passwords.
    for mapping in new.mappings.iter().filter(|mapping| !old.mappings.contains(mapping)) {
        if let Some(team) = &mapping.team
            && !store::teams::is_present(change.tx(), team).await?
        {
            let what = format!("name the team {}, which does not exist", input::quoted(team));
            return Err(Error::field("mappings", what));
        }
    }
    // The stored secret must not be sent to another provider.
    let secret = match &new.client_secret {
        Some(secret) => Some(secret.clone()),
        None => store::sso::client_secret(change.tx(), &new.issuer).await?,
    };
    let missing = "is required for a new issuer. It is empty for a public client";
    let secret = secret.ok_or_else(|| Error::field("client_secret", missing))?;
    if new.required && (old.issuer != new.issuer || old.client_id != new.client_id) {
        return Err(lockout(
            "set the issuer and the client ID without requiring single sign-on, and log in with them first",
        ));
    }
    store::sso::set(&change, new, &secret).await?;
    if old.issuer != new.issuer || old.mappings != new.mappings {
        revoke_unmapped(&change, caller, &new.issuer, &sso::mappings(new)).await?;
    }
    if new.required {
        require_admin_login(change.tx(), caller, new).await?;
    }
    if new.required && !old.required {
        store::tokens::delete_password_sessions(&change).await?;
        if let Some(own) = caller.token()
            && store::tokens::find(change.tx(), &own.id).await?.is_none()
        {
            return Err(lockout("run `flynn login --browser` and use single sign-on first"));
        }
    }
    audit::note("issuer", &new.issuer);
    audit::note("domains", &new.domains);
    audit::note("email", &new.email);
    audit::note("mappings", &new.mappings);
    audit::note("required", new.required);
    let status = status(change.tx()).await?;
    change.commit().await?;
    Ok(status)
}

/// `DELETE /sso`. The identities stay, so that the same provider can be configured again.
pub(crate) async fn delete(controller: Controller, caller: Caller) -> Result<Json<Value>> {
    require_unlimited(&caller, ACTION)?;
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    if !store::sso::delete(&change).await? {
        return Err(ApiError::object_not_found("single sign-on is not configured").into());
    }
    revoke_unmapped(&change, &caller, "", &[]).await?;
    if let Some(user) = caller.user()
        && let Some(account) = store::users::with_email(change.tx(), &user.email).await?
        && account.password_hash.is_none()
        && account.has_sso
    {
        return Err(lockout(
            "your account has no password. Grant yourself cluster-admin directly, and set one with a reset link",
        ));
    }
    change.commit().await?;
    Ok(done())
}

/// `DELETE /sso/identities/EMAIL`
pub(crate) async fn unlink(
    controller: Controller,
    caller: Caller,
    Path(email): Path<String>,
) -> Result<Json<Value>> {
    require_unlimited(&caller, ACTION)?;
    let email = input::email(&email)?;
    audit::note("user", &email);
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    let was_blocked = store::sso::unblock(&change, &email).await?;
    match store::users::with_email(change.tx(), &email).await?.filter(|it| it.has_sso) {
        Some(account) if caller.user().is_some_and(|user| user.id == account.id) => {
            return Err(lockout("ask another cluster admin to unlink your identity"));
        }
        Some(account) => {
            revoke_roles(&change, &account.id, &Profile::default(), &[]).await?;
            store::tokens::delete_sso_sessions(&change, &account.id).await?;
            store::sso::unlink_user(&change, &account.id).await?;
        }
        None if was_blocked => {}
        None => return Err(not_found("identity", &email)),
    }
    change.commit().await?;
    Ok(done())
}

/// Takes away the roles that these mappings no longer give. Fails if that demotes the caller.
async fn revoke_unmapped(
    change: &Change<'_>,
    caller: &Caller,
    issuer: &str,
    mappings: &[Mapping<'_>],
) -> Result<()> {
    for identity in store::sso::identities(change.tx()).await? {
        let Some(user) = &identity.user_id else { continue };
        let mappings = if identity.person.issuer == issuer { mappings } else { &[] };
        revoke_roles(change, user, &identity.person.profile, mappings).await?;
    }
    if let Some(user) = caller.user()
        && store::grants::role(change.tx(), &user.id, &Scope::Cluster).await?.is_none()
    {
        return Err(lockout(
            "only a group makes you a cluster admin. Grant yourself the role directly first",
        ));
    }
    Ok(())
}

pub(super) async fn revoke_roles(
    change: &Change<'_>,
    user: &str,
    profile: &Profile,
    mappings: &[Mapping<'_>],
) -> Result<()> {
    let held = store::sso::roles(change.tx(), user).await?;
    for (team, sources) in profile.changes(mappings, &held, false) {
        store::sso::set_role(change, user, team.as_deref(), sources).await?;
    }
    Ok(())
}

/// Fails unless the caller can log in with these settings. For a key, any cluster admin will do.
async fn require_admin_login(
    db: &impl GenericClient,
    caller: &Caller,
    settings: &SsoSettings,
) -> Result<()> {
    let admins = store::grants::of_scope(db, &Scope::Cluster).await?;
    let can_log_in = store::sso::identities(db).await?.iter().any(|identity| {
        identity.user_id.is_some()
            && identity.person.issuer == settings.issuer
            && sso::is_admitted(settings, &identity.person.profile)
            && admins.iter().any(|admin| admin.user == identity.email)
            && caller.user().is_none_or(|user| user.email == identity.email)
    });
    if can_log_in {
        return Ok(());
    }
    Err(lockout(
        "log in with single sign-on as a cluster admin first, and keep that group or domain allowed",
    ))
}

fn lockout(hint: &str) -> Error {
    ApiError::conflict(format!("this change could lock you out: {hint}")).into()
}
