//! Adapts the tables of MySQL 8 and 9 to MariaDB. MySQL prints each column, key and constraint on a line of its own.

use appliance_provider::Result;

use super::invalid;
use crate::provider::warnings::{Warnings, excerpt};

/// MariaDB ignores comments with a version of MySQL 5.7 or later, which would reverse the meaning of these.
const NOT_ENFORCED: &str = "/*!80016 NOT ENFORCED */";
const INVISIBLE: &str = "/*!80023 INVISIBLE */";
/// The languages whose collations MariaDB lacks. It has aliases for MySQL's others.
const MISSING_LANGUAGES: [&str; 10] =
    ["bg", "bs", "gl", "ja", "mn_cyrl", "nb", "nn", "ru", "sr_latn", "zh"];

/// Rewrites a `CREATE TABLE` from `line`, and warns of what it leaves out. Other statements are unchanged.
///
/// A functional index that is unique is refused, because the table would accept duplicates without it.
pub(super) fn adapt_table(sql: Vec<u8>, line: u64, warnings: &mut Warnings) -> Result<Vec<u8>> {
    let text = sql.starts_with(b"CREATE TABLE ").then(|| str::from_utf8(&sql).ok()).flatten();
    let Some(text) = text else { return Ok(sql) };
    let mut kept: Vec<String> = Vec::new();
    for (line, element) in (line..).zip(text.split('\n')) {
        let code = without_quoted(element);
        let skipped = if is_functional_key(&code) {
            "MariaDB has no functional indexes; index a generated column instead"
        } else if code.starts_with("  CONSTRAINT ") && code.contains(NOT_ENFORCED) {
            "MariaDB would enforce it"
        } else {
            kept.push(adapt_element(element.to_owned(), &code, warnings));
            continue;
        };
        let definition = excerpt(&element.trim().trim_end_matches(','));
        if code.starts_with("  UNIQUE KEY ") {
            return Err(invalid(format!(
                "line {line} of the dump cannot be restored: {definition}: MariaDB has no functional indexes, and \
                 without this one the table would accept duplicates; put the unique key on a generated column instead"
            )));
        }
        let warning = format!("line {line} of the dump was skipped: {definition}: {skipped}");
        // A constraint that was not enforced had no effect.
        if is_functional_key(&code) {
            warnings.push_missing(warning);
        } else {
            warnings.push(warning);
        }
        if !code.trim_end().ends_with(',')
            && let Some(previous) = kept.last_mut()
        {
            previous.truncate(previous.trim_end().trim_end_matches(',').len());
        }
    }
    Ok(kept.join("\n").into_bytes())
}

fn adapt_element(mut element: String, code: &str, warnings: &mut Warnings) -> String {
    // MariaDB requires a default. Both replacements keep the length, and so the offsets in `code`.
    let has_default = [" DEFAULT ", " AUTO_INCREMENT"].iter().any(|word| code.contains(word));
    if let Some(at) = code.find(INVISIBLE).filter(|_| has_default || !code.contains(" NOT NULL")) {
        let width = INVISIBLE.len();
        element.replace_range(at..at + width, &format!("{:width$}", "INVISIBLE"));
    }
    for name in code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_') {
        let Some((fallback, at)) = fallback_collation(name).zip(code.find(name)) else { continue };
        let width = name.len();
        element.replace_range(at..at + width, &format!("{fallback:width$}"));
        warnings.push(format!(
            "MariaDB has no collation {name}: it was replaced with {fallback}, which may sort differently"
        ));
    }
    element
}

/// The collation with the same sensitivity and no language, if MariaDB lacks this one.
fn fallback_collation(name: &str) -> Option<String> {
    let (language, sensitivity) = name.strip_prefix("utf8mb4_")?.split_once("_0900_")?;
    let sensitivity = sensitivity.trim_end_matches("_ks");
    MISSING_LANGUAGES.contains(&language).then(|| format!("utf8mb4_0900_{sensitivity}"))
}

/// An expression among the parts of a key has parentheses of its own.
fn is_functional_key(code: &str) -> bool {
    (code.starts_with("  KEY ") || code.starts_with("  UNIQUE KEY "))
        && (code.contains(" ((") || code.contains(",("))
}

/// The line with the same length, and spaces in place of its names and strings.
fn without_quoted(line: &str) -> String {
    let (mut quote, mut is_escaped) = (None, false);
    let code = line.bytes().map(|byte| {
        match quote {
            None if matches!(byte, b'\'' | b'"' | b'`') => quote = Some(byte),
            None if byte.is_ascii() => return char::from(byte),
            None => {}
            Some(_) if is_escaped => is_escaped = false,
            Some(b'\'') if byte == b'\\' => is_escaped = true,
            Some(open) => quote = quote.filter(|_| byte != open),
        }
        ' '
    });
    code.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_collation_keeps_its_sensitivity() {
        let sql = "CREATE TABLE `t` (\n  `a` int\n) COLLATE=utf8mb4_ru_0900_ai_ci";
        let adapted = adapt_table(sql.into(), 1, &mut Warnings::default()).unwrap();
        assert_eq!(adapted.trim_ascii_end(), sql.replace("_ru_", "_").as_bytes());
    }

    #[test]
    fn names_and_strings_are_left_alone() {
        let sql = "CREATE TABLE `t` (\r\n  `é` text COMMENT 'it\\'s utf8mb4_zh_0900_as_cs /*!80023 INVISIBLE */',\r\n  \
                   KEY `a ((` (`é`(9),`b,(`)\r\n)";
        let mut warnings = Warnings::default();
        assert_eq!(adapt_table(sql.into(), 1, &mut warnings).unwrap(), sql.as_bytes());
        assert_eq!(warnings.into_vec(), [""; 0]);
    }
}
