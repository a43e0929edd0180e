//! Hides the values of variables on a terminal, where others may see them. Any variable may hold a secret.

use controller_api::{Release, files, references};

use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::role;

const MASK: &str = "********";

/// Masks the values and says so, unless they are to be revealed or the output is redirected. Values that the controller
/// has removed are always masked, so that they do not look empty.
pub(super) async fn hide(
    controller: &Controller,
    mut releases: Vec<&mut Release>,
    reveal: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let app = releases.iter().find_map(|release| release.app_id.clone());
    let mut values: Vec<&mut String> = Vec::new();
    for release in &mut releases {
        let of_types = release.processes.values_mut().flat_map(|process| process.env.values_mut());
        values.extend(release.env.values_mut().chain(of_types));
        let prefixes = [references::META_PREFIX, files::META_PREFIX];
        let is_secret = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
        values.extend(
            release.meta.iter_mut().filter_map(|(key, text)| is_secret(key).then_some(text)),
        );
    }
    let are_removed = match app {
        Some(app) => {
            role::hides_values(controller, app.as_str(), values.iter().map(|it| &**it)).await?
        }
        None => false,
    };
    if values.is_empty() || !are_removed && (reveal || !context.is_terminal()) {
        return Ok(());
    }
    values.into_iter().for_each(|value| MASK.clone_into(value));
    context.stderr(if are_removed {
        "The values of variables are hidden: reading them requires the role deployer."
    } else {
        "The values of variables are hidden. To show them, add --reveal."
    })
}
