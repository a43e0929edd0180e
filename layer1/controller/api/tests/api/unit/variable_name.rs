//! Unit tests of `variable_name`.

use controller_api::check_variable_name;

#[test]
fn invalid_names_are_rejected_with_a_reason() {
    for name in ["A", "_a1", "node.name", "DATABASE_URL"] {
        assert_eq!(check_variable_name(name), Ok(()));
    }
    for (name, why) in [
        ("2X", "must not start with a digit"),
        ("A-B", "must not contain a dash\nhint: use A_B"),
        ("export MODE", "unexpected `export`\nhint: use MODE=…"),
        ("A B", "expected letters, digits and _, found ' '"),
        ("", "must not be empty"),
    ] {
        assert_eq!(
            check_variable_name(name),
            Err(format!("invalid variable name {name:?}: {why}"))
        );
    }
}
