//! Validates variable names. Processes accept any name, but shells and start scripts do not.

/// The error has the reason, and possibly a second line with a hint.
pub fn check_variable_name(name: &str) -> Result<(), String> {
    let invalid = |why: &str| Err(format!("invalid variable name {name:?}: {why}"));
    if let Some(rest) = name.strip_prefix("export ") {
        return invalid(&format!("unexpected `export`\nhint: use {}=…", rest.trim()));
    }
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        return invalid("must not start with a digit");
    }
    // Java programs in particular use dots in names, and shells pass them through.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
    match name.chars().find(|c| !is_allowed(*c)) {
        _ if name.is_empty() => invalid("must not be empty"),
        None => Ok(()),
        Some('-') => {
            invalid(&format!("must not contain a dash\nhint: use {}", name.replace('-', "_")))
        }
        Some(c) => invalid(&format!("expected letters, digits and _, found {c:?}")),
    }
}
