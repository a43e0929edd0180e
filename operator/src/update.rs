//! Updates the platform's components to the system images on this host, one after the other.

mod hosts;

use anyhow::Context as _;
use bootstrap::{Options, StepEvent, UpdateMode};

pub use self::hosts::OtherHosts;
use crate::say;

/// Updates what is of another version, or only lists it, and prints what happens. Returns whether there was anything.
pub async fn update(options: &Options, mode: UpdateMode) -> anyhow::Result<bool> {
    let mut sink = |event: &StepEvent| {
        if event.is_news() {
            say(&format!("{}\n", event.text_line()));
        }
    };
    let updated = bootstrap::update(options, mode, &mut sink).await;
    let updated = updated.context("the update has stopped; what was updated before goes on")?;
    for (name, reason) in &updated.kept {
        say(&format!("{name} keeps its release: {reason}\n"));
    }
    if updated.has_no_platform {
        say("no platform runs on these hosts, so there are no components to update\n");
    } else if updated.changed.is_empty() {
        let other = if updated.kept.is_empty() { "" } else { "other " };
        say(&format!("all {other}components are of this version\n"));
    } else if mode == UpdateMode::Check {
        say(&format!("of another version: {}\n", updated.changed.join(", ")));
    }
    if mode == UpdateMode::Check && !updated.offline.is_empty() {
        say(&format!("hosts that do not respond: {}\n", updated.offline.join(", ")));
    }
    anyhow::ensure!(
        mode == UpdateMode::Check || updated.offline.is_empty(),
        "the update is incomplete: skipped hosts that do not respond: {}. Start them and run the \
         update again, or remove them with `flynn-host forget`",
        updated.offline.join(", ")
    );
    Ok(!updated.changed.is_empty())
}
