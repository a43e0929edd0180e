//! Tells a build the dates of the current slug's layers, which it keeps for those that have not changed.

use kit_artifact::ImageManifest;
use kit_diagnostics::with_causes;

use super::method::Method;
use super::release::is_of_slug;
use super::{StageContext, runtimes};

/// Errors are only logged: without the variable, a build dates and stores every layer anew.
pub(super) async fn variable(context: &StageContext<'_>) -> Option<(String, String)> {
    let release = context.target.release.as_ref().filter(|release| is_of_slug(release))?;
    let id = release.artifacts.last().filter(|_| context.method == Method::Buildpack)?;
    let slug = match context.platform.artifact(id).await {
        Ok(slug) => slug,
        Err(error) => {
            tracing::info!(error = with_causes(&error), "cannot read the current slug's dates");
            return None;
        }
    };

    let installs = runtimes::listed(&slug, slug::META_DEPENDENCIES);
    let manifest: ImageManifest = serde_json::from_value(slug.manifest?).ok()?;
    let layers = manifest.layers().chain(&installs);
    let dates = layers.filter_map(|layer| layer.meta.get(slug::META_DATE).map(String::as_str));
    Some((slug::DATES_VARIABLE.to_owned(), Vec::from_iter(dates).join(",")))
}
