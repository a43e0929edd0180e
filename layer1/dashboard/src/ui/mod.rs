//! The elements that templates share. Each renders through its own template, which escapes all text.

pub(crate) mod ansi;
pub(crate) mod chart;
pub(crate) mod command;
mod confirmation;
mod consent;
mod field;
mod form;
pub(crate) mod text;
mod usage;

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;

pub(crate) use ansi::{Span, styled};
pub(crate) use chart::{Chart, Range, Unit};
pub(crate) use command::Command;
pub(crate) use confirmation::Confirmation;
pub(crate) use consent::ConsentForm;
pub(crate) use field::Field;
pub(crate) use form::Form;
pub(crate) use text::{
    duration, job_name, plain, plural, process_type, segment, terminal_text, time,
};
pub(crate) use usage::Usage;

/// The meaning of a colour. A badge also says it in words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Danger,
    Warning,
    /// Something is in progress.
    Busy,
    Success,
    Neutral,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Danger => "danger",
            Self::Warning => "warning",
            Self::Busy => "busy",
            Self::Success => "success",
            Self::Neutral => "neutral",
        }
    }

    pub(crate) fn badge(self, text: impl Display) -> Badge {
        Badge { tone: self, text: text.to_string() }
    }
}

#[derive(Clone, Debug, Template)]
#[template(ext = "html", source = r#"<span class="badge {{ tone.class() }}">{{ text }}</span>"#)]
pub(crate) struct Badge {
    pub(crate) tone: Tone,
    pub(crate) text: String,
}

impl HtmlSafe for Badge {}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<svg class="icon" aria-hidden="true"><use href="{{ crate::assets::url("icons.svg") }}#{{ name }}"/></svg>"#
)]
pub(crate) struct Icon {
    name: String,
}

impl HtmlSafe for Icon {}

/// A symbol of `assets/icons.svg`.
pub(crate) fn icon(name: impl Display) -> Icon {
    Icon { name: name.to_string() }
}

#[derive(Template)]
#[template(path = "ui/copyable.html")]
pub(crate) struct Copyable {
    text: String,
}

impl HtmlSafe for Copyable {}

/// A value with a button that copies it.
pub(crate) fn copyable(text: impl Display) -> Copyable {
    Copyable { text: text.to_string() }
}
