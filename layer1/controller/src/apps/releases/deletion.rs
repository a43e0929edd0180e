//! Deletes releases with the images that no other release uses and their files in the blob store, and images that
//! never got a release.
//!
//! One transaction deletes the rows. The worker deletes the files afterwards; deleting one twice is not an error.

use std::time::Duration;

use axum::extract::Path;
use controller_api::{
    App, Artifact, EventType, META_BLOBSTORE, META_SYSTEM_IMAGE, Release, ReleaseDeletion,
    ReleaseDeletionEvent,
};
use kit_artifact::{ImageManifest, Layer, LayerId};
use kit_ids::AppId;
use kit_pg::{Client, GenericClient};

use crate::apps::artifacts;
use crate::apps::formations::scaling;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::queue::{self, Task};
use crate::store::scale_requests::ScaleOrigin;
use crate::store::{self, rows};

/// A layer that was pushed as a tar has a description beside it.
const META_TAR_LAYER: &str = "tar.layer_id";
const TAR_LAYERS: &str = "http://blobstore.discoverd/tarreceive/layers";

/// `DELETE /apps/A/releases/:id`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path((app, release)): Path<(String, String)>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let release = super::find_for(&client, &caller, &store::apps::id(&app)?, &release).await?;
    crate::identity::audit::note("release", release.label());
    delete_from(&mut client, &app, &release).await
}

/// `POST /apps/A/gc`
pub(crate) async fn collect(controller: Controller, Path(app): Path<String>) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    queue::add(&change, &Task::AppGarbageCollection { app }).await?;
    Ok(change.commit().await?)
}

/// Deletes an app's formation of a release, and the release itself if no other app has a formation of it.
pub(crate) async fn delete_from(client: &mut Client, app: &App, release: &Release) -> Result<()> {
    let (app_id, id) = (store::apps::id(app)?, release.id.clone().ok_or(Error::NotFound)?);
    let mut change = Change::begin(client).await?;
    store::apps::lock_for_events(&change, &app_id).await?;
    store::releases::lock(&change, &id).await?;
    store::releases::refuse_used(&change, &id).await?;
    delete_formation(&mut change, &app_id, release).await?;
    let others = store::releases::other_apps(change.tx(), &app_id, &id).await?;
    let files =
        if others.is_empty() { delete_with_images(&change, release).await? } else { Vec::new() };
    let mut deletion = ReleaseDeletion {
        app: None,
        release: Some(id.clone()),
        remaining_apps: (!others.is_empty()).then_some(others),
        deleted_files: None,
    };
    if !files.is_empty() {
        deletion.app = Some(app_id.clone());
        deletion.deleted_files = Some(files.clone());
    }
    announce(&mut change, &app_id, &deletion)?;
    delete_files_later(&change, files).await?;
    change.commit().await?;
    tracing::info!(app = %app.name, release = %id, "release deleted");
    Ok(())
}

/// Queues the deletion of the files of deleted images. It is delayed, because a running push may reuse them.
pub(crate) async fn delete_files_later(change: &Change<'_>, files: Vec<String>) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let task = Task::BlobCleanup { files, deletion: None };
    queue::add_after(change, &task, artifacts::layers::DELETION_DELAY).await
}

/// Adds the event of a release's deletion.
pub(crate) fn announce(
    change: &mut Change<'_>,
    app: &AppId,
    deletion: &ReleaseDeletion,
) -> Result<()> {
    let id = rows::text_of(deletion.release.as_ref()).unwrap_or_default();
    let event =
        ReleaseDeletionEvent { release_deletion: Some(deletion.clone()), error: String::new() };
    change.announce(Some(app), EventType::ReleaseDeletion, id, Op::Other, &event)
}

/// Deletes a release and the images that no other release uses. Returns their files in the blob store.
pub(crate) async fn delete_with_images(
    change: &Change<'_>,
    release: &Release,
) -> Result<Vec<String>> {
    let id = rows::text_of(release.id.as_ref()).ok_or(Error::NotFound)?;
    let images = store::artifacts::of_release(change.tx(), &id).await?;
    store::releases::delete(change, &id).await?;
    let mut files = Vec::new();
    for image in images {
        let is_system = image.meta.get(META_SYSTEM_IMAGE).is_some_and(|text| text == "true");
        if is_system || store::artifacts::is_used(change.tx(), &image).await? {
            continue;
        }
        files.extend(delete_image(change, &image).await?);
    }
    Ok(files)
}

/// Deletes an unused image. Returns its files, if they are in the blob store.
async fn delete_image(change: &Change<'_>, image: &Artifact) -> Result<Vec<String>> {
    store::artifacts::delete(change, image).await?;
    if image.meta.get(META_BLOBSTORE).is_none_or(|text| text != "true") {
        return Ok(Vec::new());
    }
    files_of(change.tx(), image).await
}

/// Deletes images in the blob store that have had no release for longer than `age`, as an interrupted push leaves
/// them. Returns how many.
pub(crate) async fn delete_unreleased(client: &mut Client, age: Duration) -> Result<usize> {
    let change = Change::begin(client).await?;
    let images = store::artifacts::unreleased(change.tx(), age).await?;
    let mut files = Vec::new();
    for image in &images {
        // A release may have been created since they were looked up.
        if !store::artifacts::is_used(change.tx(), image).await? {
            files.extend(delete_image(&change, image).await?);
        }
    }
    delete_files_later(&change, files).await?;
    change.commit().await?;
    Ok(images.len())
}

/// Scales the release to zero and deletes its formation.
async fn delete_formation(change: &mut Change<'_>, app: &AppId, release: &Release) -> Result<()> {
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    let Some(formation) = store::formations::find(change.tx(), app, &id).await? else {
        return Ok(());
    };
    let request = scaling::to_zero(formation);
    let kind = scaling::Kind::Delete;
    scaling::add_in(change, app, release, request, kind, ScaleOrigin::User).await.map(drop)
}

/// The image's manifest and the layers that no other image uses.
async fn files_of(db: &impl GenericClient, image: &Artifact) -> Result<Vec<String>> {
    let mut files = vec![image.uri.clone()];
    // Ids become paths of a DELETE. A stored manifest with other ids cannot be read, and its layers stay.
    let manifest = image.manifest.clone().unwrap_or_default();
    let manifest: ImageManifest = serde_json::from_value(manifest).unwrap_or_default();
    let mut dependencies = artifacts::layers::dependencies_of(image);
    dependencies.retain(|install| manifest.layers().all(|layer| layer.id != install.id));
    for layer in manifest.rootfs.into_iter().flat_map(|rootfs| rootfs.layers).chain(dependencies) {
        if store::artifacts::uses_layer(db, layer.id.as_str()).await? {
            continue;
        }
        files.push(image.layer_url_template.replace("{id}", layer.id.as_str()));
        files.extend(layer_description(&layer));
    }
    Ok(files)
}

/// The URL of a layer's description, if it has one.
pub(crate) fn layer_description(layer: &Layer) -> Option<String> {
    let tar = layer.meta.get(META_TAR_LAYER).filter(|id| id.parse::<LayerId>().is_ok());
    tar.map(|id| format!("{TAR_LAYERS}/{id}.json"))
}
