//! A bar that shows how much of a resource is in use.

use askama::Template;
use askama::filters::HtmlSafe;

use super::{Tone, Unit};

#[derive(Template)]
#[template(path = "ui/usage.html")]
pub(crate) struct Usage {
    label: &'static str,
    text: String,
    percent: f64,
    tone: Tone,
}

impl HtmlSafe for Usage {}

impl Usage {
    /// `None` without a total. The colour warns when little is left.
    pub(crate) fn new(label: &'static str, unit: Unit, used: f64, total: f64) -> Option<Self> {
        let used = used.min(total);
        let percent = (100.0 * used / total).round();
        let tone = match percent {
            95.0.. => Tone::Danger,
            85.0.. => Tone::Warning,
            _ => Tone::Busy,
        };
        let text = format!("{} of {}", unit.format(used), unit.format(total));
        (total > 0.0).then_some(Self { label, text, percent, tone })
    }

    pub(crate) fn with_tone(self, tone: Tone) -> Self {
        Self { tone, ..self }
    }
}
