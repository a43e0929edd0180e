//! Suggestions for mistyped command names.

/// The closest word within one edit per three characters, and at most two edits.
pub fn nearest<'a>(typed: &str, words: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let letters = typed.chars().count();
    let allowed = letters.div_ceil(3).min(2).min(letters.saturating_sub(1));
    let near = words.into_iter().map(|word| (strsim::osa_distance(typed, word), word));
    near.filter(|(distance, _)| *distance <= allowed).min().map(|(_, word)| word)
}
