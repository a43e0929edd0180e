//! Splits Rust source into the tokens that paths consist of, without comments and literals.

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    /// A word, `::`, or one other character.
    pub(super) text: &'a str,
    pub(super) line: usize,
}

/// A string that begins with a path is read as that path, because attributes name functions in strings.
pub(super) fn tokenize(source: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut rest, mut line) = (Vec::new(), source, 1);
    while let Some(first) = rest.chars().next() {
        let ignored = comment_length(rest).or_else(|| literal_length(rest));
        let length = ignored.unwrap_or_else(|| match word_length(rest) {
            0 if rest.starts_with("::") => 2,
            0 => first.len_utf8(),
            length => length,
        });
        let (text, tail) = rest.split_at(length);
        if text.starts_with("\"crate::") || text.starts_with("\"super::") {
            tokens.extend(tokenize(text.trim_matches('"')).iter().map(|it| Token { line, ..*it }));
        } else if ignored.is_none() && !first.is_whitespace() {
            tokens.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = tail;
    }
    tokens
}

fn word_length(text: &str) -> usize {
    text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Block comments can be nested.
fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    let mut rest = text.strip_prefix("/*")?;
    while !rest.starts_with("*/") {
        let inner = if rest.starts_with("/*") { comment_length(rest) } else { None };
        rest = &rest[inner.or(rest.chars().next().map(char::len_utf8))?..];
    }
    Some(text.len() - rest.len() + 2)
}

/// The length of the string or character with which `text` begins. A lifetime is neither.
fn literal_length(text: &str) -> Option<usize> {
    if let Some(raw) = text.strip_prefix(['b', 'c']).unwrap_or(text).strip_prefix('r') {
        let opened = raw.trim_start_matches('#');
        let content = opened.strip_prefix('"')?;
        let end = format!("\"{}", &raw[..raw.len() - opened.len()]);
        return Some(text.len() - content.len() + content.find(&end)? + end.len());
    }
    let mut chars = text.char_indices();
    let quote = chars.next().map(|(_, c)| c).filter(|c| ['"', '\''].contains(c))?;
    if quote == '\'' && !text[1..].starts_with('\\') && text.chars().nth(2) != Some('\'') {
        return None;
    }
    loop {
        match chars.next()? {
            (_, '\\') => _ = chars.next(),
            (at, c) if c == quote => return Some(at + 1),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_literals_are_skipped_and_their_lines_counted() {
        let source =
            "a::b // \"c\n/* d /* é */\n e */ \"f\\\"\n{\" br#\"g\" \\\"# '{' '\\'' &'h row";
        let found =
            Vec::from_iter(tokenize(source).iter().map(|it| format!("{}@{}", it.text, it.line)));
        assert_eq!(found.join(" "), "a@1 ::@1 b@1 &@4 '@4 h@4 row@4");
    }
}
