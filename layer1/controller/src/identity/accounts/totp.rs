//! Time-based one-time passwords (RFC 6238) with the parameters that all authenticator apps support: HMAC-SHA-1,
//! six digits and steps of 30 seconds.

use aws_lc_rs::{constant_time, hmac};
use controller_api::TotpEnrollment;
use kit_http::encode_component;

pub const STEP_SECONDS: i64 = 30;

/// A secret of the length that RFC 4226 recommends.
pub(super) fn new_secret() -> [u8; 20] {
    rand::random()
}

/// The secret in the forms that authenticator apps read.
pub fn enrollment(secret: &[u8], issuer: &str, email: &str) -> TotpEnrollment {
    let secret = data_encoding::BASE32_NOPAD.encode(secret);
    let (issuer, email) = (encode_component(issuer), encode_component(email));
    let url = format!("otpauth://totp/{issuer}:{email}?secret={secret}&issuer={issuer}");
    TotpEnrollment { secret, url }
}

/// The time step of a code that is valid at the Unix time `now`. Clocks may differ by one step.
pub fn matching_step(secret: &[u8], given: &str, now: i64) -> Option<i64> {
    // Apps show the digits in two groups.
    let given = given.replace(' ', "");
    let current = now / STEP_SECONDS;
    (current - 1..=current + 1).rev().find(|step| {
        let expected = code(secret, *step);
        constant_time::verify_slices_are_equal(expected.as_bytes(), given.as_bytes()).is_ok()
    })
}

fn code(secret: &[u8], step: i64) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = hmac::sign(&key, &step.to_be_bytes());
    let tag = tag.as_ref();
    let at = usize::from(tag[19] & 0xf);
    let number = u32::from_be_bytes([tag[at] & 0x7f, tag[at + 1], tag[at + 2], tag[at + 3]]);
    format!("{:06}", number % 1_000_000)
}
