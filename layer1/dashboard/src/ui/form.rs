//! A form, on the page or in a dialog. After a failure it shows what was entered, and the error.

use std::borrow::Borrow;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use askama::Template;
use askama::filters::HtmlSafe;

use super::Command;
use super::field::Field;
use crate::error::Error;
use crate::page::{Failure, PublicPage};

#[derive(Clone)]
pub(crate) struct Form<'a> {
    page: &'a PublicPage,
    action: String,
    /// The element's ID, which is the same in every rendering.
    pub(crate) id: String,
    pub(crate) failure: Option<&'a Failure>,
}

impl<'a> Form<'a> {
    pub(crate) fn new(page: &'a PublicPage, action: String, failure: Option<&'a Failure>) -> Self {
        let mut hasher = DefaultHasher::new();
        action.hash(&mut hasher);
        Self { page, id: format!("f{:x}", hasher.finish()), action, failure }
    }

    /// The start tag, the hidden fields, and an error that belongs to no field.
    pub(crate) fn open(&self) -> Opening<'_> {
        Opening { form: self, dialog: None }
    }

    /// The command, the submit button and the end tag.
    pub(crate) fn close(&self, label: impl Display, command: impl Borrow<Command>) -> Closing {
        let command = command.borrow().clone();
        Closing { label: label.to_string(), command, is_dialog: false, is_dangerous: false }
    }

    /// A button that opens the form's dialog.
    pub(crate) fn button(&self, label: impl Display, class: impl Display) -> Opener<'_> {
        Opener { id: &self.id, label: label.to_string(), class: class.to_string() }
    }

    pub(crate) fn open_dialog(&self, title: impl Display) -> Opening<'_> {
        Opening { form: self, dialog: Some(title.to_string()) }
    }

    pub(crate) fn close_dialog(
        &self,
        label: impl Display,
        command: impl Borrow<Command>,
    ) -> Closing {
        Closing { is_dialog: true, ..self.close(label, command) }
    }

    pub(crate) fn field(&self, name: impl Display, label: impl Display) -> Field {
        let name = name.to_string();
        let entered = self.failure.map(|failure| failure.fields.raw(&name).to_owned());
        let error = self.failure.filter(|_| self.failed_field() == Some(&name));
        let id = format!("{}-{}", self.id, super::segment(&name));
        Field::new(id, name, label.to_string(), entered, error.map(|f| f.error.message()))
    }

    /// The field in which the visitor types `name` to confirm a destructive action.
    pub(crate) fn confirm_field(&self, name: impl Display) -> Field {
        self.field("confirm", format!("Type {name} to confirm")).required()
    }

    /// Whether the controller has refused the form for this reason, which the visitor can then override.
    pub(crate) fn was_refused_for(&self, reason: &str) -> bool {
        self.failure.is_some_and(|failure| {
            matches!(&failure.error, Error::Controller(error)
                if error.api().is_some_and(|api| api.reason() == Some(reason)))
        })
    }

    /// Whether the form has failed with a value in this field. A password field does not show it again.
    pub(crate) fn was_entered(&self, name: &str) -> bool {
        self.failure.is_some_and(|failure| !failure.fields.raw(name).is_empty())
    }

    fn failed_field(&self) -> Option<&str> {
        let failure = self.failure?;
        failure.error.field_name().filter(|name| failure.fields.has(name))
    }

    fn general_error(&self) -> Option<String> {
        self.failure.filter(|_| self.failed_field().is_none()).map(|f| f.error.message())
    }
}

#[derive(Template)]
#[template(path = "ui/form_opening.html")]
pub(crate) struct Opening<'a> {
    form: &'a Form<'a>,
    /// The title of the dialog.
    dialog: Option<String>,
}

impl HtmlSafe for Opening<'_> {}

#[derive(Template)]
#[template(path = "ui/form_closing.html")]
pub(crate) struct Closing {
    label: String,
    command: Command,
    is_dialog: bool,
    is_dangerous: bool,
}

impl Closing {
    pub(crate) fn danger(self) -> Self {
        Self { is_dangerous: true, ..self }
    }
}

impl HtmlSafe for Closing {}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<button type="button" class="{{ class }}" data-dialog="{{ id }}-dialog" aria-haspopup="dialog">{{ label }}</button>"#
)]
pub(crate) struct Opener<'a> {
    id: &'a str,
    label: String,
    class: String,
}

impl HtmlSafe for Opener<'_> {}
