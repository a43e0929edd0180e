//! Reports the passwords and allow lists that the controller has applied beyond those that a command named.

use controller_api::{BasicUser, Network, Route};

use super::lookup;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;

fn lists(route: &Route) -> (&[Network], &[BasicUser]) {
    match &route.settings {
        Some(settings) => (&settings.allow, &settings.users),
        None => (&[], &[]),
    }
}

/// Such as `password of ann; only from 10.0.0.0/8`.
fn describe(route: &Route) -> String {
    let (allow, users) = lists(route);
    let mut parts = Vec::new();
    if !users.is_empty() {
        let names = Vec::from_iter(users.iter().map(|user| user.name.as_str()));
        parts.push(format!("password of {}", names.join(", ")));
    }
    if !allow.is_empty() {
        let networks = Vec::from_iter(allow.iter().map(ToString::to_string));
        parts.push(format!("only from {}", networks.join(", ")));
    }
    if parts.is_empty() { "open".to_owned() } else { parts.join("; ") }
}

/// Says so if the saved route has restrictions that the requested one lacks.
pub(super) fn report_inherited(
    requested: &Route,
    saved: &Route,
    context: &mut Context<'_>,
) -> Result<()> {
    if describe(requested) == describe(saved) {
        return Ok(());
    }
    let site = lookup::site(saved);
    context.stderr(format!(
        "{site} inherits restrictions ({}). To open it: flynn route update {site} --public",
        describe(saved)
    ))
}

/// An app's routes before a change. It is empty if the change cannot affect other routes.
pub(super) struct Snapshot(Option<Vec<Route>>);

impl Snapshot {
    pub(super) async fn take(controller: &Controller, app: &str, is_needed: bool) -> Result<Self> {
        Ok(Self(if is_needed { Some(controller.app_routes(app).await?) } else { None }))
    }

    /// Names the routes other than `saved` whose restrictions have changed.
    pub(super) async fn report(
        self,
        controller: &Controller,
        app: &str,
        saved: &Route,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let Some(earlier) = self.0 else { return Ok(()) };
        for route in controller.app_routes(app).await?.iter().filter(|route| route.id != saved.id) {
            // Digests are hidden from most users, so a new password shows only in the time of the update.
            let is_changed = match earlier.iter().find(|old| old.id == route.id) {
                Some(old) => {
                    old.updated_at != route.updated_at
                        && (old.restricts_access() || route.restricts_access())
                }
                None => route.restricts_access(),
            };
            if is_changed {
                context.stderr(format!(
                    "{} follows ({}).",
                    lookup::site(route),
                    describe(route)
                ))?;
            }
        }
        Ok(())
    }
}
