//! Rewrites the settings and the comment of a dumped database for a copy.

use super::script::{quote_identifier, split_identifier};

/// Settings that name the old role, or that the disk guard may have set because of the old server's disk.
const SKIPPED_SETTINGS: [&str; 3] =
    ["default_transaction_read_only", "role", "session_authorization"];

/// The statements that give `database` a setting of the dumped one. There are none for any other statement.
pub(super) fn setting(sql: &str, database: &str) -> Vec<String> {
    let parse = || {
        let (role, rest) = match sql.strip_prefix("ALTER ROLE ") {
            Some(rest) => {
                ("ROLE CURRENT_USER IN ", split_identifier(rest)?.1.strip_prefix(" IN ")?)
            }
            None => ("", sql.strip_prefix("ALTER ")?),
        };
        let assignment =
            split_identifier(rest.strip_prefix("DATABASE ")?)?.1.strip_prefix(" SET ")?;
        Some((role, split_identifier(assignment)?.0, assignment))
    };
    let Some((role, name, assignment)) = parse() else { return Vec::new() };
    if name.starts_with("flynn.") || SKIPPED_SETTINGS.contains(&name.as_str()) {
        return Vec::new();
    }
    let mut statements =
        vec![format!("ALTER {role}DATABASE {} SET {assignment}", quote_identifier(database))];
    // The functions that generated columns and constraints call may depend on the first. The dump's session, which was
    // the superuser's, wrote `money` in the database's locale.
    if name == "search_path" || (name == "lc_monetary" && role.is_empty()) {
        statements.push(format!("SET {assignment}"));
    }
    statements
}

/// The statement that gives `database` the comment of the dumped one.
pub(super) fn comment(sql: &str, database: &str) -> Option<String> {
    let (_, rest) = split_identifier(sql.strip_prefix("COMMENT ON DATABASE ")?)?;
    Some(format!("COMMENT ON DATABASE {}{rest}", quote_identifier(database)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_is_read_in_the_locale_in_which_it_was_written() {
        let change = "SET lc_monetary TO 'de_DE.UTF-8';";
        assert_eq!(
            setting(&format!("ALTER DATABASE old {change}"), "new"),
            [format!("ALTER DATABASE \"new\" {change}"), change.to_owned()]
        );
        assert_eq!(setting(&format!("ALTER ROLE app IN DATABASE old {change}"), "new").len(), 1);
    }

    #[test]
    fn the_disk_guard_is_not_copied() {
        for change in [
            "SET \"flynn.disk_full\" TO 'on'",
            "SET default_transaction_read_only TO 'on'",
            "CONNECTION LIMIT = 0",
        ] {
            assert_eq!(setting(&format!("ALTER DATABASE old {change};"), "new"), [""; 0]);
        }
    }
}
