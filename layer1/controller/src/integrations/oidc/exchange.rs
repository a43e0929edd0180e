//! Exchanges a CI job's OpenID Connect token for a deploy token.

use access::claim_matches;
use controller_api::{IssuedToken, TokenExchange, TrustRule};
use kit_http::Json;

use super::token::{self, Claims, Expected};
use crate::error::{Result, optional};
use crate::identity::accounts::{ClientAddress, limit_failures, trust_rules};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::trust_rules::Stored;

/// `POST /login/exchange`
pub(crate) async fn create(
    controller: Controller,
    address: ClientAddress,
    JsonBody(request): JsonBody<TokenExchange>,
) -> Result<Json<IssuedToken>> {
    let exchange = Box::pin(exchange(&controller, &request));
    limit_failures(&controller, "token exchange", &address, exchange).await
}

/// The unverified claims only select the rules, so that no issuer is contacted unless a rule names it.
async fn exchange(controller: &Controller, request: &TokenExchange) -> Result<Json<IssuedToken>> {
    let claims = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(&request.token);
    let claims = claims.map_err(|_| token::invalid("it is malformed"))?;
    let rules = rules(controller, &request.app).await?;
    let mut matching: Vec<_> = rules.iter().filter(|it| matches(&it.rule, &claims)).collect();
    let Some(Stored { rule, ca, .. }) = matching.first().copied() else {
        // A missing app gets the same response, because the caller is anonymous.
        let [issuer, audience, subject] =
            ["iss", "aud", "sub"].map(|name| token::values(claims.get(name)).join(", "));
        return Err(token::invalid(&format!(
            "no trust rule of the app matches its claims, with the issuer {issuer:?}, the audience {audience:?} and \
             the subject {subject:?}"
        )));
    };
    // The rule's issuer may differ from the token's by a trailing slash.
    let issuer = token::text(&claims, "iss").unwrap_or(&rule.issuer);
    let expected = Expected { issuer, ca: ca.as_deref(), audience: &rule.audience };
    let claims = token::verify(controller, &request.token, &expected).await?;
    matching.retain(|other| other.ca == *ca);
    for name in ["iss", "sub", "jti", "sha", "run_id", "job_id"] {
        audit::note(name, claims.get(name));
    }
    trust_rules::issue(controller, &matching).await
}

async fn rules(controller: &Controller, app: &str) -> Result<Vec<Stored>> {
    let client = controller.client().await?;
    match optional(store::apps::find(&client, app).await)? {
        Some(app) => store::trust_rules::of_app(&client, &store::apps::id(&app)?).await,
        None => Ok(Vec::new()),
    }
}

fn without_slash(issuer: &str) -> &str {
    issuer.strip_suffix('/').unwrap_or(issuer)
}

fn matches(rule: &TrustRule, claims: &Claims) -> bool {
    let has = |name: &str, pattern: &str| {
        token::values(claims.get(name)).iter().any(|value| claim_matches(pattern, value))
    };
    token::text(claims, "iss").map(without_slash) == Some(without_slash(&rule.issuer))
        && token::values(claims.get("aud")).contains(&rule.audience)
        && has("sub", &rule.subject)
        && rule.claims.iter().all(|(name, pattern)| has(name, pattern))
}
