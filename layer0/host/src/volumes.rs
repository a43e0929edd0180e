//! Volumes of the provider `default`: directories of this host with stored records. Files have the
//! user ids that jobs see, independent of the range a job is mapped to. A volume with a size is a disk of its
//! own (`volumes/disk.rs`).

mod disk;
pub(crate) mod moves;
mod pack;
pub(crate) mod reservations;
mod resize;
pub(crate) mod snapshots;
mod transfer;
mod unpack;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use host_api::{Timestamp, VolumeEvent, VolumeEventKind, VolumeInfo, VolumeMoveState};
use kit_http::{ClientError, ErrorCode};
use kit_units::Bytes;
use tokio::sync::{Mutex, broadcast};

use disk::{Disk, Layout};

use crate::store::{Store, StoreError, VOLUMES};

/// Name of the only volume provider.
pub(crate) const PROVIDER: &str = "default";
/// Prefix of directories of destroyed volumes that are not removed completely. Ids of volumes
/// contain no dot.
const REMOVED_PREFIX: &str = ".removed-";
/// Prefix of the empty files that mark volumes as read-only.
const READ_ONLY_PREFIX: &str = ".read-only-";
/// How many events a slow subscriber may miss before its stream ends with an error.
const EVENT_QUEUE: usize = 256;

/// The data volumes of the host.
#[derive(Debug)]
pub(crate) struct Volumes {
    dir: PathBuf,
    store: Store,
    known: Mutex<BTreeMap<String, VolumeInfo>>,
    /// Held during a resize, which may take long, and locked before `known`.
    resizing: Mutex<()>,
    moves: moves::Moves,
    snapshots: Arc<snapshots::waiting::Waiting>,
    events: broadcast::Sender<VolumeEvent>,
}

/// Why a volume cannot be created, changed or destroyed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("no volume with id {0:?}")]
    Unknown(String),
    #[error("volume {0:?} already exists")]
    Exists(String),
    #[error("must be 1 to 64 letters, digits, '-' or '_'")]
    BadId,
    #[error("the host's disk has {room} available, the volume needs {size}")]
    NoRoom { size: Bytes, room: Bytes },
    #[error("the host's disk does not have enough free space for the volume's files")]
    HostFull,
    #[error("the files do not fit into a volume of {0}")]
    TooSmall(Bytes),
    #[error("the volume has no size limit")]
    Unlimited,
    #[error("the volume has {0} and cannot shrink")]
    Shrink(Bytes),
    #[error("cannot extract the volume's archive: {0}")]
    Archive(std::io::Error),
    #[error("volume {0:?} is being moved to another host, or has been moved")]
    Sealed(String),
    #[error("volume {0:?} is not sealed for this move")]
    NotSealed(String),
    #[error("move {0:?} has ended on this host")]
    MoveEnded(String),
    #[error("the request does not match the volume of move {0:?}, or its state {1:?}")]
    WrongStep(String, VolumeMoveState),
    #[error("the source is unavailable: {0}")]
    SourceUnavailable(String),
    #[error("the source refused the copy: {0}")]
    SourceRefused(String),
    #[error("cannot copy the volume: {0}")]
    Copy(std::io::Error),
    #[error("verification failed: the copy of {0:?} still differs from the source")]
    Mismatch(PathBuf),
    #[error("host: shutting down")]
    Stopping,
    #[error("cannot change the volume's directory")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl VolumeError {
    fn wrong_step(id: &str, state: VolumeMoveState) -> Self {
        let id = id.to_owned();
        if state == VolumeMoveState::Ended {
            Self::MoveEnded(id)
        } else {
            Self::WrongStep(id, state)
        }
    }

    /// Classifies the failure of a request to the source of a copy.
    fn from_source(error: ClientError) -> Self {
        if let ClientError::Api { error, .. } = error {
            let is_temporary = error.code == ErrorCode::ServiceUnavailable;
            let variant = if is_temporary { Self::SourceUnavailable } else { Self::SourceRefused };
            return variant(error.message);
        }
        Self::SourceUnavailable(kit_diagnostics::with_causes(&error))
    }
}

impl Volumes {
    /// Reads the stored volumes. One whose directory is missing is left out.
    pub(crate) fn open(dir: PathBuf, store: Store) -> Result<Self, VolumeError> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        transfer::remove_incomplete(&dir)?;
        let all = store.all::<VolumeInfo>(VOLUMES)?;
        let known = all.into_iter().filter(|(id, _)| {
            let there = dir.join(id).is_dir();
            if !there {
                tracing::warn!(volume = %id, "a volume's directory is missing");
            }
            there
        });
        let known = Mutex::new(known.collect());
        let events = broadcast::Sender::new(EVENT_QUEUE);
        let moves = moves::Moves::open(&store)?;
        let (resizing, snapshots) = Default::default();
        Ok(Self { dir, store, known, resizing, moves, snapshots, events })
    }

    /// Creates a volume of type `data`.
    pub(crate) async fn create(
        &self,
        mut info: VolumeInfo,
        now: Timestamp,
    ) -> Result<VolumeInfo, VolumeError> {
        let mut known = self.known.lock().await;
        if info.id.is_empty() {
            info.id = uuid::Uuid::new_v4().to_string();
        }
        check_id(&info.id)?;
        if known.contains_key(&info.id) {
            return Err(VolumeError::Exists(info.id));
        }
        if self.is_sealed(&info.id) {
            return Err(VolumeError::Sealed(info.id));
        }
        info.kind = "data".to_owned();
        info.created_at = now;
        let path = self.dir.join(&info.id);
        fs::DirBuilder::new().recursive(true).mode(0o755).create(&path)?;
        if info.size > 0
            && let Err(error) =
                with_disk(&path, move |disk| disk.create(Bytes(info.size), Layout::default())).await
        {
            Disk::of(&path).unmount();
            fs::remove_dir_all(&path)?;
            return Err(error);
        }
        fs::File::open(&self.dir)?.sync_all()?;
        self.store.put(VOLUMES, &info.id, &info).await?;
        known.insert(info.id.clone(), info.clone());
        self.emit(VolumeEventKind::Create, &info);
        Ok(info)
    }

    /// Destroys a volume with its contents. The directory is renamed first, because removing large
    /// files takes long; what a crash leaves of it is removed with the next volume.
    pub(crate) async fn destroy(&self, id: &str) -> Result<(), VolumeError> {
        let mut known = self.known.lock().await;
        let Some(info) = known.get(id).cloned() else {
            drop(known);
            return self.destroy_moved(id).await;
        };
        let (path, aside) = (self.dir.join(id), self.dir.join(format!("{REMOVED_PREFIX}{id}")));
        Disk::of(&path).unmount();
        fs::rename(&path, &aside)?;
        if let Err(error) = self.store.delete(VOLUMES, id).await {
            fs::rename(&aside, &path)?;
            return Err(error.into());
        }
        known.remove(id);
        self.remove_marks(id);
        drop(known);
        let dir = self.dir.clone();
        let removed = tokio::task::spawn_blocking(move || remove_aside(&dir)).await;
        self.emit(VolumeEventKind::Destroy, &info);
        Ok(removed.map_err(std::io::Error::other)??)
    }

    pub(crate) async fn get(&self, id: &str) -> Option<VolumeInfo> {
        self.known.lock().await.get(id).cloned()
    }

    pub(crate) async fn list(&self) -> Vec<VolumeInfo> {
        self.known.lock().await.values().cloned().collect()
    }

    /// The space that a volume takes, if it has no size.
    pub(crate) async fn unlimited_use(&self, id: &str) -> Option<u64> {
        self.get(id).await.filter(|info| info.size == 0)?;
        let path = self.dir.join(id);
        tokio::task::spawn_blocking(move || disk_use(&path)).await.ok()
    }

    /// Whether jobs that start cannot write to the volume.
    pub(crate) fn is_read_only(&self, id: &str) -> bool {
        self.dir.join(format!("{READ_ONLY_PREFIX}{id}")).exists()
    }

    pub(crate) fn set_read_only(&self, id: &str, is_read_only: bool) {
        let mark = self.dir.join(format!("{READ_ONLY_PREFIX}{id}"));
        if mark.exists() != is_read_only
            && let Err(error) =
                if is_read_only { fs::write(mark, "") } else { fs::remove_file(mark) }
        {
            tracing::warn!(volume = id, %error, "cannot change whether the volume is read-only");
        }
    }

    /// Removes the files beside a volume's directory.
    fn remove_marks(&self, id: &str) {
        self.set_read_only(id, false);
        // Only a shared volume has this file.
        drop(fs::remove_file(host_container::protocol::volume_lock(&self.dir.join(id))));
    }

    /// The directory of a volume, if it exists. Its owner becomes the job's user, who could not
    /// write there otherwise; the owners of its contents stay. Root can write everywhere.
    pub(crate) async fn path_for(
        &self,
        id: &str,
        user: (u32, u32),
    ) -> Result<Option<PathBuf>, std::io::Error> {
        let known = self.known.lock().await;
        let Some(info) = known.get(id) else { return Ok(None) };
        let mut path = self.dir.join(id);
        if info.size > 0 {
            with_disk(&path, Disk::mount).await?;
            path = Disk::of(&path).mount_point().to_owned();
        }
        let has = fs::metadata(&path)?;
        if user.0 != 0 && (has.uid(), has.gid()) != user {
            chown(&path, Some(user.0), Some(user.1))?;
        }
        Ok(Some(path))
    }

    pub(crate) fn events(&self) -> broadcast::Receiver<VolumeEvent> {
        self.events.subscribe()
    }

    fn emit(&self, kind: VolumeEventKind, volume: &VolumeInfo) {
        // Fails only when nobody has subscribed.
        drop(self.events.send(VolumeEvent { kind, volume: volume.clone() }));
    }
}

fn check_id(id: &str) -> Result<(), VolumeError> {
    let safe = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_valid = (1..=64).contains(&id.len()) && id.chars().all(safe);
    if is_valid { Ok(()) } else { Err(VolumeError::BadId) }
}

/// The space that the files below `path` take, without those of other file systems. What cannot be read counts nothing.
pub fn disk_use(path: &Path) -> u64 {
    let Ok(top) = fs::symlink_metadata(path) else { return 0 };
    let (mut blocks, mut dirs) = (top.blocks(), vec![path.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let Some(about) = entry.metadata().ok().filter(|about| about.dev() == top.dev()) else {
                continue;
            };
            blocks += about.blocks();
            dirs.extend(about.is_dir().then(|| entry.path()));
        }
    }
    blocks * 512
}

/// Works on a volume's disk, outside of the runtime's threads.
async fn with_disk<E: From<std::io::Error> + Send + 'static>(
    volume: &Path,
    work: impl FnOnce(&Disk) -> Result<(), E> + Send + 'static,
) -> Result<(), E> {
    let disk = Disk::of(volume);
    let done = tokio::task::spawn_blocking(move || work(&disk)).await;
    done.map_err(std::io::Error::other)?
}

/// Removes the renamed directories of destroyed volumes.
fn remove_aside(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_name().to_string_lossy().starts_with(REMOVED_PREFIX) {
            continue;
        }
        match fs::remove_dir_all(entry.path()) {
            // Another task removed it at the same time.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            done => done?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn volumes_survive_a_restart_also_if_one_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let path = dir.path().join("volumes");
        let volumes = Volumes::open(path.clone(), store.clone()).unwrap();
        let kept = volumes.create(VolumeInfo::default(), Timestamp::default()).await.unwrap();
        let named = |id: &str| VolumeInfo { id: id.to_owned(), ..VolumeInfo::default() };
        let lost = volumes.create(named("lost"), Timestamp::default()).await.unwrap();
        assert!(matches!(
            volumes.create(lost, Timestamp::default()).await,
            Err(VolumeError::Exists(_))
        ));
        assert!(matches!(
            volumes.create(named("../x"), Timestamp::default()).await,
            Err(VolumeError::BadId)
        ));
        fs::write(path.join(&kept.id).join("file"), "x").unwrap();
        fs::remove_dir(path.join("lost")).unwrap();
        let volumes = Volumes::open(path.clone(), store).unwrap();
        assert_eq!(volumes.list().await, std::slice::from_ref(&kept));
        volumes.destroy(&kept.id).await.unwrap();
        assert!(!path.join(&kept.id).exists());
        assert!(matches!(volumes.destroy(&kept.id).await, Err(VolumeError::Unknown(_))));
    }

    #[tokio::test]
    async fn remains_of_a_destroyed_volume_are_removed_later() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volumes");
        let volumes = Volumes::open(path.clone(), Store::open(dir.path()).unwrap()).unwrap();
        let mut made = Vec::new();
        for _ in 0..2 {
            made.push(
                volumes.create(VolumeInfo::default(), Timestamp::default()).await.unwrap().id,
            );
        }
        fs::create_dir_all(path.join(".removed-earlier/deep")).unwrap();
        volumes.destroy(&made[0]).await.unwrap();
        let left = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(left.collect::<Vec<_>>(), [made[1].as_str()]);
    }

    #[tokio::test]
    async fn a_volume_with_a_size_is_limited_and_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volumes");
        let store = Store::open(dir.path()).unwrap();
        let volumes = Volumes::open(path.clone(), store.clone()).unwrap();
        let sized = |size| VolumeInfo { size, ..VolumeInfo::default() };
        let refusal = volumes.create(sized(1 << 50), Timestamp::default()).await.unwrap_err();
        assert!(matches!(refusal, VolumeError::NoRoom { .. }), "{refusal}");
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);

        let id = volumes.create(sized(16 << 20), Timestamp::default()).await.unwrap().id;
        let files = volumes.path_for(&id, (5000, 5000)).await.unwrap().unwrap();
        assert_eq!(fs::read_dir(&files).unwrap().count(), 0);
        let full = fs::write(files.join("large"), vec![1; 17 << 20]).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
        fs::write(files.join("large"), "kept").unwrap();

        // As a start of the machine leaves it.
        Disk::of(&path.join(&id)).flush_and_unmount().unwrap();
        let volumes = Volumes::open(path.clone(), store).unwrap();
        for _ in 0..2 {
            let files = volumes.path_for(&id, (5000, 5000)).await.unwrap().unwrap();
            assert_eq!(fs::read_to_string(files.join("large")).unwrap(), "kept");
            assert_eq!(fs::metadata(&files).unwrap().uid(), 5000);
        }
        volumes.destroy(&id).await.unwrap();
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_volume_belongs_to_the_user_that_its_job_runs_as() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volumes");
        let volumes = Volumes::open(path, Store::open(dir.path()).unwrap()).unwrap();
        let id = volumes.create(VolumeInfo::default(), Timestamp::default()).await.unwrap().id;
        let owner = |path: &Path| {
            let meta = fs::metadata(path).unwrap();
            (meta.uid(), meta.gid())
        };
        // Later jobs may run as another user; root leaves the owner as it is.
        for (user, want) in [((5000, 5001), (5000, 5001)), ((0, 0), (5000, 5001)), ((7, 7), (7, 7))]
        {
            let path = volumes.path_for(&id, user).await.unwrap().unwrap();
            assert_eq!(owner(&path), want);
        }
        assert_eq!(volumes.path_for("other", (7, 7)).await.unwrap(), None);
    }
}
