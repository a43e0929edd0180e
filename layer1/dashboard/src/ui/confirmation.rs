//! A button whose dialog says what the action does and shows its command.

use std::borrow::Borrow;
use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;

use super::{Command, Form};

#[derive(Template)]
#[template(path = "ui/confirmation.html")]
pub(crate) struct Confirmation<'a> {
    form: Form<'a>,
    label: String,
    title: String,
    text: String,
    command: Command,
    class: String,
    is_dangerous: bool,
    /// The name that the visitor must type.
    name: Option<String>,
}

impl HtmlSafe for Confirmation<'_> {}

impl<'a> Confirmation<'a> {
    pub(crate) fn new(form: Form<'a>, label: String) -> Self {
        let (title, text, class) = (label.clone(), String::new(), String::new());
        let command = Command::new("flynn");
        Self { form, label, title, text, command, class, is_dangerous: false, name: None }
    }

    /// The dialog's title, the consequences of the action, and its command.
    pub(crate) fn explain(
        self,
        title: impl Display,
        text: impl Display,
        command: impl Borrow<Command>,
    ) -> Self {
        let command = command.borrow().clone();
        Self { title: title.to_string(), text: text.to_string(), command, ..self }
    }

    /// A class of the button: `small` or `primary`.
    pub(crate) fn class(self, class: impl Display) -> Self {
        Self { class: format!("{} {class}", self.class), ..self }
    }

    pub(crate) fn danger(self) -> Self {
        Self { is_dangerous: true, ..self.class("danger") }
    }

    /// Marks an action that destroys data. Its handler must call `Fields::confirm` with the same name.
    pub(crate) fn confirm(self, name: impl Display) -> Self {
        Self { name: Some(name.to_string()), ..self.danger() }
    }
}
