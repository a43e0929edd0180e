//! The volumes that an app's image declares.

use controller_api::{Artifact, ProcessType, Release};
use kit_pg::GenericClient;

use crate::error::Result;
use crate::store;

/// The paths that the image of a stored release declares.
pub(super) async fn by_image(db: &impl GenericClient, release: &Release) -> Result<Vec<String>> {
    let Some(id) = &release.id else { return Ok(Vec::new()) };
    let image = store::artifacts::of_release(db, id.as_str()).await?.pop();
    Ok(image.as_ref().map(paths).unwrap_or_default())
}

fn paths(image: &Artifact) -> Vec<String> {
    registry_api::unmounted_volumes(image, &ProcessType::default())
}

/// The current release as the base for one with `image`. Releases of 0.6.0 do not record removed volumes. A volume was
/// removed if the current image declares it, and only an earlier release that has served mounts it.
pub(crate) async fn with_removed(
    db: &impl GenericClient,
    current: &Release,
    image: &Artifact,
) -> Result<Release> {
    let mut base = current.clone();
    let Some(app) = current.app_id.as_ref().filter(|_| !paths(image).is_empty()) else {
        return Ok(base);
    };
    let mut declared = by_image(db, current).await?;
    declared.retain(|path| current.volume_names().all(|name| name.path != *path));
    if !declared.is_empty() {
        let served = store::volumes::shared::ever_served(db, app).await?;
        base.record_removed_volumes(
            served.into_iter().filter(|name| declared.contains(&name.path)),
        );
    }
    Ok(base)
}
