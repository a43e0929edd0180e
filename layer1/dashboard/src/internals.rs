//! Private items that the integration tests use. This is not an API.
//!
//! The crate has no unit test program, because that would compile all of it a second time.

pub mod access_listing {
    pub use crate::pages::access::listing::Listing;
}

pub mod action {
    pub use crate::action::Fields;
}

pub mod apps_environment_draft {
    pub use crate::pages::apps::environment::draft::{Draft, Key, unix_lines};
}

pub mod apps_environment_notes {
    pub use crate::pages::apps::environment::notes::{of_port, of_value};
}

pub mod apps_examples {
    pub use crate::pages::apps::examples::ALL;
}

pub mod apps_settings {
    pub use crate::pages::apps::settings::edit_check;
}

pub mod apps_source {
    pub use crate::pages::apps::source::{Source, is_ssh, ssh_url};
}

pub mod clients {
    pub use crate::pages::clients::offers;
}

pub mod config {
    pub use crate::config::origin;
}

pub mod logs_level {
    pub use crate::pages::logs::level::Level;
}

pub mod logs_names {
    pub use crate::pages::logs::names::{JobNames, MAX_LOOKUPS};
}

pub mod logs_stream {
    pub use crate::pages::logs::stream::{MAX_LINE, take_lines};
}

pub mod manual_markdown {
    pub use crate::pages::manual::markdown::{Document, Section, sections};
}

pub mod manual_search {
    pub use crate::pages::manual::search::{Hit, Index, Results};
}

pub mod navigation {
    pub use crate::navigation::{APP, GLOBAL, HELP, Link, Navigation, app, pages};
}

pub mod security {
    pub use crate::security::{form_token, local_path};
}

pub mod terminal_command {
    pub use crate::pages::terminal::command::{for_new_job, split};
}

pub mod ui_ansi {
    pub use crate::ui::ansi::styled;
}

pub mod ui_chart {
    pub use crate::ui::chart::{Chart, Range, Unit};
}

pub mod ui_command {
    pub use crate::ui::command::quote;
}

pub mod ui_text {
    pub use crate::ui::text::{plain, terminal_text};
}

/// The debug output of the router of the pages that need a session.
pub fn route_table() -> String {
    format!("{:?}", crate::pages::routes())
}
