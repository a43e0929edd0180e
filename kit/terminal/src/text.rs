//! The filter for text that other users have chosen. A terminal executes control characters, so unfiltered text could
//! hide or forge what an admin reads.

/// Replaces the characters that a terminal would interpret with escapes such as `\u001b`. Line feeds and tabs stay. In
/// JSON, the result has the same value.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        let changes_direction =
            matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if changes_direction || (character.is_control() && !matches!(character, '\n' | '\t')) {
            shown += &format!("\\u{:04x}", u32::from(character));
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Like [`printable`], for text that must stay on its line: line breaks and tabs become spaces.
pub fn printable_line(text: &str) -> String {
    printable(&text.replace(['\n', '\r', '\t'], " "))
}

/// Removes the color sequences and the CR of line endings from a message that quotes a program's output, where escapes would be noise.
pub fn without_colors(text: &str) -> String {
    const START: &str = "\u{1b}[";
    let text = text.replace("\r\n", "\n");
    let mut parts = text.split(START);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m') {
            Some(rest) => plain += rest,
            None => plain.extend([START, part]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_reaches_the_terminal() {
        let text = "é\t\u{1b}[2J\u{9b}\u{7f}\u{202e}\r\n日本";
        assert_eq!(printable(text), "é\t\\u001b[2J\\u009b\\u007f\\u202e\\u000d\n日本");
        assert_eq!(printable_line(text), "é \\u001b[2J\\u009b\\u007f\\u202e  日本");
        assert_eq!(without_colors("\u{1b}[1;31mred\u{1b}[m\r\n\u{1b}[2J"), "red\n\u{1b}[2J");
    }
}
