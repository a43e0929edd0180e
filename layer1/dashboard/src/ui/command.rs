//! The `flynn` command of an action. Visitors paste it into a shell, so values are quoted.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;

#[derive(Clone, Debug, Template)]
#[template(path = "ui/command.html")]
pub(crate) struct Command {
    parts: Vec<Part>,
}

impl HtmlSafe for Command {}

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    /// Follows the value of a form's field. An empty placeholder marks an optional argument.
    Field {
        name: String,
        prefix: String,
        placeholder: String,
    },
}

impl Command {
    pub(crate) fn new(program: impl Display) -> Self {
        Self { parts: vec![Part::Text(program.to_string())] }
    }

    /// Adds fixed words, without quoting them.
    pub(crate) fn words(mut self, words: impl Display) -> Self {
        self.parts.push(Part::Text(format!(" {words}")));
        self
    }

    pub(crate) fn arg(self, value: impl Display) -> Self {
        self.words(quote(&super::plain(value)))
    }

    /// Adds the value of the form's field `name`, after `prefix` (such as `--port ` or `web=`). While the field is
    /// empty, the placeholder is shown, or nothing if there is none. Never use it for a secret.
    pub(crate) fn field(
        mut self,
        prefix: impl Display,
        name: impl Display,
        placeholder: impl Display,
    ) -> Self {
        self.parts.push(Part::Field {
            name: name.to_string(),
            prefix: format!(" {prefix}"),
            placeholder: placeholder.to_string(),
        });
        self
    }

    /// Adds `KEY=VALUE` for a key that a user has chosen, with the value of the field `name`.
    pub(crate) fn assignment(self, key: impl Display, name: &str, placeholder: &str) -> Self {
        self.field(format!("{}=", quote(&super::plain(key))), name, placeholder)
    }

    /// Like [`field`](Self::field), but continues the previous word.
    pub(crate) fn field_suffix(mut self, separator: &str, name: &str, placeholder: &str) -> Self {
        let [prefix, name, placeholder] = [separator, name, placeholder].map(str::to_owned);
        self.parts.push(Part::Field { name, prefix, placeholder });
        self
    }
}

pub fn quote(word: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "@%+=:,./_-".contains(c);
    match !word.is_empty() && word.chars().all(is_safe) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
