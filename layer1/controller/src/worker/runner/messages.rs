//! The messages with which an operation reports its progress.

use controller_api::OperationMessage;
use kit_ids::AppId;

const MAX_MESSAGES: usize = 200;
/// Characters that are kept of a message.
const MAX_TEXT: usize = 2000;

/// A repeated step adds nothing twice.
pub(in crate::worker) fn add_message(
    messages: &mut Vec<OperationMessage>,
    mut new: OperationMessage,
) {
    if messages.len() + 1 == MAX_MESSAGES {
        new = warning("Further messages are omitted.");
    }
    if messages.len() < MAX_MESSAGES && !messages.contains(&new) {
        messages.push(new);
    }
}

pub(in crate::worker) fn message(
    text: impl AsRef<str>,
    is_warning: bool,
    app: Option<&AppId>,
) -> OperationMessage {
    OperationMessage { text: truncated(text.as_ref()), is_warning, app: app.cloned() }
}

pub(in crate::worker) fn warning(text: impl AsRef<str>) -> OperationMessage {
    message(text, true, None)
}

/// A provider's text may have any length, and PostgreSQL cannot store NUL.
pub(in crate::worker) fn truncated(text: &str) -> String {
    text.chars().filter(|letter| *letter != '\0').take(MAX_TEXT).collect()
}
