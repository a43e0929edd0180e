//! What is surprising about a variable: a value that was probably pasted wrongly, and one that does not reach the app.

use controller_api::{Release, check_variable_name};

use super::draft::Key;

/// The characters of a value that a review shows.
const MAX_SHOWN: usize = 500;

/// A warning, and the `edit` button that fixes its cause: the field's name and the label.
#[derive(Debug)]
pub struct Note {
    pub text: String,
    pub fix: Option<(&'static str, &'static str)>,
}

/// The warnings about a new literal value. `release` has all new values.
pub fn of_value(key: &Key, value: &str, release: &Release) -> Vec<Note> {
    let mut notes = Vec::new();
    // A text of several lines, such as a certificate, normally ends with a line break.
    if value != value.trim() && !value.trim().contains('\n') {
        let text = match value {
            _ if value.ends_with('\n') => "The value ends with a line break.",
            _ if value != value.trim_end() => "The value ends with whitespace.",
            _ => "The value begins with whitespace.",
        };
        notes.push(Note { text: text.to_owned(), fix: Some(("trim", "Trim")) });
    }
    let mut names = value.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    if let Some(name) = names.find(|name| check_variable_name(name).is_ok()) {
        let is_set = [key.process.as_str(), ""].into_iter().any(|process| {
            let target = Key { name: name.to_owned(), process: process.to_owned() };
            target != *key && target.value_in(release).is_some()
        });
        notes.push(Note {
            text: format!("${{{name}}} is not expanded: the app gets this text as it is."),
            fix: is_set.then_some(("reference", "Make it a reference")),
        });
    }
    notes
}

/// Says so if a process gets another `PORT` than this variable. Deploying an edit of it changes the port.
pub fn of_port(key: &Key, release: &Release, is_edited: bool) -> Option<Note> {
    let value = key.value_in(release).filter(|_| key.name == "PORT")?;
    if is_edited {
        return None;
    }
    let mut types = release.processes.iter().filter(|(name, process)| match key.process.as_str() {
        "" => !process.env.contains_key("PORT"),
        only => only == *name,
    });
    let (name, port) = types.find_map(|(name, process)| {
        let port = process.ports.first()?.port;
        (port != 0 && value.trim() != port.to_string()).then_some((name, port))
    })?;
    let text = format!(
        "The process type has its own port: {name} gets PORT={port} instead of this value."
    );
    // Viewers get empty values, which cannot be compared.
    (!value.is_empty()).then_some(Note { text, fix: None })
}

/// The start of a value, with its line breaks and other control characters as symbols.
pub(in crate::pages::apps) fn visible(value: &str) -> String {
    if value.is_empty() {
        return "(empty)".to_owned();
    }
    let symbol = |c: char| match c {
        '\n' => '↵',
        '\0'..' ' => char::from_u32(0x2400 + u32::from(c)).unwrap_or(c),
        _ => c,
    };
    let shown = crate::ui::plain(String::from_iter(value.chars().take(MAX_SHOWN).map(symbol)));
    if value.chars().nth(MAX_SHOWN).is_some() { shown + "…" } else { shown }
}
