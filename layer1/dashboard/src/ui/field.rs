//! A labelled input with its hint and its error.

use std::borrow::Borrow;
use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;

#[derive(Default, Template)]
#[template(path = "ui/field.html")]
pub(crate) struct Field {
    id: String,
    name: String,
    label: String,
    kind: String,
    initial: String,
    /// What the visitor entered before a failure.
    entered: Option<String>,
    error: Option<String>,
    hint: String,
    attributes: Vec<(&'static str, String)>,
    /// Values and labels, which make it a select element.
    options: Vec<(String, String)>,
    rows: u8,
}

impl HtmlSafe for Field {}

impl Field {
    pub(super) fn new(
        id: String,
        name: String,
        label: String,
        entered: Option<String>,
        error: Option<String>,
    ) -> Self {
        Self { id, name, label, entered, error, kind: "text".to_owned(), ..Self::default() }
    }

    /// The input's type, such as `email`, `number`, `password` or `hidden`. Passwords are never sent back.
    pub(crate) fn kind(self, kind: impl Display) -> Self {
        Self { kind: kind.to_string(), ..self }
    }

    pub(crate) fn value(self, value: impl Display) -> Self {
        Self { initial: value.to_string(), ..self }
    }

    /// Does not send a rejected value back, because it may be a secret that was pasted by mistake.
    pub(crate) fn cleared_on_failure(self) -> Self {
        Self { entered: None, ..self }
    }

    pub(crate) fn hint(self, hint: impl Display) -> Self {
        Self { hint: hint.to_string(), ..self }
    }

    pub(crate) fn placeholder(self, text: impl Display) -> Self {
        self.attribute("placeholder", text)
    }

    pub(crate) fn required(self) -> Self {
        self.attribute("required", "")
    }

    /// Any other attribute, such as `autocomplete` or `min`.
    pub(crate) fn attribute(mut self, name: &'static str, value: impl Display) -> Self {
        self.attributes.push((name, value.to_string()));
        self
    }

    pub(crate) fn textarea(self, rows: u8) -> Self {
        Self { rows, ..self }
    }

    pub(crate) fn checkbox(self, is_checked: impl Borrow<bool>) -> Self {
        self.kind("checkbox").value(if *is_checked.borrow() { "on" } else { "" })
    }

    pub(crate) fn option(mut self, value: impl Display, label: impl Display) -> Self {
        self.options.push((value.to_string(), label.to_string()));
        self
    }

    /// Adds options whose labels are their values.
    pub(crate) fn options(self, values: impl IntoIterator<Item: Display>) -> Self {
        values.into_iter().fold(self, |field, value| field.option(&value, &value))
    }

    /// Adds options from pairs of a value and a label.
    pub(crate) fn labelled(self, options: Vec<(impl Display, impl Display)>) -> Self {
        options.into_iter().fold(self, |field, (value, label)| field.option(value, label))
    }

    fn shown_value(&self) -> &str {
        if self.kind == "password" { "" } else { self.entered.as_ref().unwrap_or(&self.initial) }
    }

    fn is_shown(&self, value: &str) -> bool {
        self.shown_value() == value
    }

    fn has_autocomplete(&self) -> bool {
        self.attributes.iter().any(|(name, _)| *name == "autocomplete")
    }
}
