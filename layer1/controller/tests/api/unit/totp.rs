//! Unit tests of `identity::accounts::totp`.

use controller::internals::totp::{STEP_SECONDS, enrollment, matching_step};

const SECRET: &[u8] = b"12345678901234567890";

#[test]
fn codes_match_the_vectors_of_rfc_6238() {
    for (time, eight_digits) in [
        (59, "94287082"),
        (1_111_111_109, "07081804"),
        (1_111_111_111, "14050471"),
        (1_234_567_890, "89005924"),
        (2_000_000_000, "69279037"),
        (20_000_000_000, "65353130"),
    ] {
        assert_eq!(matching_step(SECRET, &eight_digits[2..], time), Some(time / 30), "{time}");
    }
}

#[test]
fn a_code_is_valid_for_one_step_before_and_after_its_own() {
    let steps = [-60, -30, 0, 30, 60].map(|late| {
        matching_step(SECRET, "005 924", 1_234_567_890 + late).map(|step| step * STEP_SECONDS)
    });
    let own = Some(1_234_567_890);
    assert_eq!(steps, [None, own, own, own, None]);
    for given in ["", "5924", "89005924"] {
        assert_eq!(matching_step(SECRET, given, 1_234_567_890), None);
    }
}

#[test]
fn the_url_names_the_cluster_and_the_account() {
    assert_eq!(
        enrollment(SECRET, "Flynn", "dev@localhost").url,
        "otpauth://totp/Flynn:dev%40localhost?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=Flynn"
    );
}
