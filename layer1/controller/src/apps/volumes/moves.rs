//! Starts, shows and cancels moves of volumes to other hosts. The worker carries them out
//! ([ADR 52](../../../../../docs/adr/0052-volume-moves.md)).

pub(crate) mod related;
pub(crate) mod sealed;
pub(crate) mod target;

use axum::extract::Path;
use controller_api::{EventType, MoveStep, MovedVolume, NewVolumeMove, VolumeMove};
use kit_http::{ApiError, Json};
use kit_ids::{OperationId, VolumeId};
use kit_pg::GenericClient;

use self::related::Related;
use super::files::find_host;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::queue::{self, Task};
use crate::store::{self, volume_moves};

/// The most moves at a time in the cluster. Each occupies one of a worker's tasks, possibly for hours.
const MAX_MOVES: i64 = 4;

/// `POST /apps/A/volume-moves`
pub(crate) async fn start(
    controller: Controller,
    Path(app): Path<String>,
    JsonBody(request): JsonBody<NewVolumeMove>,
) -> Result<Json<VolumeMove>> {
    Box::pin(begin(&controller, &app, &request)).await.map(Json)
}

async fn begin(controller: &Controller, app: &str, request: &NewVolumeMove) -> Result<VolumeMove> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, app).await?;
    crate::apps::hold::refuse(&client, "move a volume").await?;
    let volume = store::volumes::find_of(&client, app.as_str(), &request.volume).await;
    let unknown = Error::field("volume", "is not a volume of this app");
    let volume = volume.map_err(|error| error.if_not_found(unknown))?;
    let failure = format!("cannot move {}", volume.label());
    let within = |error: Error| error.within(&failure);
    let related = Related::read(&client, &volume).await?;
    related.check_movable(&client, &volume).await.map_err(within)?;
    drop(client);

    let from = volume.host_id.as_ref().ok_or(Error::NotFound)?;
    let source = find_host(controller, from).await.map_err(within)?;
    let to = target::choose(controller.hosts(), &source, &related, request.to.as_ref()).await;
    let to = to.map_err(within)?;

    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    volume_moves::lock(&change).await?;
    if volume_moves::count_active(change.tx()).await? >= MAX_MOVES {
        let text =
            format!("{failure}: at most {MAX_MOVES} moves can run at a time. Try again later");
        return Err(ApiError::conflict(text).into());
    }
    // Another move may have begun while the hosts were queried.
    let related = Related::read(change.tx(), &volume).await?;
    related.check_movable(change.tx(), &volume).await.map_err(within)?;
    let moved = related.volumes.iter().filter_map(|it| {
        Some(MovedVolume { source: it.id.clone()?, copy: VolumeId::random(), label: it.label() })
    });
    let moved: Vec<MovedVolume> = moved.collect();
    let report = volume_moves::insert(&change, (&app, &related.apps), (from, &to), &moved).await?;
    queue::add_operation(&change, &Task::VolumeMove { id: report.id.clone() }).await?;
    audit::note("volume", report.labels());
    audit::note("from", from);
    audit::note("to", &to);
    announce(&mut change, &report).await?;
    change.commit().await?;
    Ok(report)
}

/// `GET /apps/A/volume-moves`
pub(crate) async fn list(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<VolumeMove>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    volume_moves::of_app(&client, &app).await.map(Json)
}

/// `GET /apps/A/volume-moves/:id`
pub(crate) async fn get(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<VolumeMove>> {
    find(&controller.client().await?, &app, &id).await.map(Json)
}

/// `POST /apps/A/volume-moves/:id/cancel`
pub(crate) async fn cancel(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<VolumeMove>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    volume_moves::lock(&change).await?;
    let report = find(change.tx(), &app, &id).await?;
    match report.step {
        MoveStep::Copy | MoveStep::Stop | MoveStep::Sync | MoveStep::Switch => {
            volume_moves::cancel(&change, &report.id).await?;
        }
        MoveStep::Undo | MoveStep::Failed | MoveStep::Cancelled => {}
        MoveStep::Start | MoveStep::Done => {
            let VolumeMove { from, to, .. } = &report;
            let text = format!(
                "cannot cancel the move: the jobs already use the files on {to}. To move them back, run \
                 `flynn volume move --to {from}`"
            );
            return Err(ApiError::conflict(text).into());
        }
    }
    audit::note("volume", report.labels());
    change.commit().await?;
    Ok(Json(report))
}

async fn find(db: &impl GenericClient, app: &str, id: &str) -> Result<VolumeMove> {
    let app = store::apps::find_id(db, app).await?;
    let id: OperationId = id.parse().map_err(|_| Error::NotFound)?;
    let stored = volume_moves::find(db, &id).await?;
    if stored.apps.contains(&app) { Ok(stored.report) } else { Err(Error::NotFound) }
}

/// Adds an event for each volume of a move.
pub(crate) async fn announce(change: &mut Change<'_>, report: &VolumeMove) -> Result<()> {
    let volumes = volume_moves::lock_volumes(change.tx(), report).await?;
    for volume in &volumes {
        let id = volume.id.as_ref().ok_or(Error::NotFound)?;
        change.announce(volume.app.as_ref(), EventType::Volume, id, Op::Other, volume)?;
    }
    Ok(())
}
