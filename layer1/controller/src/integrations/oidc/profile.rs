//! Reads who a user is from verified claims, whose form differs between providers.

use access::Profile;
use controller_api::SsoSettings;
use serde_json::Value;

use super::provider::unusable;
use super::token::{Claims, invalid, text, values};
use crate::error::Result;
use crate::identity::accounts::sso::Email;
use crate::store::sso::Person;

/// The limit of OpenID Connect.
const MAX_SUBJECT: usize = 255;
pub const GOOGLE: &str = "https://accounts.google.com";

fn groups_claim(settings: &SsoSettings) -> &str {
    settings.groups_claim.as_deref().unwrap_or("groups")
}

/// Auth0's claims are URLs with dots, and Keycloak's roles are nested.
fn groups<'a>(settings: &SsoSettings, claims: &'a Claims) -> Option<&'a Value> {
    let name = groups_claim(settings);
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        rest.split('.').try_fold(claims.get(first)?, |value, part| value.get(part))
    })
}

/// Whether the ID token lacks a claim that matters. Okta, for one, has some only at the userinfo endpoint.
pub(super) fn is_incomplete(settings: &SsoSettings, claims: &Claims) -> bool {
    !claims.contains_key("email")
        || (!settings.domains.is_empty() && !claims.contains_key("email_verified"))
        || (!settings.mappings.is_empty() && groups(settings, claims).is_none())
}

/// Adds the claims that the ID token lacks.
pub fn merge(claims: &mut Claims, mut userinfo: Claims) -> Result<()> {
    if userinfo.get("sub") != claims.get("sub") {
        return Err(unusable("its userinfo endpoint describes another user"));
    }
    if claims.get("email").is_some_and(|email| userinfo.get("email") != Some(email)) {
        userinfo.remove("email_verified");
    } else if !claims.contains_key("email") {
        claims.remove("email_verified");
    }
    for (name, value) in userinfo {
        claims.entry(name).or_insert(value);
    }
    Ok(())
}

pub fn read(settings: &SsoSettings, claims: &Claims) -> Result<(Person, Email)> {
    let is_storable = |text: &str| !text.is_empty() && !text.contains(char::is_control);
    let subject = text(claims, "sub").filter(|it| is_storable(it) && it.len() <= MAX_SUBJECT);
    let subject = subject.ok_or_else(|| invalid("its subject is invalid"))?.to_owned();
    let listed = groups(settings, claims);
    let is_elsewhere = claims.get("_claim_names").and_then(|it| it.get(groups_claim(settings)));
    if listed.is_none() && is_elsewhere.is_some() && !settings.mappings.is_empty() {
        let text = "it omits your groups because they are too many: its admin must send only those that are \
             assigned to the application";
        return Err(unusable(text));
    }
    let mut groups = values(listed);
    groups.retain(|group| is_storable(group));

    let email = text(claims, "email");
    let is_verified = email.is_some() && values(claims.get("email_verified")) == ["true"];
    // Entra ID may send only the user principal name.
    let address = email.or_else(|| text(claims, "preferred_username")).unwrap_or_default();
    let address = address.to_ascii_lowercase();
    // A private Google account can have a verified address of any domain. Only `hd` proves membership.
    let is_member = settings.issuer != GOOGLE || claims.contains_key("hd");
    let domain = address.split_once('@').map(|(_, domain)| domain.to_owned());
    let domain = domain.filter(|domain| is_verified && is_member && is_storable(domain));
    let profile = Profile { groups, domain };
    Ok((
        Person { issuer: settings.issuer.clone(), subject, profile },
        Email { address, is_verified },
    ))
}
