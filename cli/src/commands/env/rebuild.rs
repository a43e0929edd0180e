//! The warning that a changed variable takes effect only with a new build.

use controller_api::{BuildVariables, Release, SourceKind};
use kit_ids::ReleaseId;

use crate::connection::Controller;
use crate::error::Result;

/// `None` if no such variable differs between the releases, or the app was not built from source.
pub(super) async fn warning(
    controller: &Controller,
    app: &str,
    old: &Release,
    new: &ReleaseId,
) -> Result<Option<String>> {
    let new = controller.release(new).await?;
    if !new.is_slug() && !new.meta.contains_key("git") {
        return Ok(None);
    }
    let names = BuildVariables::load(controller, &new).await.changed(old, &new);
    let subject = match &names[..] {
        [] => return Ok(None),
        [name] => format!("{name} is"),
        _ => format!("{} are", names.join(", ")),
    };
    let action = match controller.app_source(app).await?.map(|source| source.kind) {
        None | Some(SourceKind::Image) => return Ok(None),
        Some(_) if controller.app(app).await?.is_preview() => "push to its pull request".to_owned(),
        Some(SourceKind::Upload) => "deploy its source again".to_owned(),
        Some(SourceKind::Push | SourceKind::Git) => {
            format!("run `flynn -a {app} redeploy --rebuild`")
        }
    };
    let text =
        format!("{subject} usually read at build time, so the app needs a rebuild: {action}");
    Ok(Some(kit_terminal::printable_line(&text)))
}
