//! Moves of volumes between hosts.
//!
//! The caller chooses an ID for the move and makes these calls. Each can be repeated, and what it has acknowledged
//! survives a power cut.
//!
//! 1. [`copy_volume`](HostClient::copy_volume) on the target, while jobs use the volume.
//! 2. [`seal_volume`](HostClient::seal_volume) on the source. The caller then stops the jobs.
//! 3. `copy_volume` with `is_final` on the target, which also verifies the copy.
//! 4. [`publish_volume`](HostClient::publish_volume) on the target, after the caller has stored its decision to switch.
//!
//! To abort before that decision, it publishes the source again and [discards](HostClient::discard_volume_copy) the
//! copy. Neither a sealed source nor an unpublished copy is listed as a volume, and no job can mount them.

use std::time::Duration;

use http::Method;
use kit_http::{ClientError, Request, encode_component};
use serde::{Deserialize, Serialize};

use crate::HostClient;

/// A step may wait for the disk, or delete many files.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// One host's part in a move: an item of `GET /storage/moves`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub id: String,
    /// The volume's ID on the source.
    pub volume: String,
    pub state: VolumeMoveState,
}

/// What a host has of a volume that moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeMoveState {
    /// The target has an incomplete copy.
    Copying,
    /// The target has an exact copy of the sealed source on its disk.
    Verified,
    /// The source has the volume, and refuses jobs with it.
    Sealed,
    /// The files were published or deleted, and late requests of the move are refused.
    Ended,
    /// A state that a later version added.
    #[serde(other)]
    Unknown,
}

/// The body of `PUT /storage/moves/ID/copy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// The volume's ID on the source.
    pub volume: String,
    /// The URL of the source's API, such as `http://192.0.2.10:1113`.
    pub source: String,
    /// Whether to copy the last changes from the sealed source, and verify the result.
    #[serde(default)]
    pub is_final: bool,
}

/// The progress of a [`VolumeCopy`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeCopyProgress {
    pub is_done: bool,
    /// The file content that the current attempt has received.
    pub bytes: u64,
}

/// The body of `PUT /storage/moves/ID/seal` and `PUT /storage/moves/ID/publish`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedVolume {
    pub volume: String,
}

impl HostClient {
    /// The moves that the host takes part in.
    pub async fn volume_moves(&self) -> Result<Vec<VolumeMove>, ClientError> {
        self.http().call(Request::get("/storage/moves")).await
    }

    /// Starts or continues a copy to this host, and waits up to two seconds for it. Repeat the call until it is done.
    ///
    /// A failure is returned once, and the next call continues with the files that have arrived. `service_unavailable`
    /// means that the source did not respond, or that a job still uses the sealed volume; `conflict`, that another attempt
    /// would fail too.
    pub async fn copy_volume(
        &self,
        move_id: &str,
        copy: &VolumeCopy,
    ) -> Result<VolumeCopyProgress, ClientError> {
        self.http().call(Request::new(Method::PUT, &path(move_id, "/copy")).json(copy)?).await
    }

    /// Withdraws a volume from new jobs; running ones keep it. Fails with `conflict` after the move has ended here.
    pub async fn seal_volume(&self, move_id: &str, volume: &str) -> Result<(), ClientError> {
        self.put_step(&path(move_id, "/seal"), volume).await
    }

    /// Turns the host's verified copy or sealed source into a volume with the ID `volume`, and ends the move here. It
    /// also succeeds on a source that was never sealed.
    pub async fn publish_volume(&self, move_id: &str, volume: &str) -> Result<(), ClientError> {
        self.put_step(&path(move_id, "/publish"), volume).await
    }

    /// Stops the copy, deletes it unless it was published, and ends the move here. It never deletes a sealed source.
    pub async fn discard_volume_copy(&self, move_id: &str) -> Result<(), ClientError> {
        self.send_step(Request::new(Method::DELETE, &path(move_id, "/copy"))).await
    }

    /// Deletes the sealed source, and ends the move here.
    pub async fn delete_sealed_volume(&self, move_id: &str) -> Result<(), ClientError> {
        self.send_step(Request::new(Method::DELETE, &path(move_id, "/source"))).await
    }

    async fn put_step(&self, path: &str, volume: &str) -> Result<(), ClientError> {
        let body = MovedVolume { volume: volume.to_owned() };
        self.send_step(Request::new(Method::PUT, path).json(&body)?).await
    }

    async fn send_step(&self, request: Request) -> Result<(), ClientError> {
        self.http().send(request.timeout(STEP_TIMEOUT)).await.map(drop)
    }
}

fn path(move_id: &str, step: &str) -> String {
    format!("/storage/moves/{}{step}", encode_component(move_id))
}
