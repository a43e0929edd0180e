//! Rewrites the statements of a dump that name its database or that database's role, for a copy.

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
    // The functions that generated columns and constraints call may depend on it.
    if name == "search_path" {
        statements.push(format!("SET {assignment}"));
    }
    statements
}

/// A policy for the role of an app, as a policy for the current user.
pub(super) fn policy(sql: &str) -> Option<String> {
    let table = split_identifier(sql.strip_prefix("CREATE POLICY ")?)?.1;
    let mut is_quoted = false;
    let mut unquoted = table.char_indices().filter(|(_, character)| {
        is_quoted ^= *character == '"';
        !is_quoted
    });
    let (at, _) =
        unquoted.find(|(at, character)| *character == '(' || table[*at..].starts_with(" TO "))?;
    let (role, rest) = split_identifier(table[at..].strip_prefix(" TO ")?)?;
    let is_app = role.len() == 32 && role.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_app.then(|| format!("{} TO CURRENT_USER{rest}", &sql[..sql.len() - table.len() + at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_role_of_a_policy_is_replaced() {
        let role = "0a".repeat(16);
        let head = format!("CREATE POLICY \"p TO x\" ON s.\"( TO {role}\" FOR SELECT");
        let replaced = policy(&format!("{head} TO \"{role}\" USING (true);"));
        assert_eq!(replaced, Some(format!("{head} TO CURRENT_USER USING (true);")));
        for rest in [" TO pg_monitor;".to_owned(), format!(" USING (a = ' TO {role} ');")] {
            assert_eq!(policy(&format!("{head}{rest}")), None);
        }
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
