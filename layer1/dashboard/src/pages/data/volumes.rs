//! An app's volumes. Adding and removing one deploys a release; the data of a removed one is deleted later.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use controller_api::{
    DeployRefusal as _, DeploymentStatus, Release, Timestamp, Volume, VolumeError, VolumeName,
    VolumeState, VolumesChange, parse_volume_size,
};
use kit_http::routing::{get, post};
use tokio::time::Instant;

use super::steps::{self, leaving};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::AppPage;
use crate::ui::{self, Badge, Tone};

/// How long a host may send nothing of an archive.
const SILENCE: std::time::Duration = std::time::Duration::from_secs(120);

const DEPLOYMENT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1800);
/// How often a change is sent again after another deployment has started first.
const ATTEMPTS: u32 = 5;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/data/volumes", post(add))
        .route("/apps/{app}/data/volumes/{volume}/files", get(download))
        .route("/apps/{app}/data/volumes/{volume}/resize", post(resize))
        .route("/apps/{app}/data/volumes/{volume}/remove", post(remove))
        .route("/apps/{app}/data/volumes/{volume}/restore", post(restore))
}

/// The current or the removed volumes of one name.
#[derive(Default)]
pub(super) struct Row {
    pub(super) name: String,
    bytes: i64,
    is_declared: bool,
    /// The ID and the host of each job's volume.
    pub(super) copies: Vec<(String, String)>,
    /// Set if it was removed.
    pub(super) kept_until: Option<Timestamp>,
    /// Set for a shared volume: where the release mounts it, as `TYPE:PATH`.
    pub(super) mounts: Option<Vec<String>>,
    /// A place where the release mounts it for writing: the process type and the path.
    pub(super) writable_at: Option<(String, String)>,
    /// The jobs through which a file can be uploaded.
    pub(super) upload_jobs: Vec<String>,
    is_of_other_app: bool,
    /// The host that it is moving to, or that a removed one was moved to.
    move_target: Option<String>,
}

impl Row {
    pub(super) fn path(&self, action: &str) -> String {
        format!("/data/volumes/{}/{action}", ui::segment(&self.name))
    }

    /// Whether it has a name other than `TYPE:PATH`, or belongs to another app. The page cannot change such a volume.
    pub(super) fn is_named(&self) -> bool {
        self.is_of_other_app || VolumeName::split(&self.name).is_none()
    }

    /// The mounts that its name does not show.
    pub(super) fn other_mounts(&self) -> Vec<&String> {
        self.mounts.iter().flatten().filter(|at| **at != self.name).collect()
    }

    pub(super) fn size(&self) -> String {
        if self.is_of_other_app {
            "–".to_owned()
        } else if self.bytes > 0 {
            super::size(self.bytes)
        } else {
            "No limit".to_owned()
        }
    }

    /// Such as `moving to host2`.
    pub(super) fn move_note(&self) -> Option<String> {
        let verb = if self.kept_until.is_some() { "moved" } else { "moving" };
        self.move_target.as_ref().map(|host| format!("{verb} to {host}"))
    }

    pub(super) fn state(&self) -> Badge {
        match (self.kept_until, self.is_declared, self.copies.is_empty()) {
            (Some(_), ..) => Tone::Warning.badge("Removed"),
            (None, ..) if self.is_of_other_app => Tone::Success.badge("Owned by another app"),
            (None, false, _) => Tone::Warning.badge("Not in the release"),
            (None, true, true) => Tone::Neutral.badge("Waiting for a job"),
            (None, true, false) => Tone::Success.badge("Attached"),
        }
    }
}

fn has_data(volume: &Volume) -> bool {
    volume.state != Some(VolumeState::Destroyed) && !volume.delete_on_stop
}

/// The current volumes, including those that no job has created yet, and then the removed ones.
pub(super) fn rows(release: &Release, mut volumes: Vec<Volume>) -> Vec<Row> {
    let mut rows = BTreeMap::<(bool, String), Row>::new();
    for (process_type, process) in &release.processes {
        for volume in process.volumes.iter().filter(|volume| !volume.delete_on_stop) {
            let at = format!("{process_type}:{}", volume.path);
            let found = release
                .app_id
                .as_ref()
                .and_then(|app| volume.find_shared(app, process_type, &volumes));
            let name = found.map_or(&volume.name, |found| &found.name);
            let key = match (name.is_empty(), volume.app.is_empty()) {
                (true, _) => at.clone(),
                (false, true) => name.clone(),
                (false, false) => format!("{}/{name}", controller_api::short_id(&volume.app)),
            };
            let row = rows.entry((false, key)).or_default();
            (row.bytes, row.is_declared) = (row.bytes.max(volume.size), true);
            if !volume.read_only {
                row.writable_at = Some((process_type.clone(), volume.path.clone()));
            }
            row.is_of_other_app = !volume.app.is_empty();
            if !name.is_empty() {
                let mode = if volume.read_only { " (read-only)" } else { "" };
                row.mounts.get_or_insert_default().push(at + mode);
            }
        }
    }
    volumes.retain(|volume| {
        has_data(volume) && (volume.decommissioned_at.is_none() || volume.kept_until.is_some())
    });
    for volume in volumes {
        let row = rows.entry((volume.kept_until.is_some(), volume.label())).or_default();
        if !volume.name.is_empty() {
            row.mounts.get_or_insert_default();
        }
        if let Some(host) = &volume.move_target {
            row.move_target = Some(host.to_string());
        }
        // A resize changes the volumes, and not the release.
        (row.bytes, row.kept_until) = (volume.size, row.kept_until.max(volume.kept_until));
        row.copies.extend(
            volume.id.zip(volume.host_id).map(|(id, host)| (id.to_string(), host.to_string())),
        );
    }
    rows.into_iter().map(|((_, name), row)| Row { name, ..row }).collect()
}

/// For `map_err`. The hints of these errors name commands, so they are left out.
fn at(field: &'static str) -> impl Fn(VolumeError) -> Error {
    move |error| Error::field(field, error.message)
}

/// The name in a path. It is not validated, because releases may have volumes that could not be added here.
fn name(text: &str) -> Result<VolumeName> {
    let (process_type, path) = text.split_once(':').ok_or(Error::NotFound)?;
    Ok(VolumeName { process_type: process_type.to_owned(), path: path.to_owned() })
}

/// Changes the volumes of the process type in `name`, and waits for the deployment. Objections appear at `field`.
async fn deploy(
    page: &AppPage,
    name: &VolumeName,
    change: VolumesChange,
    field: &str,
) -> Result<()> {
    let (api, app, deadline) = (&page.api, &page.app.name, Instant::now() + DEPLOYMENT_TIMEOUT);
    for _ in 0..ATTEMPTS {
        api.wait_for_running_deployment(app, deadline).await?;
        let changed = match api.change_volumes(app, &name.process_type, &change).await {
            Err(error) if error.is_deploy_in_progress() => continue,
            changed => changed.map_err(|error| match Error::at(field)(error) {
                // The hints name commands, so they are left out.
                Error::Invalid { message, .. } => {
                    Error::field(field, message.lines().next().unwrap_or_default())
                }
                error @ (Error::LoginRequired
                | Error::Refused(_)
                | Error::Limit(..)
                | Error::NotFound
                | Error::Controller(_)
                | Error::Internal) => error,
            })?,
        };
        if changed.unchanged {
            return Ok(());
        }
        api.wait_for_running_deployment(app, deadline).await?;
        let id = changed.deployment.id.as_ref().ok_or(Error::Internal)?;
        if api.deployment(id).await?.status == Some(DeploymentStatus::Failed) {
            return Err(Error::invalid(format!(
                "The deployment of {} to {app} failed; its page of deployments has the cause.",
                changed.label()
            )));
        }
        return Ok(());
    }
    Err(Error::invalid(format!(
        "Other deployments of {app} kept coming first. Try again when they have finished."
    )))
}

async fn add(page: AppPage, fields: Fields) -> Result<Done> {
    let name =
        VolumeName::parse(&format!("{}:{}", fields.required("type")?, fields.required("path")?))
            .map_err(at("path"))?;
    let size = fields
        .optional("size")
        .map(parse_volume_size)
        .transpose()
        .map_err(at("size"))?
        .unwrap_or(0);
    let sizes = [(name.path.clone(), size)].into();
    let change = if fields.has("per_job") {
        VolumesChange { per_job: sizes, ..VolumesChange::default() }
    } else {
        VolumesChange { add: sizes, ..VolumesChange::default() }
    };
    steps::run(page, |page| async move {
        deploy(&page, &name, change, "path").await?;
        Ok(Done::notice(format!("The volume {name} was added.")))
    })
    .await
}

async fn resize(
    page: AppPage,
    Path((_, volume)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let (name, size) =
        (name(&volume)?, parse_volume_size(fields.required("size")?).map_err(at("size"))?);
    steps::run(page, |page| async move {
        let (api, app, shown) = (&page.api, &page.app.name, super::size(size));
        let volumes = api.app_volumes(app).await?;
        if volumes.iter().any(|it| name.is_of(it) && has_data(it) && it.decommissioned_at.is_none()) {
            let resized = api.resize_volumes(app, &name.process_type, &name.path, size.unsigned_abs()).await;
            if resized.map_err(Error::at("size"))?.iter().any(|volume| volume.needs_restart) {
                return Ok(Done::notice(format!(
                    "{shown} are reserved. The host cannot grow a mounted volume, so restart {} to use them.",
                    name.process_type
                )));
            }
        } else {
            // No job has created the volume yet, so its size exists only in the release.
            let resize = [(name.path.clone(), size)].into();
            deploy(&page, &name, VolumesChange { resize, ..Default::default() }, "size").await?;
        }
        Ok(Done::notice(format!("The volume {name} now has {shown}.")))
    })
    .await
}

async fn remove(
    page: AppPage,
    Path((_, volume)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&page.app.name)?;
    let name = name(&volume)?;
    steps::run(page, |page| async move {
        let release = steps::current_release(&page.api, &page.app.name).await?;
        let mounts_it = |at: &VolumeName| {
            at.request_in(&release).is_some_and(|request| {
                request.app.is_empty()
                    && (request.name == volume || (!request.is_shared() && *at == name))
            })
        };
        let mounts: Vec<VolumeName> = release.volume_names().filter(mounts_it).collect();
        for at in mounts {
            let remove = VolumesChange { remove: vec![at.path.clone()], ..Default::default() };
            let deployed = deploy(&page, &at, remove, "path").await;
            deployed.map_err(leaving("The volume and its files were kept."))?;
        }
        page.api.remove_volumes(&page.app.name, &name.process_type, &name.path).await?;
        Ok(Done::notice(format!("The volume {name} was removed.")))
    })
    .await
}

async fn restore(page: AppPage, Path((_, volume)): Path<(String, String)>) -> Result<Done> {
    let name = name(&volume)?;
    steps::run(page, |page| async move {
        let (api, app) = (&page.api, &page.app.name);
        if name.is_in(&steps::current_release(api, app).await?) {
            return Err(Error::invalid("The app already uses another volume at this path."));
        }
        let restored = api.restore_volumes(app, &name.process_type, &name.path).await?;
        let size = restored.iter().map(|volume| volume.size).max().unwrap_or_default();
        let attach =
            VolumesChange { attach: [(name.path.clone(), size)].into(), ..Default::default() };
        deploy(&page, &name, attach, "path").await.map_err(leaving(
            "The files were restored, but the app does not use them yet. Add the volume again.",
        ))?;
        Ok(Done::notice(format!("The volume {name} was restored.")))
    })
    .await
}

async fn download(page: AppPage, Path((_, id)): Path<(String, String)>) -> Result<Response> {
    let archive = page.api.download_volume(&page.app.name, &id).await?.into_stream(Some(SILENCE));
    let name = format!("{}-volume-{}", page.app.name, id.split('-').next().unwrap_or_default());
    super::contents::download(&name, "tar.gz", archive).await
}
