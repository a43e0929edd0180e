//! Updates the platform's components to the system images on this host, one at a time.

mod hosts;

use anyhow::Context as _;
use bootstrap::{Options, StepEvent, UpdateMode};
use host_api::HostClient;

pub use self::hosts::OtherHosts;
use crate::stdout;

/// The components that an update would change. Prints nothing.
pub async fn outdated_components(options: &Options) -> anyhow::Result<Vec<String>> {
    let mut sink = |_: &StepEvent| {};
    Ok(bootstrap::update(options, UpdateMode::Check, &mut sink).await?.changed)
}

/// Updates or lists the outdated components and prints the progress. Also returns the warnings that it
/// printed last, one line for each component that keeps its release.
pub async fn update(options: &Options, mode: UpdateMode) -> anyhow::Result<String> {
    let mut sink = |event: &StepEvent| {
        if event.is_news() {
            stdout(&format!("{}\n", event.text_line()));
        }
    };
    let updated = bootstrap::update(options, mode, &mut sink).await;
    let updated =
        updated.context("the update stopped; components that were already updated keep running")?;
    // Hosts that were never bootstrapped may still join a cluster, and then take its credential.
    if mode != UpdateMode::Check && !updated.has_no_platform {
        crate::credential::require(&HostClient::new(&options.local_host_url)?).await?;
    }
    if updated.has_no_platform {
        stdout("no platform runs on these hosts, so there are no components to update\n");
    } else if updated.changed.is_empty() {
        let other = if updated.kept.is_empty() { "" } else { "other " };
        stdout(&format!("all {other}components are up to date\n"));
    } else if mode == UpdateMode::Check {
        stdout(&format!("components to update: {}\n", updated.changed.join(", ")));
    }
    if mode == UpdateMode::Check && !updated.offline.is_empty() {
        stdout(&format!("hosts that do not respond: {}\n", updated.offline.join(", ")));
    }
    let kept = updated.kept.iter();
    let warnings: String = kept
        .map(|(name, reason)| format!("warning: {name} keeps its release: {reason}\n"))
        .chain(updated.skipped.iter().map(|reason| format!("warning: {reason}\n")))
        .collect();
    stdout(&warnings);
    anyhow::ensure!(
        mode == UpdateMode::Check || updated.offline.is_empty(),
        "the update is incomplete: skipped hosts that do not respond: {}. Start them and run the \
         update again, or remove them with `flynn-host forget`",
        updated.offline.join(", ")
    );
    Ok(warnings)
}
