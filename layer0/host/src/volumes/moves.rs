//! This host's part in moves of volumes. `host_api::VolumeMove` and its module describe the protocol.
//!
//! A move has a record and at most one directory, which holds the sealed source or the copy. Jobs get only directories
//! that are named after a volume, so one rename seals or publishes it. A record is
//! stored before the rename that seals, and after the one that publishes; after a crash between the two, the directory
//! tells what has happened. All changes hold the lock of the known volumes.

mod blocks;
mod copy;
mod listing;
mod mirror;
mod source;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use host_api::{VolumeEventKind, VolumeInfo, VolumeMove, VolumeMoveState as State};
use kit_atomic_file::sync_directory;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

pub(crate) use blocks::{BlockRequest, send_blocks};
pub(crate) use copy::copy;
pub(crate) use listing::write_listing;
pub(crate) use source::{Description, SourceQuery};

use super::disk::Disk;
use super::{REMOVED_PREFIX, VolumeError, Volumes, check_id, remove_aside};
use crate::host::Host;
use crate::store::{MOVES, Store, StoreError, VOLUMES};

/// Prefix of the directories of moves.
const MOVE_PREFIX: &str = ".move-";
/// How long an incomplete copy is kept after the last request for it.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
/// How long the record of a move without files refuses late requests.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(24 * 3600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// Further copies wait, except for final ones, whose jobs are stopped.
const CONCURRENT_COPIES: usize = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    state: State,
    /// The volume as the source had it.
    volume: VolumeInfo,
    /// The ID under which the files were published.
    published: Option<String>,
}

impl Record {
    fn new(state: State, volume: VolumeInfo) -> Self {
        Self { state, volume, published: None }
    }
}

#[derive(Debug)]
struct Move {
    record: Record,
    touched: Instant,
    /// The latest attempt to copy, unless its failure was reported.
    attempt: Option<Arc<copy::Attempt>>,
}

impl Move {
    fn new(record: Record) -> Self {
        Self { record, touched: Instant::now(), attempt: None }
    }
}

/// The moves of a host, by ID.
#[derive(Debug)]
pub(super) struct Moves {
    all: parking_lot::Mutex<BTreeMap<String, Move>>,
    copies: Semaphore,
}

impl Moves {
    pub(super) fn open(store: &Store) -> Result<Self, StoreError> {
        let all = store.all(MOVES)?.into_iter().map(|(id, record)| (id, Move::new(record)));
        let all = parking_lot::Mutex::new(all.collect());
        Ok(Self { all, copies: Semaphore::new(CONCURRENT_COPIES) })
    }

    fn record(&self, id: &str) -> Option<Record> {
        self.all.lock().get(id).map(|entry| entry.record.clone())
    }

    fn attempt(&self, id: &str) -> Option<Arc<copy::Attempt>> {
        self.all.lock().get(id)?.attempt.clone()
    }
}

impl Volumes {
    pub(crate) fn moves(&self) -> Vec<VolumeMove> {
        let all = self.moves.all.lock();
        let all = all.iter().map(|(id, Move { record, .. })| VolumeMove {
            id: id.clone(),
            volume: record.volume.id.clone(),
            state: record.state,
        });
        all.filter(|it| it.state != State::Sealed || self.move_dir(&it.id).exists()).collect()
    }

    /// The move that has sealed a volume.
    fn sealed_by(&self, volume: &str) -> Option<String> {
        let mut moves = self.moves().into_iter();
        moves.find(|it| it.state == State::Sealed && it.volume == volume).map(|it| it.id)
    }

    /// Whether jobs cannot have a volume because it is sealed. It may have moved back since.
    pub(crate) fn is_sealed(&self, volume: &str) -> bool {
        self.sealed_by(volume).is_some() && !self.dir.join(volume).exists()
    }

    /// Withdraws a volume from new jobs. Those that run keep their mounts.
    pub(crate) async fn seal(&self, id: &str, volume: &str) -> Result<(), VolumeError> {
        check_id(id)?;
        let _resizing = self.resizing.lock().await;
        let mut known = self.known.lock().await;
        if let Some(record) = self.moves.record(id)
            && (record.state != State::Sealed || record.volume.id != volume)
        {
            return Err(VolumeError::wrong_step(id, record.state));
        }
        if !self.move_dir(id).exists() {
            let info = known.get(volume).cloned();
            let info = info.ok_or_else(|| VolumeError::Unknown(volume.to_owned()))?;
            self.save_move(id, Record::new(State::Sealed, info)).await?;
            fs::rename(self.dir.join(volume), self.move_dir(id))?;
            known.remove(volume);
            self.remove_marks(volume);
        }
        sync_directory(&self.dir)?;
        if !known.contains_key(volume) {
            self.store.delete(VOLUMES, volume).await?;
        }
        Ok(())
    }

    /// Turns the sealed source or the verified copy into the volume `volume`, and ends the move.
    pub(crate) async fn publish(&self, id: &str, volume: &str) -> Result<(), VolumeError> {
        check_id(id).and(check_id(volume))?;
        let mut known = self.known.lock().await;
        let record = self.moves.record(id);
        let record = record.unwrap_or_else(|| Record::new(State::Ended, VolumeInfo::default()));
        if record.published.as_deref() == Some(volume) {
            return Ok(());
        }
        if matches!(record.state, State::Copying | State::Unknown) {
            return Err(VolumeError::wrong_step(id, record.state));
        }
        if record.state != State::Ended && self.move_dir(id).exists() {
            if known.contains_key(volume) {
                return Err(VolumeError::Exists(volume.to_owned()));
            }
            let info = VolumeInfo { id: volume.to_owned(), ..record.volume.clone() };
            self.store.put(VOLUMES, volume, &info).await?;
            fs::rename(self.move_dir(id), self.dir.join(volume))?;
            self.emit(VolumeEventKind::Create, &info);
            known.insert(volume.to_owned(), info);
        } else if !known.contains_key(volume) {
            return Err(VolumeError::Unknown(volume.to_owned()));
        }
        sync_directory(&self.dir)?;
        let published = Some(volume.to_owned());
        self.save_move(id, Record { state: State::Ended, published, ..record }).await
    }

    /// Ends a move that is in one of these states, and deletes its files.
    pub(crate) async fn discard(&self, id: &str, states: &[State]) -> Result<(), VolumeError> {
        check_id(id)?;
        let known = self.known.lock().await;
        match self.moves.record(id) {
            None => self.save_move(id, Record::new(State::Ended, VolumeInfo::default())).await?,
            Some(record) if record.state == State::Ended => {}
            Some(record) if states.contains(&record.state) => {
                self.save_move(id, Record { state: State::Ended, ..record }).await?;
            }
            Some(record) => return Err(VolumeError::wrong_step(id, record.state)),
        }
        drop(known);
        if let Some(attempt) = self.moves.attempt(id) {
            attempt.stop().await;
        }
        let dir = self.move_dir(id);
        let removed = tokio::task::spawn_blocking(move || remove_directory(&dir)).await;
        Ok(removed.map_err(std::io::Error::other)??)
    }

    /// Deletes the sealed volume with this ID, or the unpublished copy of the move with this ID.
    pub(super) async fn destroy_moved(&self, id: &str) -> Result<(), VolumeError> {
        if let Some(sealed_by) = self.sealed_by(id) {
            return self.discard(&sealed_by, &[State::Sealed]).await;
        }
        let copies = [State::Copying, State::Verified];
        if self.moves.record(id).is_some_and(|record| copies.contains(&record.state)) {
            return self.discard(id, &copies).await;
        }
        Err(VolumeError::Unknown(id.to_owned()))
    }

    /// A verified copy and a sealed source never expire, because either may be the only one with the latest data.
    async fn expire_move(&self, id: &str, now: Instant) -> Result<(), VolumeError> {
        let age = |entry: &Move| (entry.record.state, now.saturating_duration_since(entry.touched));
        let Some((state, idle)) = self.moves.all.lock().get(id).map(age) else { return Ok(()) };
        let has_files = self.move_dir(id).exists();
        if (state == State::Copying && idle >= ABANDONED_AFTER)
            || (state == State::Ended && has_files)
        {
            tracing::info!(id, "deleting the files of an abandoned move");
            self.discard(id, &[State::Copying]).await?;
        } else if idle >= FORGOTTEN_AFTER && !has_files {
            let _known = self.known.lock().await;
            if !self.move_dir(id).exists() {
                self.store.delete(MOVES, id).await?;
                self.moves.all.lock().remove(id);
            }
        }
        Ok(())
    }

    async fn save_move(&self, id: &str, record: Record) -> Result<(), VolumeError> {
        self.store.put(MOVES, id, &record).await?;
        let mut all = self.moves.all.lock();
        let attempt = all.remove(id).and_then(|entry| entry.attempt);
        all.insert(id.to_owned(), Move { attempt, ..Move::new(record) });
        Ok(())
    }

    fn move_dir(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{MOVE_PREFIX}{id}"))
    }
}

/// Deletes abandoned copies and old records for as long as the daemon runs.
pub(crate) async fn keep_expiring(host: Arc<Host>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let ids: Vec<String> = host.volumes.moves.all.lock().keys().cloned().collect();
        for id in ids {
            if let Err(error) = host.volumes.expire_move(&id, Instant::now()).await {
                let error = kit_diagnostics::with_causes(&error);
                tracing::warn!(id, error, "cannot clean up after a move");
            }
        }
    }
}

/// Removes the directory of a move, if it exists. It is renamed first, so that no part of it keeps its name.
fn remove_directory(dir: &Path) -> std::io::Result<()> {
    Disk::of(dir).unmount();
    let aside = dir.with_file_name(format!("{REMOVED_PREFIX}{}", uuid::Uuid::new_v4()));
    kit_atomic_file::unless_missing(fs::rename(dir, aside))?;
    dir.parent().map_or(Ok(()), remove_aside)
}

#[cfg(test)]
mod tests {
    use host_api::Timestamp;

    use super::*;

    async fn with_volume(dir: &Path, store: &Store) -> (Volumes, VolumeInfo) {
        let volumes = Volumes::open(dir.join("volumes"), store.clone()).unwrap();
        let info = VolumeInfo { id: "v".to_owned(), ..VolumeInfo::default() };
        let info = volumes.create(info, Timestamp::default()).await.unwrap();
        fs::write(volumes.dir.join("v/file"), "kept").unwrap();
        (volumes, info)
    }

    #[tokio::test]
    async fn interrupted_steps_can_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let (volumes, info) = with_volume(dir.path(), &store).await;
        // The seal is interrupted before its rename.
        volumes.save_move("m", Record::new(State::Sealed, info.clone())).await.unwrap();
        let volumes = Volumes::open(volumes.dir, store.clone()).unwrap();
        assert!(volumes.get("v").await.is_some() && volumes.moves().is_empty());
        volumes.seal("m", "v").await.unwrap();
        // Publishing is interrupted before its rename, and then after it.
        store.put(VOLUMES, "v", &info).await.unwrap();
        let volumes = Volumes::open(volumes.dir, store.clone()).unwrap();
        assert!(volumes.is_sealed("v") && volumes.list().await.is_empty());
        fs::rename(volumes.move_dir("m"), volumes.dir.join("v")).unwrap();
        let volumes = Volumes::open(volumes.dir, store).unwrap();
        volumes.publish("m", "v").await.unwrap();
        assert!(matches!(volumes.seal("m", "v").await, Err(VolumeError::MoveEnded(_))));
        assert_eq!(fs::read(volumes.dir.join("v/file")).unwrap(), b"kept");
    }

    #[tokio::test]
    async fn only_incomplete_copies_and_old_records_expire() {
        let dir = tempfile::tempdir().unwrap();
        let (volumes, _) = with_volume(dir.path(), &Store::open(dir.path()).unwrap()).await;
        volumes.seal("sealed", "v").await.unwrap();
        let others = [("copy", State::Copying), ("end", State::Ended), ("ok", State::Verified)];
        for (id, state) in others {
            volumes.save_move(id, Record::new(state, VolumeInfo::default())).await.unwrap();
            fs::create_dir_all(volumes.move_dir(id).join("deep")).unwrap();
        }
        for (later, files, records) in [
            (Duration::ZERO, &["copy", "ok", "sealed"][..], 4),
            (ABANDONED_AFTER, &["ok", "sealed"][..], 4),
            (FORGOTTEN_AFTER, &["ok", "sealed"][..], 2),
        ] {
            for id in ["copy", "end", "ok", "sealed"] {
                volumes.expire_move(id, Instant::now() + later).await.unwrap();
                assert_eq!(volumes.move_dir(id).exists(), files.contains(&id), "{id} {later:?}");
            }
            assert_eq!(volumes.moves().len(), records);
            assert_eq!(fs::read_dir(&volumes.dir).unwrap().count(), files.len());
        }
    }
}
