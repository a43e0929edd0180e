//! The output of `flynn env`, which both a shell and `flynn env set --file` can read back.

/// `NAME=value`, with quotes where a shell needs them.
pub(super) fn line(name: &str, value: &str) -> String {
    let is_plain =
        value.chars().all(is_plain) && !value.starts_with(['#', '~']) && !value.contains(":~");
    if is_plain {
        return format!("{name}={value}\n");
    }
    format!("{name}='{}'\n", value.replace('\'', "'\\''"))
}

/// Whether the character needs no quoting in a shell assignment.
fn is_plain(c: char) -> bool {
    !c.is_whitespace() && !c.is_control() && !"'\"`\\$&|;<>()".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simple_values_have_no_quotes() {
        for value in [
            "",
            "1",
            "postgres://u:p@leader.postgres.discoverd:5432/db?sslmode=disable",
            "a,b=c",
            "*.x",
        ] {
            assert_eq!(line("A", value), format!("A={value}\n"));
        }
        assert_eq!(line("A", "x y"), "A='x y'\n");
        assert_eq!(line("A", "it's"), "A='it'\\''s'\n");
    }
}
