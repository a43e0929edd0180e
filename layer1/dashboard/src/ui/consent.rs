//! The form that accepts the risk of a refusal.

use askama::Template;
use askama::filters::HtmlSafe;
use controller_api::ConsentRequired;

use super::{Command, Form};
use crate::page::PublicPage;

#[derive(Template)]
#[template(path = "ui/consent.html")]
pub(crate) struct ConsentForm<'a> {
    form: Form<'a>,
    required: ConsentRequired,
    /// The message of a refused request, which opens the form as a dialog. `None` if the page shows the refusal.
    refusal: Option<String>,
}

impl HtmlSafe for ConsentForm<'_> {}

impl<'a> ConsentForm<'a> {
    pub(crate) fn new(
        page: &'a PublicPage,
        required: ConsentRequired,
        refusal: Option<String>,
    ) -> Self {
        let form = page.form(format!("/apps/{}/consents", super::segment(&required.app)));
        Self { form, required, refusal }
    }

    fn command(&self) -> Command {
        let ConsentRequired { app, risk, subject } = &self.required;
        let command = Command::new("flynn -a").arg(app).words("consent add").arg(risk);
        if subject.is_empty() { command } else { command.arg(subject) }
    }
}
