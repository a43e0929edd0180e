//! Verifies the signature and the standard claims of a JSON Web Token.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use kit_http::ApiError;
use serde_json::{Map, Value};

use super::provider::Provider;
use crate::error::{Error, Result};
use crate::state::Controller;

/// The tolerated difference between the issuer's clock and ours.
const LEEWAY_SECONDS: u64 = 60;

pub type Claims = Map<String, Value>;

/// A public signing key.
#[derive(Debug)]
pub(super) struct Key {
    id: Option<String>,
    key: DecodingKey,
}

impl Key {
    /// `None` for an encryption key, a symmetric key and an unknown type, which key sets may contain too.
    pub(super) fn from_jwk(jwk: Value) -> Option<Self> {
        if jwk.get("use").is_some_and(|usage| usage != "sig") {
            return None;
        }
        let jwk: Jwk = serde_json::from_value(jwk).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        (key.family() != AlgorithmFamily::Hmac).then_some(Self { id: jwk.common.key_id, key })
    }

    pub(super) fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }
}

/// Who must have issued a token, and for whom.
#[derive(Debug)]
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) ca: Option<&'a str>,
    pub(super) audience: &'a str,
}

pub(super) async fn verify(
    controller: &Controller,
    token: &str,
    expected: &Expected<'_>,
) -> Result<Claims> {
    let header = jsonwebtoken::decode_header(token).ok();
    let Some(header) = header.filter(|header| header.alg.family() != AlgorithmFamily::Hmac) else {
        return Err(invalid("it is not signed with an RSA, ECDSA or Ed25519 key"));
    };
    let kid = header.kid.as_deref();
    let provider = Provider::cached(controller, expected.issuer, expected.ca, kid).await?;
    let mut validation = Validation::new(header.alg);
    (validation.leeway, validation.validate_nbf) = (LEEWAY_SECONDS, true);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_audience(&[expected.audience]);
    let is_candidate =
        |key: &&Key| key.key.family() == header.alg.family() && (kid.is_none() || key.id() == kid);
    for Key { key, .. } in provider.keys.iter().filter(is_candidate) {
        match jsonwebtoken::decode::<Claims>(token, key, &validation) {
            // The crate would also accept a list of issuers.
            Ok(data) if text(&data.claims, "iss") != Some(expected.issuer) => {
                return Err(invalid("it has the wrong issuer"));
            }
            Ok(data) => return Ok(data.claims),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
            Err(error) => return Err(invalid(&cause(error.kind()))),
        }
    }
    Err(invalid("its signature matches none of the issuer's keys"))
}

fn cause(kind: &ErrorKind) -> String {
    if let ErrorKind::MissingRequiredClaim(name) = kind {
        format!("it lacks the claim {name}")
    } else if matches!(kind, ErrorKind::ExpiredSignature) {
        "it has expired".to_owned()
    } else if matches!(kind, ErrorKind::ImmatureSignature) {
        "it is not valid yet: check the clocks".to_owned()
    } else if matches!(kind, ErrorKind::InvalidAudience) {
        "it has the wrong audience".to_owned()
    } else {
        "it is malformed".to_owned()
    }
}

pub(super) fn invalid(cause: &str) -> Error {
    ApiError::forbidden(format!("the OpenID Connect token is refused: {cause}")).into()
}

pub(super) fn text<'a>(claims: &'a Claims, name: &str) -> Option<&'a str> {
    claims.get(name)?.as_str()
}

/// The values of a claim as texts. It may be a list or a single value.
pub(super) fn values(claim: Option<&Value>) -> Vec<String> {
    match claim {
        None | Some(Value::Null | Value::Object(_)) => Vec::new(),
        Some(Value::Array(list)) => list.iter().flat_map(|item| values(Some(item))).collect(),
        Some(Value::String(text)) => vec![text.clone()],
        Some(other @ (Value::Bool(_) | Value::Number(_))) => vec![other.to_string()],
    }
}
