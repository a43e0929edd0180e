//! Secrets: provided by the operator, or randomly generated.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use super::{ActionError, Context};
use crate::steps::{Encoding, RandomSpec};

/// The result that later steps read.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Secret {
    data: String,
}

/// Generates a secret unless an interrupted run already did.
pub(super) fn generate(spec: &RandomSpec, context: &mut Context<'_>) -> Result<(), ActionError> {
    if context.record.data::<Secret>(context.step)?.is_some() {
        return Ok(());
    }
    let given = context.resolve(&spec.given)?;
    let data = if given.is_empty() { random_text(spec.length, spec.encoding) } else { given };
    Ok(context.record.store(context.step, &Secret { data })?)
}

pub(super) fn random_text(length: usize, encoding: Encoding) -> String {
    let mut bytes = vec![0_u8; length];
    rand::fill(&mut bytes[..]);
    match encoding {
        Encoding::Hex => hex::encode(bytes),
        Encoding::Base64 => STANDARD.encode(bytes),
        Encoding::Base64Safe => URL_SAFE_NO_PAD.encode(bytes),
        Encoding::Uuid => uuid::Uuid::new_v4().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_unique_and_encoded_as_requested() {
        for (encoding, length, characters) in [
            (Encoding::Hex, 16, 32),
            (Encoding::Base64, 32, 44),
            (Encoding::Base64Safe, 32, 43),
            (Encoding::Uuid, 16, 36),
        ] {
            let (one, two) = (random_text(length, encoding), random_text(length, encoding));
            assert_eq!(one.len(), characters, "{encoding:?}");
            assert_ne!(one, two);
        }
    }
}
