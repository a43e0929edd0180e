//! `flynn-host drain --move-volumes`: moves a host's volumes one after another, through the controller.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{Client, MoveStep, NewVolumeMove, Volume, VolumeMove, VolumeState};
use kit_ids::VolumeId;

use crate::{DirectAccess, Target, hinted, stdout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often in a row the controller may be unavailable while a move is followed.
const MAX_FAILURES: u32 = 120;

/// A drain can take hours, during which the controller's jobs may be replaced.
async fn controller(target: &Target) -> anyhow::Result<Client> {
    let access = DirectAccess::find(target).await?;
    Ok(Client::new(&access.url, &access.key)?)
}

/// Moves every volume that can move. It fails if one of them remains, and stops at a move that was undone.
pub(super) async fn move_all(host: &str, target: &Target) -> anyhow::Result<()> {
    let (mut seen, mut refused) = (BTreeSet::new(), 0);
    let retry = format!("fix the cause, and run `flynn-host drain --move-volumes {host}` again");
    loop {
        let client = controller(target).await?;
        let volumes = client.volumes().await?;
        let next = volumes.into_iter().filter(|it| is_kept_on(it, host)).find_map(|it| {
            Some((it.id.clone().filter(|id| !seen.contains(id))?, it.app.clone()?, it))
        });
        let Some((id, app, volume)) = next else { break };
        seen.insert(id.clone());
        let app = app.as_str();
        let name = client.app(app).await?.name;
        if let Some(reason) = reason_to_stay(&client, app, &volume).await? {
            stdout(&format!("{name}: {} stays: {reason}\n", volume.label()));
            continue;
        }
        let started = match start(&client, app, id).await {
            Ok(started) => started,
            Err(error) => {
                let message =
                    error.api().map_or_else(|| error.to_string(), |it| it.message.clone());
                stdout(&format!("{name}: {message}\n"));
                refused += 1;
                continue;
            }
        };
        let result = follow(client, target, &name, started).await?;
        if result.step != MoveStep::Done {
            return Err(hinted(format!("{name}: {}", result.describe()), retry));
        }
        stdout(&format!("{name}: {}\n", result.describe()));
    }
    if refused > 0 {
        return Err(hinted(format!("cannot move {refused} of the volumes on {host}"), retry));
    }
    Ok(())
}

fn is_kept_on(volume: &Volume, host: &str) -> bool {
    volume.host_id.as_ref().is_some_and(|id| id.as_str() == host)
        && volume.state == Some(VolumeState::Created)
        && volume.decommissioned_at.is_none()
        && !volume.delete_on_stop
        && !volume.app_deleted
}

/// The volumes of per-host jobs and of replicated servers need no move: other hosts have their own.
async fn reason_to_stay(
    client: &Client,
    app: &str,
    volume: &Volume,
) -> anyhow::Result<Option<&'static str>> {
    for formation in client.formations(app).await? {
        let Some(release) = &formation.release else { continue };
        let count = formation.processes.as_ref().and_then(|it| it.get(&volume.job_type));
        let Some(&count) = count.filter(|count| **count > 0) else { continue };
        let release = client.expanded_formation(app, release).await?.release.unwrap_or_default();
        let Some(process) = release.processes.get(&volume.job_type) else { continue };
        if process.omni {
            return Ok(Some("every host has its own"));
        }
        if process.resurrect && count > 1 {
            return Ok(Some("its data is replicated"));
        }
    }
    Ok(None)
}

/// Starts a move, or returns the one that an interrupted command has started.
async fn start(
    client: &Client,
    app: &str,
    volume: VolumeId,
) -> Result<VolumeMove, kit_http::ClientError> {
    let running = client.volume_moves(app).await?.into_iter().find(|it| {
        it.finished_at.is_none() && it.volumes.iter().any(|moved| moved.source == volume)
    });
    match running {
        Some(running) => Ok(running),
        None => client.move_volume(app, &NewVolumeMove { volume, to: None }).await,
    }
}

async fn follow(
    mut client: Client,
    target: &Target,
    name: &str,
    mut current: VolumeMove,
) -> anyhow::Result<VolumeMove> {
    let (mut shown, mut failures) = (None, 0);
    while current.finished_at.is_none() {
        if shown.replace(current.step) != Some(current.step) {
            stdout(&format!("{name}: {}\n", current.describe()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let read = client.volume_move(current.app.as_str(), current.id.as_str()).await;
        match read {
            Ok(next) => (current, failures) = (next, 0),
            Err(error) if error.is_not_found() || failures >= MAX_FAILURES => {
                let hint = format!("the move continues: see `flynn -a {name} volume moves`");
                return Err(hinted(format!("cannot follow the move: {error}"), hint));
            }
            Err(_) => {
                failures += 1;
                client = controller(target).await.unwrap_or(client);
            }
        }
    }
    Ok(current)
}
