//! The central pages: the list of apps, creating and deploying one, and its overview and configuration.

mod build;
mod consents;
mod create;
mod deployments;
mod domains;
pub(crate) mod environment;
pub(crate) mod examples;
mod files;
mod fixes;
mod history;
mod links;
mod list;
mod overview;
mod picker;
mod problems;
mod processes;
mod release;
mod remembered;
mod restrictions;
mod rollback;
mod scaling;
pub(crate) mod settings;
pub(crate) mod source;
mod summary;

use axum::Router;
use controller_api::{AppState, ProcessSummary};

pub(super) use self::links::login_command;
pub(super) use self::remembered::Remembered;
use crate::Routes;
use crate::ui::{self, Badge, Tone};

pub(super) fn routes() -> Routes {
    let routes = [
        build::routes(),
        consents::routes(),
        create::routes(),
        deployments::routes(),
        domains::routes(),
        environment::routes(),
        files::routes(),
        fixes::routes(),
        list::routes(),
        overview::routes(),
        processes::routes(),
        restrictions::routes(),
        rollback::routes(),
        scaling::routes(),
        settings::routes(),
    ];
    routes.into_iter().fold(Router::new(), Router::merge)
}

/// A path below the app's.
fn app_path(app: &str, rest: &str) -> String {
    format!("/apps/{}{rest}", ui::segment(app))
}

/// A sleeping app has no jobs, but serves requests. An app that should have none, such as a new one, is not down.
pub(super) fn app_badge(state: AppState, jobs: ProcessSummary) -> Badge {
    if state == AppState::Stopped && jobs.sleeping {
        Tone::Neutral.badge("Sleeping")
    } else if state == AppState::Failed && jobs.desired == 0 {
        Tone::Danger.badge("Deployment failed")
    } else {
        state_badge(state)
    }
}

pub(super) fn state_badge(state: AppState) -> Badge {
    match state {
        AppState::Deploying => Tone::Busy.badge("Deploying"),
        AppState::Failed => Tone::Danger.badge("Down"),
        AppState::Degraded => Tone::Warning.badge("Needs attention"),
        AppState::Maintenance => Tone::Warning.badge("Maintenance"),
        AppState::Empty => Tone::Neutral.badge("Not deployed"),
        AppState::Stopped => Tone::Neutral.badge("Stopped"),
        AppState::Starting => Tone::Busy.badge("Starting"),
        AppState::Running => Tone::Success.badge("Running"),
    }
}

/// Prepares one of the platform's messages to stand alone.
fn capitalized(message: &str) -> String {
    let mut text = ui::plain(message.trim());
    // The first word may be a name, such as `web.1` or a domain.
    let is_word =
        |word: &str| ["it", "the", "no", "out", "exited", "cannot", "nothing"].contains(&word);
    if text.split(' ').next().is_some_and(is_word) {
        text[..1].make_ascii_uppercase();
    }
    text
}
